# An existing application with failover (docs/guides/existing-applications.md). The three machines are containers on one
# host, which is for evaluation only. In production, run one of the services on each of three hosts.
#
# APP_IMAGE is the application's image, with dqlite-node installed globally, as in the Dockerfile next to this file.
# The image needs a directory /data that its user owns, or Docker creates the volume for root. Keep .env out of Git and the image.
# Adjust --replicate, --to and the command. The application answers on ports 8081, 8082 and 8083 of the host.
name: app

x-machine: &machine
  image: ${APP_IMAGE:?set it in the .env file}
  # The init process reaps the application's orphaned children.
  init: true
  entrypoint:
    - dqlite-node
    - run
    - --bind=0.0.0.0:9001
    - --join=app1:9001,app2:9001,app3:9001
    # The backup. Add the bucket's credentials to the environment below (docs/operations/backup.md).
    # - --archive=s3://BUCKET/PATH
    - --replicate=/data/app.db
    - --listen=:8080
    - --to=127.0.0.1:3000
    - --health=:9002
    - --
  command: [npm, start]
  restart: unless-stopped
  # The application gets 10 s to exit, open connections another 10 s, and then the node transfers leadership.
  stop_grace_period: 60s
  healthcheck:
    # Not /active: a standby is healthy too.
    test: [CMD, node, -e, "fetch('http://127.0.0.1:9002/live').then(({ ok }) => process.exit(ok ? 0 : 1))"]
    interval: 10s
    timeout: 10s

x-environment: &environment # A variable instead of --dir, so that `dqlite-node exec` finds the directory too.
  DQLITE_DIRECTORY: /data/dqlite-node
  DQLITE_SECRET: ${DQLITE_SECRET:?set it in the .env file, see docs/operations/deployment.md}

services:
  app1:
    <<: *machine
    environment: { <<: *environment, DQLITE_ADDRESS: 'app1:9001' }
    ports: ['127.0.0.1:8081:8080']
    volumes: [app1:/data]
  app2:
    <<: *machine
    environment: { <<: *environment, DQLITE_ADDRESS: 'app2:9001' }
    ports: ['127.0.0.1:8082:8080']
    volumes: [app2:/data]
  app3:
    <<: *machine
    environment: { <<: *environment, DQLITE_ADDRESS: 'app3:9001' }
    ports: ['127.0.0.1:8083:8080']
    volumes: [app3:/data]

volumes:
  app1:
  app2:
  app3:
