"""Rehearses the changes that a new Kafka release requires."""
