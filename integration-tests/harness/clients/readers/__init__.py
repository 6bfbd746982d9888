"""The reader matrix: many clients read generated logs from Apache Kafka and from Ottla."""
