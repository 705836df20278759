# An existing application with failover on two machines and a bucket (docs/guides/two-machines.md). Use this file on both.
#
# Put these variables in the .env file next to it. Only THIS_MACHINE differs between the machines.
#   APP_IMAGE                  the application's image, with dqlite-node installed globally, as in the Dockerfile here
#   MACHINE_1, MACHINE_2       the private IP addresses of the two machines
#   THIS_MACHINE               one of those two addresses
#   DQLITE_SECRET              see docs/operations/deployment.md
#   BUCKET                     an S3 bucket that does not run on either machine
#   AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, and AWS_ENDPOINT_URL unless the bucket is on Amazon S3
#
# The image needs a directory /data that its user owns, or Docker creates the volume for root. Keep .env out of Git and the image.
# Adjust --replicate, --to and the command. The application answers on port 8080 of both machines.
name: app

services:
  app:
    image: ${APP_IMAGE:?set it in the .env file}
    # The init process reaps the application's orphaned children.
    init: true
    # Docker's port proxy would accept connections for a crashed node, which delays the failover.
    network_mode: host
    env_file: .env
    environment:
      # A variable instead of --dir, so that `dqlite-node exec` finds the directory too.
      DQLITE_DIRECTORY: /data/dqlite-node
    entrypoint:
      - dqlite-node
      - run
      - --address=${THIS_MACHINE:?set it in the .env file}:9001
      - --join=${MACHINE_1:?set it in the .env file}:9001,${MACHINE_2:?set it in the .env file}:9001
      - --witness=s3://${BUCKET:?set it in the .env file}/witness
      - --archive=s3://${BUCKET}/archive
      - --replicate=/data/app.db
      - --listen=:8080
      - --to=127.0.0.1:3000
      - --health=127.0.0.1:9002
      - --
    command: [npm, start]
    volumes: [data:/data]
    restart: unless-stopped
    # The application gets 10 s to exit, open connections another 10 s, and then the node leaves the voters.
    stop_grace_period: 60s
    healthcheck:
      # Not /active: a standby is healthy too.
      test: [CMD, node, -e, "fetch('http://127.0.0.1:9002/live').then(({ ok }) => process.exit(ok ? 0 : 1))"]
      interval: 10s
      timeout: 10s

volumes:
  data:
