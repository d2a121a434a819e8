# docker build -t carillon --build-arg SOURCE_COMMIT=$(git rev-parse HEAD) .
# compose.yaml runs three nodes. A node in a container listens for other machines, so it needs --auth and a secret for its
# peers. It refuses to start without them.

FROM node:24-bookworm-slim AS build
WORKDIR /build
COPY package.json package-lock.json .npmrc ./
RUN npm ci --ignore-scripts
COPY build.mjs tsconfig.json tsconfig.build.json ./
COPY src src
COPY bin bin
COPY bench bench
ARG SOURCE_COMMIT
RUN npm run build
# The optional packages stay, for --jetstream and --tryton-listen.
RUN npm pkg delete devDependencies peerDependenciesMeta \
  'peerDependencies[socket.io]' 'peerDependencies[@types/node]' && npm prune --ignore-scripts

FROM node:24-bookworm-slim
# The heap option limits the memory that short-lived garbage takes.
ENV NODE_ENV=production NODE_OPTIONS=--max-semi-space-size=16
WORKDIR /opt/carillon
COPY LICENSE package.json ./
COPY docs/openapi.yaml docs/
COPY --from=build /build/node_modules node_modules
COPY --from=build /build/dist dist
RUN ln -s /opt/carillon/dist/bin/carillon.js /usr/local/bin/carillon

# The user `node` by number: Kubernetes checks runAsNonRoot only with numbers.
USER 1000:1000
EXPOSE 7400 7500
STOPSIGNAL SIGTERM
# It finds the port and TLS in the node's flags, variables and file.
HEALTHCHECK --interval=10s --timeout=5s --start-period=20s --retries=3 CMD ["carillon", "health"]
ENTRYPOINT ["carillon"]
CMD ["start"]
