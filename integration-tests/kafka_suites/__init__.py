"""Runs the test suites of Apache Kafka and of client libraries against Ottla."""
