# Three nodes on one machine. Before the first start:
#
#   openssl rand -base64 32 > peer-secret     # secret with which the nodes authenticate each other
#   openssl rand -base64 48 > jwt-secret      # secret that signs tokens
#   echo "$(openssl rand -hex 16) name=backend publish=* subscribe=* patterns" > api-keys
#   echo "$(openssl rand -hex 16) name=operator admin subscribe=* patterns" >> api-keys
#   export CARILLON_TOKEN=$(head -n 1 api-keys | cut -d ' ' -f 1)
#   chmod 600 *-secret api-keys; sudo chown 1000 *-secret api-keys   # the nodes run as this user
#   docker compose up --build --detach --wait
#
# A backend publishes with the first API key, and signs the tokens of its users with jwt-secret. Prometheus uses the
# second key. The command line reads its API key from CARILLON_TOKEN:
#
#   carillon subscribe hello
#
# CORS allows only web apps on localhost. For your own site, set PAGE_ORIGIN=https://app.example.org before starting.
#
# The client ports are reachable only from this machine, so put a reverse proxy with TLS in front of them. Clients must
# be able to reach each node's --url.

x-node: &node
  image: carillon
  build: .
  restart: unless-stopped
  # A stop takes up to --drain-timeout (10 s). The last node also waits until a joining node has copied its messages.
  stop_grace_period: 60s
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges:true]
  # A node fits its limits to this memory: 10,800 users and a million messages. See docs/operations/sizing.md.
  mem_limit: 1g
  ulimits:
    nofile: 65536
  secrets: [peer-secret, jwt-secret, api-keys]

x-environment: &environment
  CARILLON_LISTEN: 0.0.0.0:7400
  CARILLON_PEER_LISTEN: 0.0.0.0:7500
  CARILLON_JOIN: a:7500,b:7500,c:7500
  CARILLON_QUORUM: '2'
  CARILLON_SECRET_FILE: /run/secrets/peer-secret
  # Keeps bans and last values while all nodes are stopped. Each node has its own volume.
  CARILLON_STATE_FILE: /var/lib/carillon/state
  CARILLON_AUTH: jwt
  CARILLON_JWT_SECRET_FILE: /run/secrets/jwt-secret
  CARILLON_API_KEY_FILE: /run/secrets/api-keys
  CARILLON_CORS_ORIGIN: ${PAGE_ORIGIN:-http://localhost:*,http://127.0.0.1:*,http://[::1]:*}
  # A proxy on this machine or in this Compose project connects from one of Docker's networks.
  CARILLON_TRUST_PROXY: 172.16.0.0/12,192.168.0.0/16

services:
  a:
    <<: *node
    command: [start, --name, a, --advertise, "a:7500", --url, "http://127.0.0.1:7400"]
    environment: *environment
    ports: ["127.0.0.1:7400:7400"]
    volumes: ["state-a:/var/lib/carillon"]
  b:
    <<: *node
    command: [start, --name, b, --advertise, "b:7500", --url, "http://127.0.0.1:7401"]
    environment: *environment
    ports: ["127.0.0.1:7401:7400"]
    volumes: ["state-b:/var/lib/carillon"]
  c:
    <<: *node
    command: [start, --name, c, --advertise, "c:7500", --url, "http://127.0.0.1:7402"]
    environment: *environment
    ports: ["127.0.0.1:7402:7400"]
    volumes: ["state-c:/var/lib/carillon"]

volumes:
  state-a:
  state-b:
  state-c:

secrets:
  peer-secret:
    file: ./peer-secret
  jwt-secret:
    file: ./jwt-secret
  api-keys:
    file: ./api-keys
