# Three nodes, each a controller and a broker; any one of them may die. Programs on this machine connect to
# localhost:9092,localhost:9093,localhost:9094, containers beside them to node1:29092,node2:29092,node3:29092.
# The console is at http://localhost:9644, 9645 and 9646. Each node's log has its login link.
#
#   docker compose -f docker/compose.cluster.yaml up --build
x-node: &node
  image: ottla:dev
  # The image is built locally. Remove this line to use one from a registry.
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  healthcheck:
    test: ["CMD", "/opt/kafka/bin/kafka-cluster.sh", "cluster-id", "--bootstrap-server", "localhost:29092"]
    interval: 5s
    timeout: 10s
    # A node serves once it has found another one: until then it is starting, however long that takes.
    start_period: 24h

x-environment: &environment
  # For the CLI inside a container, where the addresses that port 9092 advertises are unreachable.
  OTTLA_BROKERS: localhost:29092
  CLUSTER_ID: TVCT-87gRyCPix_AsJdRCQ
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@node1:29093,2@node2:29093,3@node3:29093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENERS: INSIDE://:29092,OUTSIDE://:9092,CONTROLLER://:29093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
  KAFKA_LOG_DIRS: /var/lib/kafka/data
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 3
  KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 3
  KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 2
  KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: 3
  KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR: 2

services:
  node1:
    <<: *node
    # Only this service builds the image, which all services use: concurrent builds would race on its tag.
    build:
      context: ..
      dockerfile: docker/Dockerfile
      args:
        RUST_IMAGE: ${OTTLA_RUST_IMAGE:-}
        PROFILE: ${OTTLA_PROFILE:-optimized}
        SOURCE_COMMIT: ${SOURCE_COMMIT:-}
    ports:
      - "127.0.0.1:9092:9092"
      - "127.0.0.1:9644:9644"
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_OTTLA_ADMIN_LISTENER: 0.0.0.0:9644
      KAFKA_ADVERTISED_LISTENERS: INSIDE://node1:29092,OUTSIDE://localhost:9092,CONTROLLER://node1:29093
    volumes:
      - node1:/var/lib/kafka/data

  node2:
    <<: *node
    ports:
      - "127.0.0.1:9093:9092"
      - "127.0.0.1:9645:9645"
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      KAFKA_OTTLA_ADMIN_LISTENER: 0.0.0.0:9645
      KAFKA_ADVERTISED_LISTENERS: INSIDE://node2:29092,OUTSIDE://localhost:9093,CONTROLLER://node2:29093
    volumes:
      - node2:/var/lib/kafka/data

  node3:
    <<: *node
    ports:
      - "127.0.0.1:9094:9092"
      - "127.0.0.1:9646:9646"
    environment:
      <<: *environment
      KAFKA_NODE_ID: 3
      KAFKA_OTTLA_ADMIN_LISTENER: 0.0.0.0:9646
      KAFKA_ADVERTISED_LISTENERS: INSIDE://node3:29092,OUTSIDE://localhost:9094,CONTROLLER://node3:29093
    volumes:
      - node3:/var/lib/kafka/data

volumes:
  node1:
  node2:
  node3:
