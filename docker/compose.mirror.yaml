# The broker of compose.yaml as a mirror of another cluster. Containers must reach the addresses that the source advertises.
#
#   MIRROR_FROM=kafka-1.example.com:9092 docker compose -f docker/compose.mirror.yaml up --build
#   docker compose -f docker/compose.mirror.yaml exec mirror ottla mirror status
services:
  kafka:
    extends:
      file: compose.yaml
      service: kafka

  mirror:
    # The broker's service builds this image.
    image: ottla:dev
    pull_policy: never
    # For TLS or SASL, mount the source's client properties and add --from-config. Mount a token file's directory, not the
    # file: the container would not see a new file that replaces it.
    command: ["ottla", "mirror", "run", "--all", "--from=${MIRROR_FROM:-}", "--metrics=0.0.0.0:9645"]
    environment:
      OTTLA_BROKERS: kafka:29092
    ports:
      - "127.0.0.1:9645:9645"
    depends_on:
      kafka:
        condition: service_healthy

volumes:
  data:
