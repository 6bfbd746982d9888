"""Long-running kill, soak and upgrade tests with options of their own. Start one with `programs/run NAME`."""
