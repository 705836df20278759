# Three nodes on one machine, for development and evaluation. If the machine fails, all nodes fail (docs/operations/deployment.md).
name: dqlite

x-node: &node
  image: dqlite-node:1.0.0-rc.6
  environment:
    DQLITE_SECRET: ${DQLITE_SECRET:?set it in the .env file, see docs/operations/deployment.md}
  read_only: true
  restart: unless-stopped
  # Docker's default of 10 s can be too short for a leadership transfer under load.
  stop_grace_period: 30s
  healthcheck:
    test: [CMD, node, -e, "fetch('http://127.0.0.1:8081/ready').then(({ ok }) => process.exit(ok ? 0 : 1))"]
    interval: 10s
    timeout: 10s
    # A node does not respond until it has loaded its databases.
    start_period: 1h

services:
  node1:
    <<: *node
    command:
      - serve
      - --address=node1:9001
      - --bind=0.0.0.0:9001
      - --join=node1:9001,node2:9001,node3:9001
      - --dir=/var/lib/dqlite-node
      - --archive=/backup
      - --http=127.0.0.1:8081
    volumes: [node1:/var/lib/dqlite-node, backup:/backup, /tmp]
  node2:
    <<: *node
    command:
      - serve
      - --address=node2:9001
      - --bind=0.0.0.0:9001
      - --join=node1:9001,node2:9001,node3:9001
      - --dir=/var/lib/dqlite-node
      - --archive=/backup
      - --http=127.0.0.1:8081
    volumes: [node2:/var/lib/dqlite-node, backup:/backup, /tmp]
  node3:
    <<: *node
    command:
      - serve
      - --address=node3:9001
      - --bind=0.0.0.0:9001
      - --join=node1:9001,node2:9001,node3:9001
      - --dir=/var/lib/dqlite-node
      - --archive=/backup
      - --http=127.0.0.1:8081
    volumes: [node3:/var/lib/dqlite-node, backup:/backup, /tmp]

volumes:
  node1:
  node2:
  node3:
  # The backup. `docker compose down --volumes` deletes it too. To keep it elsewhere, mount a directory that user 1000
  # owns at /backup, or use --archive=s3://BUCKET/PATH (docs/operations/backup.md).
  backup:
