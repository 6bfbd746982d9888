"""The Helm chart on a real Kubernetes control plane: the API server accepts every value set, and the pods of one are replayed.

The suite `helm-replay` replays each value set that test_kubernetes.py cannot run on its one machine.
"""

import tempfile
from pathlib import Path

import pytest

from harness import install
from harness.faults import namespaces
from images.container import build
from pod_replay.cluster import Cluster
from pod_replay.pod_spec import container_of
from pod_replay.release import CHART, Release, values_file
from pod_replay.value_sets import VALUE_SETS, ZONES
from real_kubernetes import manual

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.root,
    pytest.mark.needs("kubernetes"),
    pytest.mark.timeout(1200),
    pytest.mark.suite("helm", "helm-replay"),
]

EXAMPLES = sorted(path.name.removesuffix("-values.yaml") for path in (CHART / "ci").iterdir())
ON_REQUEST = [pytest.mark.tier("on-request"), pytest.mark.suite("helm-replay"), pytest.mark.needs("minio")]
REPLAYS = [pytest.param(name, marks=[] if name == "secure-external" else ON_REQUEST) for name in VALUE_SETS]


@pytest.fixture(scope="module")
def cluster(cleanup):
    if not install.kubernetes("helm").exists():
        pytest.skip("Kubernetes is not installed: put micromamba on PATH")
    folders = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="replay-image-")))
    build(folders)  # This may download packages, so the namespace comes afterwards.
    namespaces.enter_network("10.0.0.1/24")
    return Cluster(cleanup, ZONES, folders)


def test_the_api_server_rejects_invalid_objects(cluster: Cluster) -> None:
    """The acceptance scenarios can fail."""
    pod = "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: a, image: a}]}}"
    monitor = "{apiVersion: monitoring.coreos.com/v1, kind: ServiceMonitor, metadata: {name: a}, spec: {selector: {}, endpoints: [], b: 1}}"
    with cluster.namespace("invalid"):
        for text, error in ((pod, "violates PodSecurity"), (monitor, 'unknown field "spec.b"')):
            done = cluster.control.attempt("kubectl", "apply", "-n", "invalid", "--validate=strict", "-f", "-", text=f"---\n{text}")
            assert error in done.stderr


@pytest.mark.parametrize("value_set", EXAMPLES)
def test_the_api_server_accepts(value_set: str, cluster: Cluster) -> None:
    """The manifests are valid, and their pods pass admission and get scheduled. They do not start."""
    release = Release(cluster, values_file(value_set), "ottla", f"accept-{value_set}")
    with cluster.namespace(release.namespace):
        cluster.control.apply(release.namespace, release.helm("template", "--skip-tests"), "--dry-run=server")
        release.helm("install")
        # The admission of a pod needs its service account.
        cluster.control.apply(release.namespace, release.helm("template", "--show-only=templates/test.yaml"), "--dry-run=server")
        count = sum(stateful["spec"]["replicas"] for stateful in cluster.api.read("statefulsets", release.namespace))
        cluster.until(f"{count} scheduled pods", lambda: len(release.pods()) == count >= 3)
        for pod in release.pods():
            container_of(pod.pod)


def test_the_manifest_applies_over_the_earlier_one(cluster: Cluster) -> None:
    with cluster.namespace("earlier"):
        cluster.control.apply("earlier", manual.EARLIER_MANIFEST.read_text())
        applied = cluster.control.apply("earlier", manual.MANIFEST.read_text())
        assert " created" not in applied, f"objects have new names: {applied}"


@pytest.mark.parametrize("value_set", REPLAYS)
def test_no_record_is_lost_in_the_replay_of(value_set: str, cluster: Cluster) -> None:
    kind, name = VALUE_SETS[value_set]
    kind(Release(cluster, values_file(value_set), name, f"replay-{value_set}")).run()
