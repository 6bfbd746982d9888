# The broker of compose.yaml with the schema registry, at http://localhost:8081 and, for containers, http://kafka:8081.
#
#   docker compose -f docker/compose.registry.yaml up --build
services:
  kafka:
    extends:
      file: compose.yaml
      service: kafka
    ports:
      - "127.0.0.1:8081:8081"
    environment:
      KAFKA_OTTLA_SCHEMA_REGISTRY_LISTENER: 0.0.0.0:8081

volumes:
  data:
