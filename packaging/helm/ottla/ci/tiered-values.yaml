# Three combined nodes with tiered storage in the existing bucket `ottla` of an S3 server at minio:9000.
# Secrets:
#   ottla-s3  access-key-id, secret-access-key
tieredStorage:
  url: s3://ottla/kafka
  s3:
    region: us-east-1
    endpoint: http://minio:9000
    secretName: ottla-s3
config:
  remote.log.manager.task.interval.ms: 1000
networkPolicy:
  allow: namespace
