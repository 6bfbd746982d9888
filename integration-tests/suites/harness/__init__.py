"""The harness and the pytest plugins themselves."""
