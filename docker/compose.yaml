# One broker. Programs on this machine connect to localhost:9092, containers beside it to kafka:29092.
services:
  kafka:
    image: ottla:dev
    # The image is built locally. Remove this line to use one from a registry.
    pull_policy: never
    build:
      context: ..
      dockerfile: docker/Dockerfile
      args:
        RUST_IMAGE: ${OTTLA_RUST_IMAGE:-}
        PROFILE: ${OTTLA_PROFILE:-optimized}
        SOURCE_COMMIT: ${SOURCE_COMMIT:-}
    ports:
      - "127.0.0.1:9092:9092"
      # The console. The log has its login link.
      - "127.0.0.1:9644:9644"
    environment:
      KAFKA_LISTENERS: INSIDE://:29092,OUTSIDE://:9092
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka:29092,OUTSIDE://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
      KAFKA_OTTLA_ADMIN_LISTENER: 0.0.0.0:9644
    volumes:
      - data:/var/lib/kafka/data
    healthcheck:
      test: ["CMD", "ottla", "health", "-b", "localhost:29092"]
      interval: 5s
      timeout: 5s
      start_period: 30s

volumes:
  data:
