"""Client libraries, Kafka Connect and Kafka Streams against the broker."""
