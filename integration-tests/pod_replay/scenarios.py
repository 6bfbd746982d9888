"""The scenarios of the suites `helm` and `helm-replay`, which share one cluster per run."""

import os
import sys
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness import broker, install, report  # noqa: F401 - `broker` makes SIGTERM unwind the program
from harness.machines import INSIDE, run_in_namespace
from harness.report import expect, expect_in
from images.container import build
from pod_replay import manifest
from pod_replay.cluster import Cluster
from pod_replay.pod_spec import container_of
from pod_replay.release import CHART, Release, values_file
from pod_replay.value_sets import VALUE_SETS, ZONES

# Stands for docker/kubernetes.yaml among the names of the value sets.
MANIFEST = "manifest"
IMAGE_VARIABLE = "REPLAY_IMAGE_FOLDERS"


def rejects_invalid_objects(cluster: Cluster) -> None:
    """The acceptance scenarios can fail."""
    pod = "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: a, image: a}]}}"
    monitor = "{apiVersion: monitoring.coreos.com/v1, kind: ServiceMonitor, metadata: {name: a}, spec: {selector: {}, endpoints: [], b: 1}}"
    with cluster.namespace("invalid"):
        for text, error in ((pod, "violates PodSecurity"), (monitor, 'unknown field "spec.b"')):
            done = cluster.control.attempt("kubectl", "apply", "-n", "invalid", "--validate=strict", "-f", "-", text=f"---\n{text}")
            expect_in(error, done.stderr)


def accepts(value_set: str, cluster: Cluster) -> None:
    """The manifests are valid, and their pods pass admission and get scheduled. They do not start."""
    release = Release(cluster, values_file(value_set), "ottla", f"accept-{value_set}")
    with cluster.namespace(release.namespace):
        cluster.control.apply(release.namespace, release.helm("template"), "--dry-run=server")
        release.helm("install")
        count = sum(stateful["spec"]["replicas"] for stateful in cluster.api.read("statefulsets", release.namespace))
        cluster.until(f"{count} scheduled pods", lambda: len(release.pods()) == count >= 3)
        for pod in release.pods():
            container_of(pod.pod)


def updates_the_earlier_manifest(cluster: Cluster) -> None:
    with cluster.namespace("earlier"):
        cluster.control.apply("earlier", manifest.earlier())
        applied = cluster.control.apply("earlier", manifest.CURRENT.read_text())
        assert " created" not in applied, f"objects have new names: {applied}"


def replays(value_set: str, cluster: Cluster) -> None:
    if value_set == MANIFEST:
        manifest.ManifestReplay(Release(cluster, manifest.VALUES, "ottla", "replay-manifest")).run()
    else:
        kind, name = VALUE_SETS[value_set]
        kind(Release(cluster, values_file(value_set), name, f"replay-{value_set}")).run()


def run_scenarios(replayed: Sequence[str]) -> None:
    expect(sorted(path.name for path in (CHART / "ci").iterdir()), sorted(f"{name}-values.yaml" for name in VALUE_SETS), "value sets:")
    with ExitStack() as stack:
        cluster = Cluster(stack, ZONES, Path(os.environ[IMAGE_VARIABLE]))
        report.scenarios("the-api-server-rejects-invalid-objects", [""])(lambda _: rejects_invalid_objects(cluster))
        report.scenarios("the-api-server-accepts", VALUE_SETS)(partial(accepts, cluster=cluster))
        report.scenarios("the-manifest-applies-over-the-earlier-one", [""])(lambda _: updates_the_earlier_manifest(cluster))
        report.scenarios("no-record-is-lost-in-the-replay-of", replayed)(partial(replays, cluster=cluster))
        report.run_scenarios()


def main(suite: str, replayed: Sequence[str]) -> None:
    """Builds the image's folders, which may download packages, then runs the file `suite` again in a network namespace."""
    with ExitStack() as stack:
        if not install.kubernetes("helm").exists():
            print(f"SKIP {Path(suite).stem}: Kubernetes is not installed: put micromamba on PATH")
            return
        if sys.argv[1:] != [INSIDE] and os.geteuid() == 0:
            os.environ[IMAGE_VARIABLE] = stack.enter_context(tempfile.TemporaryDirectory(prefix="replay-image-"))
            build(Path(os.environ[IMAGE_VARIABLE]))
        run_in_namespace(suite, partial(run_scenarios, replayed))
