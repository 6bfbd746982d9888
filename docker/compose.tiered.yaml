# One broker with tiered storage in MinIO. The keys are examples: use your own outside of a trial.
#
#   docker compose -f docker/compose.tiered.yaml up --build
#   ottla topic create events -c remote.storage.enable=true -c segment.bytes=1048576 -c local.retention.ms=10000
#   ottla topic describe events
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
      KAFKA_OTTLA_REMOTE_STORAGE_URL: s3://tiered/logs
      KAFKA_RSM_CONFIG_STORAGE_S3_ENDPOINT_URL: http://minio:9000
      KAFKA_RSM_CONFIG_STORAGE_S3_REGION: us-east-1
      KAFKA_RSM_CONFIG_STORAGE_S3_PATH_STYLE_ACCESS_ENABLED: "true"
      KAFKA_RSM_CONFIG_STORAGE_AWS_ACCESS_KEY_ID: example-access-key
      KAFKA_RSM_CONFIG_STORAGE_AWS_SECRET_ACCESS_KEY: example-secret-key
      # Shorter than the defaults, so that a trial shows results quickly.
      KAFKA_REMOTE_LOG_MANAGER_TASK_INTERVAL_MS: "5000"
      KAFKA_LOG_RETENTION_CHECK_INTERVAL_MS: "5000"
    volumes:
      - data:/var/lib/kafka/data
    healthcheck:
      test: ["CMD", "ottla", "health", "-b", "localhost:29092"]
      interval: 5s
      timeout: 5s
      start_period: 30s
    depends_on:
      - minio

  minio:
    image: minio/minio:RELEASE.2025-01-20T14-49-07Z
    # MinIO serves each directory of its volume as a bucket.
    entrypoint: ["sh", "-c", "mkdir -p /data/tiered && exec minio server /data"]
    environment:
      MINIO_ROOT_USER: example-access-key
      MINIO_ROOT_PASSWORD: example-secret-key
      MINIO_UPDATE: "off"
    volumes:
      - objects:/data

volumes:
  data:
  objects:
