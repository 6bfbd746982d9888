"""Tiered storage and its back ends."""
