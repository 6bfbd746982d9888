"""Schema registries, and the schemas and records that the tests send to them."""
