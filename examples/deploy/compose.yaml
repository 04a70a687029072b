# Three nodes on one machine, identical except for their volumes and published ports:
#   docker compose -f examples/deploy/compose.yaml up --build --detach
# Clients need a token:
#   docker compose -f examples/deploy/compose.yaml exec node-1 coterie token app --write app/

name: coterie

x-node: &node
  image: coterie
  # create-secret builds the image. Never pull it: a registry image with this name would not be ours.
  pull_policy: never
  command: ["start", "--expect", "3", "--seed", "dns:coterie:7000"]
  # A shared DNS name that resolves to all running nodes.
  networks:
    default:
      aliases: ["coterie"]
  depends_on:
    create-secret: { condition: service_completed_successfully }
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: ["ALL"]
  security_opt: ["no-new-privileges:true"]

services:
  # Creates the cluster secret on the first start, in a volume that the nodes share.
  create-secret:
    image: coterie
    build:
      context: ../..
      dockerfile: examples/deploy/Dockerfile
    pull_policy: build
    entrypoint: ["sh", "-c", "test -s /etc/coterie/secret || coterie secret > /etc/coterie/secret"]
    volumes: ["secret:/etc/coterie"]
    network_mode: none
    read_only: true
    cap_drop: ["ALL"]
    security_opt: ["no-new-privileges:true"]
  node-1:
    <<: *node
    volumes: ["node-1:/var/lib/coterie", "secret:/etc/coterie:ro"]
    ports: ["127.0.0.1:7001:7000"]
  node-2:
    <<: *node
    volumes: ["node-2:/var/lib/coterie", "secret:/etc/coterie:ro"]
    ports: ["127.0.0.1:7002:7000"]
  node-3:
    <<: *node
    volumes: ["node-3:/var/lib/coterie", "secret:/etc/coterie:ro"]
    ports: ["127.0.0.1:7003:7000"]

volumes:
  secret:
  node-1:
  node-2:
  node-3:
