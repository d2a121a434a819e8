# Three nodes on one machine. docs/operations/deployment.md shows how to create the three secret files, and then:
#
#   docker compose up --build --detach --wait
#
# After a change, that command would replace all nodes together, which discards their messages. Replace one at a time:
#
#   for node in a b c; do docker compose up --detach --wait "$node" || break; done
#
# CORS allows only web apps on localhost. For your own site, set PAGE_ORIGIN=https://app.example.org before starting.
#
# The client ports are reachable only from this machine, so put a reverse proxy with TLS in front of them. Clients must
# be able to reach each node's --url.

x-node: &node
  image: carillon
  # The image is built here. A public image of that name would be somebody else's.
  pull_policy: never
  restart: unless-stopped
  # A stop takes up to --drain-timeout (10 s). The last node also waits until a joining node has copied its messages.
  stop_grace_period: 60s
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges:true]
  # A node fits its limits to this memory. docs/operations/sizing.md says how many connections and messages fit.
  mem_limit: 1g
  ulimits:
    nofile: 65536
  secrets: [peer-secret, jwt-secret, api-keys]

x-environment: &environment
  CARILLON_LISTEN: 0.0.0.0:7400
  CARILLON_PEER_LISTEN: 0.0.0.0:7500
  CARILLON_JOIN: a:7500,b:7500,c:7500
  CARILLON_SECRET_FILE: /run/secrets/peer-secret
  # Keeps bans and last values while all nodes are stopped. Each node has its own volume.
  CARILLON_STATE_FILE: /var/lib/carillon/state
  CARILLON_AUTH: jwt
  CARILLON_JWT_SECRET_FILE: /run/secrets/jwt-secret
  CARILLON_API_KEY_FILE: /run/secrets/api-keys
  # Messages per second for each user. API keys are exempt.
  CARILLON_PUBLISH_RATE: '50'
  CARILLON_CORS_ORIGIN: ${PAGE_ORIGIN:-http://localhost:*,http://127.0.0.1:*,http://[::1]:*}
  # A proxy on this machine or in this Compose project connects from one of Docker's networks.
  CARILLON_TRUST_PROXY: 172.16.0.0/12,192.168.0.0/16

services:
  a:
    <<: *node
    # Only one service builds the image. Several builds of one tag fail with Docker's containerd image store.
    build:
      context: .
      args: [SOURCE_COMMIT]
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
