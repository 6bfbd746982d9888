"""Share groups as work queues, and their dead letters."""
