terraform {
  required_providers {
    kafka = {
      source  = "Mongey/kafka"
      version = "0.13.1"
    }
  }
}

variable "bootstrap_servers" {
  description = "The brokers' addresses, separated by commas."
  type        = string
}

# The provider reads KAFKA_SASL_USERNAME and KAFKA_SASL_PASSWORD from the environment.
provider "kafka" {
  bootstrap_servers = split(",", var.bootstrap_servers)
  tls_enabled       = true
  ca_cert           = file("ca.pem")
  sasl_mechanism    = "scram-sha512"
}
