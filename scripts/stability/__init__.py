"""Lists Ottla's public interfaces and compares them with the released ones; see scripts/stability/check."""
