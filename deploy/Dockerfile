# Builds the image from the packed program: npm ci && npm pack && docker build -t dqlite-node:0.3.0 -f deploy/Dockerfile .
# Debian's image has the program flock, which keeps a second container off a volume in use.
FROM node:24-slim

COPY dqlite-node-*.tgz /tmp/
RUN npm install --global /tmp/dqlite-node-*.tgz \
  && rm -rf /tmp/dqlite-node-*.tgz /root/.npm \
  && install -d -o node -g node -m 0700 /var/lib/dqlite-node

# The user "node" as a number, because Kubernetes checks that it is not root.
USER 1000:1000

# `docker run --memory` limits a node: 2.2 times the size of its databases, and 400 MiB (docs/operations/running-a-cluster.md, "Memory and
# disk").
# Without a shell or npx between, so that SIGTERM reaches the program.
ENTRYPOINT ["node", "--heap-growing-percent=300", "/usr/local/bin/dqlite-node"]
CMD ["--help"]
