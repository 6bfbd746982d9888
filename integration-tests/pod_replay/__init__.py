"""Runs the pods of the Helm chart without a container engine: Kubernetes' real control plane, and stand-ins for the node's parts."""
