"""The suite `helm` with a replay of every value set, and of docker/kubernetes.yaml."""

from pod_replay.scenarios import MANIFEST, main
from pod_replay.value_sets import VALUE_SETS

main(__file__, [*VALUE_SETS, MANIFEST])
