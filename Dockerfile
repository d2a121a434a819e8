# The image of a node. docs/operations/deployment.md shows how to run it. Build it with Docker 25 or later:
#
#   docker build --tag carillon --build-arg SOURCE_COMMIT="$(git rev-parse HEAD)" .

FROM node:26-trixie-slim AS build
RUN apt-get update && apt-get install --yes --no-install-recommends tini
WORKDIR /build
COPY package.json package-lock.json .npmrc ./
RUN npm ci --ignore-scripts
COPY build.mjs tsconfig.json tsconfig.build.json ./
COPY src src
COPY bin bin
COPY bench bench
ARG SOURCE_COMMIT
RUN npm run build
# Remove the development packages, but keep the optional ones that --jetstream, --outbox and --tryton-listen need.
RUN npm pkg delete devDependencies peerDependencies peerDependenciesMeta && \
  npm pkg set 'dependencies[@nats-io/jetstream]=*' 'dependencies[@nats-io/transport-node]=*' 'dependencies[pg]=*' && \
  npm prune --ignore-scripts

FROM node:26-trixie-slim
# --max-semi-space-size limits the memory that V8 uses for short-lived objects.
ENV NODE_ENV=production NODE_OPTIONS=--max-semi-space-size=16
# The default of --listen, so that a published port reaches the node. On this address, a node refuses to start without
# --auth or --insecure. Any flag, variable or config file overrides the default.
ENV _CARILLON_IMAGE_LISTEN=0.0.0.0:7400
WORKDIR /opt/carillon
COPY LICENSE package.json ./
COPY docs/openapi.yaml docs/
COPY --from=build /usr/bin/tini /usr/local/bin/tini
COPY --from=build /build/node_modules node_modules
COPY --from=build /build/dist dist
RUN ln -s /opt/carillon/dist/bin/carillon.js /usr/local/bin/carillon
# With --auth, a node saves its state here if a volume is mounted. A new volume inherits the owner of this folder.
ENV _CARILLON_IMAGE_STATE=/var/lib/carillon
RUN install -d -o 1000 -g 1000 -m 700 /var/lib/carillon

# The numeric id of the user `node`, because Kubernetes can verify runAsNonRoot only with a numeric id.
USER 1000:1000
EXPOSE 7400 7500
STOPSIGNAL SIGTERM
# `carillon health` reads the port and TLS settings from the node's flags, environment variables and config file.
# Each check starts Node.js, which takes about 0.2 s of CPU time, so checks are rare after the first success.
# The start period allows for a joining node, which copies the retained messages.
HEALTHCHECK --interval=60s --timeout=5s --start-period=5m --start-interval=3s --retries=2 CMD ["carillon", "health"]
# Linux drops a signal for process 1 unless it has a handler, so a node would miss a stop while Node.js is loading.
# tini is process 1 instead, and forwards all signals. -s lets it work below another init, as with `docker run --init`.
ENTRYPOINT ["tini", "-s", "--", "carillon"]
CMD ["start"]
