"""The object stores on loopback that hold tiered data."""
