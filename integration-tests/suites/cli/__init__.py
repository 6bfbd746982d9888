"""Ottla's command-line tools, and Kafka's own."""
