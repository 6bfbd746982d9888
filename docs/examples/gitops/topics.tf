resource "kafka_topic" "orders" {
  name               = "shop-orders"
  partitions         = 6
  replication_factor = 3

  config = {
    "min.insync.replicas" = "2"
    "retention.ms"        = "604800000"
  }

  lifecycle {
    prevent_destroy = true
  }
}
