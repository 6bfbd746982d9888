"""Faults of processes, networks and disks, and the namespaces in which they happen."""
