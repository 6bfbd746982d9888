"""The Helm chart on a real Kubernetes control plane: the API server accepts every value set, and the pods of one are replayed."""

from pod_replay.scenarios import main

main(__file__, ["secure-external"])
