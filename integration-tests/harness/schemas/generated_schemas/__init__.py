"""Draws Avro, Protobuf and JSON schemas with matching records, up to the size limits of the registry and the console."""
