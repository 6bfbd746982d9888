"""Drawn sequences of the procedures by which an operator restores, moves or takes over a cluster's tiered data.

- `plan`: draws a deployment and its steps from a seed.
- `site`: the production cluster, its load, and what it has acknowledged.
- `steps`, `rehearsal`: the procedures.
- `commands`: the operator, who follows exit codes and messages.
- `records`: writes, reads and compares the records.
- `stores`: addresses, copies and removes the objects.
- `waits`: waits for catalogs and for the end of deletion delays.
"""
