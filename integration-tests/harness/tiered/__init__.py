"""Tiered topics and their clusters, damage to them, and their restores."""
