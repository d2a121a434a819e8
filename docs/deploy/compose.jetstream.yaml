# Three nodes and three NATS servers on one machine. In this folder, before the first start:
#
#   openssl rand -base64 32 > peer-secret     # secret with which the nodes sign tickets
#   openssl rand -base64 48 > jwt-secret      # secret that signs tokens
#   echo "$(openssl rand -hex 16) name=backend publish=* subscribe=* patterns" > api-keys
#   echo "$(openssl rand -hex 16) name=operator admin subscribe=* patterns" >> api-keys
#   chmod 600 *-secret api-keys; sudo chown 1000 *-secret api-keys   # the nodes run as this user
#   docker compose --file compose.jetstream.yaml up --build --detach --wait
#
# NATS has no password here, so it is reachable only inside this project. The client ports are reachable only from this
# machine, so put a reverse proxy with TLS in front of them.

x-nats: &nats
  image: nats:2.15.1
  restart: unless-stopped

x-node: &node
  image: carillon
  # The image is built here. A public image of that name would be somebody else's.
  pull_policy: never
  restart: unless-stopped
  # Longer than --drain-timeout (10 s), so that a stopping node can finish its publishes.
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges:true]
  mem_limit: 1g
  ulimits:
    nofile: 65536
  secrets: [peer-secret, jwt-secret, api-keys]
  environment:
    CARILLON_LISTEN: 0.0.0.0:7400
    CARILLON_JETSTREAM: nats://nats-1:4222,nats-2:4222,nats-3:4222
    CARILLON_SECRET_FILE: /run/secrets/peer-secret
    CARILLON_AUTH: jwt
    CARILLON_JWT_SECRET_FILE: /run/secrets/jwt-secret
    CARILLON_API_KEY_FILE: /run/secrets/api-keys
    CARILLON_CORS_ORIGIN: ${PAGE_ORIGIN:-http://localhost:*,http://127.0.0.1:*,http://[::1]:*}
    # A proxy on this machine or in this Compose project connects from one of Docker's networks.
    CARILLON_TRUST_PROXY: 172.16.0.0/12,192.168.0.0/16

services:
  nats-1:
    <<: *nats
    command: >-
      --name nats-1 --addr 0.0.0.0 --port 4222 --jetstream --store_dir /data --config /nats.conf
      --cluster_name carillon --cluster nats://0.0.0.0:6222 --routes nats://nats-2:6222,nats://nats-3:6222
    volumes: ["nats-1:/data", "./nats.conf:/nats.conf:ro"]
  nats-2:
    <<: *nats
    command: >-
      --name nats-2 --addr 0.0.0.0 --port 4222 --jetstream --store_dir /data --config /nats.conf
      --cluster_name carillon --cluster nats://0.0.0.0:6222 --routes nats://nats-1:6222,nats://nats-3:6222
    volumes: ["nats-2:/data", "./nats.conf:/nats.conf:ro"]
  nats-3:
    <<: *nats
    command: >-
      --name nats-3 --addr 0.0.0.0 --port 4222 --jetstream --store_dir /data --config /nats.conf
      --cluster_name carillon --cluster nats://0.0.0.0:6222 --routes nats://nats-1:6222,nats://nats-2:6222
    volumes: ["nats-3:/data", "./nats.conf:/nats.conf:ro"]
  a:
    <<: *node
    # Only one service builds the image. Several builds of one tag fail with Docker's containerd image store.
    build:
      context: ../..
      args: [SOURCE_COMMIT]
    command: [start, --name, a, --url, "http://127.0.0.1:7400"]
    ports: ["127.0.0.1:7400:7400"]
  b:
    <<: *node
    command: [start, --name, b, --url, "http://127.0.0.1:7401"]
    ports: ["127.0.0.1:7401:7400"]
  c:
    <<: *node
    command: [start, --name, c, --url, "http://127.0.0.1:7402"]
    ports: ["127.0.0.1:7402:7400"]

volumes:
  nats-1:
  nats-2:
  nats-3:

secrets:
  peer-secret:
    file: ./peer-secret
  jwt-secret:
    file: ./jwt-secret
  api-keys:
    file: ./api-keys
