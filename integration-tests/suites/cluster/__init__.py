"""Nodes and their data directories through restarts, failures and resource limits."""
