# Three nodes, each a controller and a broker, that speak TLS only, where everybody logs in and needs a rule. The first
# start makes the keys and the users' passwords, in a volume from which clients take their settings:
#
#   docker compose -f docker/compose.secure.yaml cp node1:/etc/kafka/secrets .
#
# Programs on this machine connect to localhost:9092,localhost:9093,localhost:9094, containers beside them to
# node1:29092,node2:29092,node3:29092.
# The console is at http://localhost:9644, 9645 and 9646. Log in as admin. It has no TLS, and other containers of
# the network can read its metrics.
#
# `down --volumes` also deletes the data of compose.cluster.yaml, unless this cluster has its own project: pass -p NAME.
x-node: &node
  image: ottla:dev
  # The image is built locally. Remove this line to use one from a registry.
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  # The data is in the volumes secure1 to secure3. The volumes node1 to node3 belong to compose.cluster.yaml, but
  # Ottla 0.2.0 kept this cluster there too: a node that finds this cluster's id in one continues to use it.
  command:
    - bash-static
    - -c
    - |
      umask 077
      if grep -qsxF "cluster.id=$$CLUSTER_ID" /var/lib/kafka/data/meta.properties; then
        export KAFKA_LOG_DIRS=/var/lib/kafka/data
      fi
      exec /etc/kafka/docker/run
  depends_on:
    secrets:
      condition: service_completed_successfully
  healthcheck:
    # The check authenticates as a node, so that the password of admin can change. Older secrets have only admin.
    test:
      - CMD
      - bash-static
      - -c
      - |
        file=/etc/kafka/secrets/node.conf
        if [ ! -e $$file ]; then file=/etc/kafka/secrets/java.properties; fi
        exec ottla health -b localhost:29092 -C $$file
    interval: 5s
    timeout: 10s
    # A node serves once it has found another one: until then it is starting, however long that takes.
    start_period: 24h

x-environment: &environment
  # For the CLI inside a container, where the addresses that port 9092 advertises are unreachable.
  OTTLA_BROKERS: localhost:29092
  CLUSTER_ID: Zs3bX1uUQ5ekT8yHh0YwDg
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@node1:29093,2@node2:29093,3@node3:29093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENERS: INSIDE://:29092,OUTSIDE://:9092,CONTROLLER://:29093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:SASL_SSL,OUTSIDE:SASL_SSL,CONTROLLER:SASL_SSL
  KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
  KAFKA_SSL_KEYSTORE_TYPE: PEM
  KAFKA_SSL_KEYSTORE_LOCATION: /etc/kafka/secrets/server.pem
  KAFKA_SSL_TRUSTSTORE_TYPE: PEM
  KAFKA_SSL_TRUSTSTORE_LOCATION: /etc/kafka/secrets/ca.pem
  KAFKA_SASL_ENABLED_MECHANISMS: PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
  # The users admin (SCRAM), ottla-node and kcat (PLAIN); add others with `ottla user`. To change their passwords,
  # see docs/reference/security.md.
  KAFKA_USERS_DIR: /etc/kafka/secrets
  KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL: PLAIN
  KAFKA_SASL_MECHANISM_CONTROLLER_PROTOCOL: PLAIN
  KAFKA_AUTHORIZER_CLASS_NAME: org.apache.kafka.metadata.authorizer.StandardAuthorizer
  KAFKA_SUPER_USERS: User:admin
  KAFKA_LOG_DIRS: /kafka/data
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 3
  KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 3
  KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 2
  KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: 3
  KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR: 2

services:
  secrets:
    image: ottla:dev
    pull_policy: never
    # Only this service builds the image, which all services use: concurrent builds would race on its tag.
    build:
      context: ..
      dockerfile: docker/Dockerfile
      args:
        RUST_IMAGE: ${OTTLA_RUST_IMAGE:-}
        PROFILE: ${OTTLA_PROFILE:-optimized}
        SOURCE_COMMIT: ${SOURCE_COMMIT:-}
    command: ["ottla", "container", "secrets", "--hosts", "node1,node2,node3", "-b", "localhost:9092,localhost:9093,localhost:9094"]
    volumes:
      - secrets:/etc/kafka/secrets

  node1:
    <<: *node
    ports:
      - "127.0.0.1:9092:9092"
      - "127.0.0.1:9644:9644"
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_OTTLA_ADMIN_LISTENER: 0.0.0.0:9644
      KAFKA_ADVERTISED_LISTENERS: INSIDE://node1:29092,OUTSIDE://localhost:9092,CONTROLLER://node1:29093
    volumes:
      - secrets:/etc/kafka/secrets
      - secure1:/kafka/data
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
      - secrets:/etc/kafka/secrets
      - secure2:/kafka/data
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
      - secrets:/etc/kafka/secrets
      - secure3:/kafka/data
      - node3:/var/lib/kafka/data

volumes:
  secrets:
  secure1:
  secure2:
  secure3:
  node1:
  node2:
  node3:
