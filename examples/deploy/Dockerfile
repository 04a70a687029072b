# An image that runs the coterie CLI. Build it from the root of a checkout:
#   docker build -f examples/deploy/Dockerfile -t coterie .

ARG NODE=26-slim

FROM node:${NODE} AS build
WORKDIR /build
COPY . .
# Install scripts are not needed: LevelDB ships prebuilt binaries for glibc and musl.
RUN npm ci --ignore-scripts --no-audit --no-fund \
 && npm run build \
 && npm prune --omit=dev --ignore-scripts --no-audit --no-fund \
 && rm -rf dist/test dist/examples \
 && chmod 755 dist/store/cli/main.js

FROM node:${NODE}
COPY --from=build /build/package.json /opt/coterie/
COPY --from=build /build/node_modules /opt/coterie/node_modules
COPY --from=build /build/dist /opt/coterie/dist
RUN ln -s /opt/coterie/dist/store/cli/main.js /usr/local/bin/coterie \
 && install -d -o 1000 -g 1000 -m 750 /var/lib/coterie /etc/coterie
# A node does not start until a secret is mounted at COTERIE_SECRET_FILE. Commands in its container use the secret too.
ENV NODE_ENV=production \
    COTERIE_DIRECTORY=/var/lib/coterie \
    COTERIE_LISTEN=0.0.0.0:7000 \
    COTERIE_SECRET_FILE=/etc/coterie/secret \
    COTERIE_LOG=json
# The base image's "node" user. The ID is numeric so that Kubernetes can verify runAsNonRoot.
USER 1000:1000
VOLUME /var/lib/coterie
EXPOSE 7000
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s \
  CMD ["node", "-e", "fetch('http://127.0.0.1:7000/healthz').then(({ ok }) => process.exit(ok ? 0 : 1), () => process.exit(1))"]
ENTRYPOINT ["coterie"]
CMD ["start"]
