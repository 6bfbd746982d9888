"""What nodes and tools report about failures and lag."""
