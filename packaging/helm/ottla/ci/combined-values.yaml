# Three combined nodes without TLS or authentication. Clients connect to RELEASE:9092. Brokers beyond the third are only brokers.
# Secrets: none.
brokers:
  replicas: 3
config:
  num.partitions: 3
  log.retention.bytes: 10000000000
networkPolicy:
  allow: namespace
