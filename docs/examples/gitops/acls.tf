resource "kafka_acl" "checkout_writes_orders" {
  acl_principal       = "User:checkout"
  acl_host            = "*"
  acl_permission_type = "Allow"
  acl_operation       = "Write"
  resource_type       = "Topic"
  resource_name       = kafka_topic.orders.name
}

# The user billing reads every topic shop-*, in any group billing-*.
resource "kafka_acl" "billing_reads" {
  for_each = { Topic = "shop-", Group = "billing-" }

  acl_principal                = "User:billing"
  acl_host                     = "*"
  acl_permission_type          = "Allow"
  acl_operation                = "Read"
  resource_type                = each.key
  resource_name                = each.value
  resource_pattern_type_filter = "Prefixed"
}
