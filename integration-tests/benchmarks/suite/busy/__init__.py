"""The code behind benchmarks/run busy-operations."""
