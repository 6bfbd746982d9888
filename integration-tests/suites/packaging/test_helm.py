"""The Helm chart on a real Kubernetes control plane: the API server accepts every value set, the chart guards its rollouts,
and the pods of one value set are replayed.

The suite `helm-replay` replays each value set that test_kubernetes.py cannot run on its one machine.
"""

import itertools
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness import install
from harness.faults import namespaces
from images.container import build
from pod_replay.cluster import Cluster
from pod_replay.pod_spec import container_of
from pod_replay.release import CHART, Release, values_file
from pod_replay.staged import StagedRelease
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
PODS = ["kafka-0", "kafka-1", "kafka-2"]
NEXT_IMAGE = "--set=image.tag=next"
NAMESPACE_NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def cluster(cleanup):
    if not install.kubernetes("helm").exists():
        pytest.skip("Kubernetes is not installed: put micromamba on PATH")
    folders = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="replay-image-")))
    build(folders)  # This may download packages, so the namespace comes afterwards.
    namespaces.enter_network("10.0.0.1/24")
    return Cluster(cleanup, ZONES, folders)


@pytest.fixture
def staged(cluster: Cluster) -> Iterator[StagedRelease]:
    release = StagedRelease(cluster, f"staged-{next(NAMESPACE_NUMBERS)}")
    with cluster.namespace(release.namespace):
        yield release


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


@pytest.mark.parametrize("quorum", ["dynamic", "static"])
def test_an_upgrade_restarts_no_ready_pod_while_another_is_down(quorum: str, staged: StagedRelease) -> None:
    staged.install(f"--set=controllers.quorum={quorum}")
    assert not staged.rejection(NEXT_IMAGE), "no pod is ready"
    staged.set_ready("kafka-0", "kafka-2")
    error = staged.rejection(NEXT_IMAGE)
    assert "restart the ready pod kafka-2 while kafka-1 is down" in error and "--set skipRolloutCheck=2," in error, error
    assert not staged.rejection(NEXT_IMAGE, "--set=skipRolloutCheck=2")
    # This restarts no pod, as in the first step after a quorum loss. It also leaves a bypass in the values.
    staged.upgrade("--set=podDisruptionBudget.enabled=false,skipRolloutCheck=2")
    assert "--set skipRolloutCheck=3," in staged.rejection(NEXT_IMAGE), "the bypass must lapse"


def test_an_update_that_stalls_at_its_first_pod_can_be_corrected(staged: StagedRelease) -> None:
    staged.install()
    staged.set_ready(*PODS)
    staged.upgrade("--set=image.tag=missing")
    staged.wait_for_image("kafka-2", "ottla:missing")
    staged.upgrade(NEXT_IMAGE)
    staged.wait_for_image("kafka-2", "ottla:next")
    assert staged.images() == {"kafka-0": "ottla:dev", "kafka-1": "ottla:dev", "kafka-2": "ottla:next"}


def test_a_second_upgrade_waits_and_a_stalled_update_can_be_rolled_back(staged: StagedRelease) -> None:
    staged.install("--set=minReadySeconds=1000")
    staged.set_partition(2)
    staged.set_ready(*PODS)
    staged.upgrade(NEXT_IMAGE, "--set=minReadySeconds=1001")
    staged.wait_for_image("kafka-2", "ottla:next")
    staged.set_ready(*PODS)
    staged.set_partition(0)
    assert "kafka-2 while an unfinished update restarts kafka-1" in staged.rejection("--set=image.tag=third")
    staged.set_ready("kafka-0", "kafka-2")
    assert "kafka-2 while kafka-1 is down" in staged.rejection("--set=image.tag=third")
    staged.set_partition(3)
    assert not staged.rejection("--set=image.tag=third"), "a paused update restarts no pod"
    staged.run("helm", "rollback", "kafka")


def test_dedicated_controllers_are_guarded_apart_from_the_brokers(staged: StagedRelease) -> None:
    staged.install("--set=controllers.dedicated=true")
    staged.set_ready(*PODS, "kafka-controller-1002")
    assert "kafka-controller-1002 while kafka-controller-1001 is down" in staged.rejection(NEXT_IMAGE)
    assert not staged.rejection("--set=brokers.podLabels.a=b")


def test_a_volume_can_be_added_while_a_pod_is_down(staged: StagedRelease) -> None:
    staged.install()
    staged.set_ready("kafka-1", "kafka-2")
    staged.run("kubectl", "delete", "statefulset", "kafka", "--cascade=orphan")
    assert "while kafka-0 is down" in staged.rejection("--set=brokers.storage.size=20Gi", NEXT_IMAGE)
    assert not staged.rejection("--set=brokers.storage.size=20Gi")
    staged.upgrade("--set=brokers.storage.volumes=2")


def test_an_upgrade_does_not_undo_a_failed_one(staged: StagedRelease, tmp_path: Path) -> None:
    def failed_values() -> str:
        (tmp_path / "failed.yaml").write_text(staged.run("helm", "get", "values", "kafka", "-o", "yaml"))
        return f"--values={tmp_path / 'failed.yaml'}"

    staged.install()
    staged.fail_in_the_hook("--reuse-values", NEXT_IMAGE, r"--set=config.log\.retention\.hours=720")
    error = staged.rejection("--set=brokers.podLabels.a=b")
    assert "revision 2 failed" in error and "would undo its values of config.log.retention.hours, image.tag, provisioning." in error, error
    assert not staged.rejection("--set=skipRolloutCheck=3")
    staged.fail_in_the_hook(failed_values(), "--set=image.tag=third")
    assert "would undo its values of config.log.retention.hours, image.tag" in staged.rejection(), "after two failures"
    done = staged.attempt(failed_values(), "--no-hooks")
    assert done.returncode == 0, done.stderr
    assert not staged.rejection("--set=image.tag=dev"), "the user may revert a successful upgrade"
    staged.fail_in_the_hook("--reuse-values", NEXT_IMAGE)
    staged.run("helm", "rollback", "kafka", 4)
    assert not staged.rejection()


def test_a_failed_upgrade_from_a_chart_without_a_record_is_not_undone(staged: StagedRelease) -> None:
    staged.install()
    staged.run("kubectl", "delete", "configmap", "kafka.rollout")
    staged.fail_in_the_hook("--reuse-values", NEXT_IMAGE, "--set=controllers.bootstrap=true")
    assert "may undo its values of config.num.partitions, image.tag;" in staged.rejection(r"--set=config.num\.partitions=2")
    assert not staged.rejection(NEXT_IMAGE, "--set=brokers.priorityClassName=a"), "a value may be the default of a newer chart"


def test_bootstrapping_ends_once_an_upgrade_has_seen_a_ready_broker(staged: StagedRelease) -> None:
    staged.install()
    staged.cluster.until("the claims", lambda: len(staged.cluster.api.read("persistentvolumeclaims", staged.namespace)) == 3)
    staged.upgrade()
    assert staged.bootstraps(), "claims exist before the cluster does"
    staged.set_ready(*PODS)
    explicit = staged.attempt("--reuse-values", "--dry-run=server", "--set=controllers.bootstrap=true")
    assert 'initial-controllers: "0@' in explicit.stdout, f"an explicit value wins: {explicit.stderr}"
    before = {name: pod["metadata"]["uid"] for name, pod in staged.pods().items()}
    staged.upgrade()
    assert not staged.bootstraps()
    staged.set_ready()
    staged.upgrade()
    assert not staged.bootstraps(), "an outage must not enable it again"
    assert {name: pod["metadata"]["uid"] for name, pod in staged.pods().items()} == before, "a pod was restarted"
    assert "create the cluster again" in staged.rejection("--set=controllers.bootstrap=true")


@pytest.mark.parametrize("value_set", REPLAYS)
def test_no_record_is_lost_in_the_replay_of(value_set: str, cluster: Cluster) -> None:
    kind, name = VALUE_SETS[value_set]
    kind(Release(cluster, values_file(value_set), name, f"replay-{value_set}")).run()
