# Builds the image from the npm package: npm ci && npm pack && docker build -t dqlite-node:1.0.0-rc.6 -f deploy/Dockerfile .
# The Debian image includes flock, which stops a second container from using the same volume.
FROM node:26-slim

# The checkout may also hold the tarballs of other versions.
ARG VERSION=1.0.0-rc.6
COPY dqlite-node-${VERSION}.tgz /tmp/
# A new volume gets the owner of its mount point. The Compose files for `dqlite-node run` use /data.
RUN npm install --global /tmp/dqlite-node-*.tgz \
  && rm -rf /tmp/dqlite-node-*.tgz /root/.npm \
  && install -d -o node -g node -m 0700 /var/lib/dqlite-node /data /backup

# The "node" user. The ID is numeric so that Kubernetes can verify that it is not root.
USER 1000:1000

# glibc otherwise keeps freed memory in a separate arena for each thread.
ENV MALLOC_ARENA_MAX=2

# Set `docker run --memory` to at least 512 MiB (640 with an archive). The node sizes its page cache from that limit
# (docs/reference/limits.md).
# Run node directly, because a shell or npx would not forward SIGTERM.
ENTRYPOINT ["node", "--heap-growing-percent=300", "/usr/local/bin/dqlite-node"]
CMD ["--help"]
