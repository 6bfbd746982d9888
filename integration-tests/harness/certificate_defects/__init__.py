"""Loads defective certificates into a three-node cluster under load, and checks what they cost."""
