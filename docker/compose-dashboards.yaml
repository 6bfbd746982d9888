# One broker with a web UI for topics and groups on http://localhost:8080, and its metrics in Grafana on
# http://localhost:3000.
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

  ui:
    image: provectuslabs/kafka-ui:v0.7.2
    ports:
      - "127.0.0.1:8080:8080"
    environment:
      KAFKA_CLUSTERS_0_NAME: ottla
      KAFKA_CLUSTERS_0_BOOTSTRAPSERVERS: kafka:29092
    depends_on:
      kafka:
        condition: service_healthy

  prometheus:
    image: prom/prometheus:v3.5.0
    volumes:
      - ./dashboards/prometheus.yaml:/etc/prometheus/prometheus.yml:ro

  grafana:
    image: grafana/grafana:12.1.0
    ports:
      - "127.0.0.1:3000:3000"
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /dashboards/ottla.json
    volumes:
      - ../docs/monitoring/grafana.json:/dashboards/ottla.json:ro
      - ./dashboards/grafana.yaml:/etc/grafana/provisioning/datasources/prometheus.yaml:ro

volumes:
  data:
