# Three nodes on one machine, alike but for their volumes and the ports at which this machine reaches them:
#   docker compose -f examples/deploy/compose.yaml up --build --detach

name: coterie

x-node: &node
  image: coterie
  # The image is built by node-1. A registry's image of this name would be somebody else's.
  pull_policy: never
  command: ["start", "--expect", "3", "--seed", "dns:coterie:7000"]
  # One name for all nodes, which leads to the addresses of those that run.
  networks:
    default:
      aliases: ["coterie"]
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: ["ALL"]
  security_opt: ["no-new-privileges:true"]

services:
  node-1:
    <<: *node
    build:
      context: ../..
      dockerfile: examples/deploy/Dockerfile
    pull_policy: build
    volumes: ["node-1:/var/lib/coterie"]
    ports: ["127.0.0.1:7001:7000"]
  node-2:
    <<: *node
    volumes: ["node-2:/var/lib/coterie"]
    ports: ["127.0.0.1:7002:7000"]
  node-3:
    <<: *node
    volumes: ["node-3:/var/lib/coterie"]
    ports: ["127.0.0.1:7003:7000"]

volumes:
  node-1:
  node-2:
  node-3:
