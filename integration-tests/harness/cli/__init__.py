"""Runs Kafka's and Ottla's command-line tools, and prepares the clusters on which they are compared."""
