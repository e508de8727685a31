# Three nodes: docker compose -f scripts/container/compose.yml up --build
# The host reaches them at localhost:9092, :9102 and :9112, other services of this file at kafka-1:19092.
# Clients need no login, so the ports are published only on this machine.
x-node: &node
  image: kraft:8
  build:
    context: ../..
    dockerfile: scripts/container/Dockerfile
  restart: unless-stopped
x-cluster: &cluster
  CLUSTER_ID: 4L6g3nShT-eMCtK--X86sw
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2

services:
  kafka-1:
    <<: *node
    hostname: kafka-1
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:8082:8082"]
    volumes: ["data-1:/var/lib/kafka/data"]
    environment:
      <<: *cluster
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: NETWORK://kafka-1:19092,HOST://localhost:9092
  kafka-2:
    <<: *node
    hostname: kafka-2
    ports: ["127.0.0.1:9102:9102"]
    volumes: ["data-2:/var/lib/kafka/data"]
    environment:
      <<: *cluster
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: NETWORK://kafka-2:19092,HOST://localhost:9102
  kafka-3:
    <<: *node
    hostname: kafka-3
    ports: ["127.0.0.1:9112:9112"]
    volumes: ["data-3:/var/lib/kafka/data"]
    environment:
      <<: *cluster
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: NETWORK://kafka-3:19092,HOST://localhost:9112

volumes:
  data-1:
  data-2:
  data-3:
