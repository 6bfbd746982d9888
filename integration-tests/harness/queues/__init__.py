"""Share groups as work queues: their topics, workers and dead letters."""
