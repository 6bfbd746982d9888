"""Waits for a cluster's nodes, and checks their health and their replicas."""
