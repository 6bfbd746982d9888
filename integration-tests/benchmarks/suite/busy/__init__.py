"""The code behind benchmarks/busy-operations."""
