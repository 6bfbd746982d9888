"""The benchmark programs, one per module. `run` starts them."""
