# Three servers for experiments, without TLS and access control: they have their own network, and HTTP is published to this
# machine only.
#
# make image; podman compose -f deploy/container/compose.yaml up (or docker compose). HTTP on 4646, 4656 and 4666.
# The cluster refuses a server that has lost its volume. Then start over with `compose down --volumes`.
x-node: &node
  image: volstore
  build:
    context: ../..
    dockerfile: deploy/container/Containerfile
  restart: on-failure
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  environment: &environment
    VOLSTORE_INSECURE_BIND: "true"
    # The time-outs of `volstore setup`, with which a busy machine elects no leader needlessly.
    VOLSTORE_RAFT_MULTIPLIER: "2"
    VOLSTORE_SERVERS: "s1=s1:4647,s2=s2:4647,s3=s3:4647"

services:
  s1:
    <<: *node
    environment: {<<: *environment, VOLSTORE_NAME: s1}
    ports: ["127.0.0.1:4646:4646"]
    volumes: ["s1:/var/lib/volstore"]
  s2:
    <<: *node
    environment: {<<: *environment, VOLSTORE_NAME: s2}
    ports: ["127.0.0.1:4656:4646"]
    volumes: ["s2:/var/lib/volstore"]
  s3:
    <<: *node
    environment: {<<: *environment, VOLSTORE_NAME: s3}
    ports: ["127.0.0.1:4666:4646"]
    volumes: ["s3:/var/lib/volstore"]

volumes:
  s1:
  s2:
  s3:
