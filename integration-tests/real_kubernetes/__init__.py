"""A real one-node Kubernetes, and the scenarios of the Helm chart that run on it."""
