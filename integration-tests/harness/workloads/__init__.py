"""Applications, data and operations that keep a cluster busy, and the checks of their results."""
