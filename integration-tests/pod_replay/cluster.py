"""A Kubernetes cluster in the suite's network namespace: the real control plane with the stand-ins."""

import json
import shutil
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import TypeVar

from harness.waiting import until
from pod_replay import network
from pod_replay.api import Api, Object, Tasks, path
from pod_replay.control_plane import ControlPlane
from pod_replay.kubelet import Kubelet
from pod_replay.names import NameServer
from pod_replay.proxy import Proxy
from pod_replay.volumes import ZONE, Provisioner

T = TypeVar("T")

# For any one step, on a busy machine.
SECONDS = 300
NODES_PER_ZONE = 3
WATCHED = ("pods", "services", "endpointslices", "statefulsets", "persistentvolumeclaims", "persistentvolumes")
RESTRICTED = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}


class Cluster:
    """Runs until `stack` closes. `folders` are the image's."""

    def __init__(self, stack: ExitStack, zones: list[str], folders: Path) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="replay-"))
        stack.callback(shutil.rmtree, self.directory, ignore_errors=True)
        network.prepare(self.directory)
        self.control = ControlPlane(self.directory)
        stack.callback(self.control.stop)
        self.api: Api = self.control.start()
        self.tasks = Tasks()
        self.zones = {f"node-{zone}-{number}": zone for zone in zones for number in range(NODES_PER_ZONE)}
        self.nodes = {node: f"10.0.0.{number}" for number, node in enumerate(self.zones, 10)}
        provisioner = Provisioner(self.api, self.directory, self.zones)
        self.kubelet = Kubelet(self.tasks, provisioner, folders, self.nodes)
        self.names = NameServer(self.api)
        self.control.apply("default", Path(__file__).with_name("cluster.yaml").read_text())
        self.control.run("kubectl", "wait", "--for=condition=Established", f"--timeout={SECONDS}s", "crd", "--all")
        for node, zone in self.zones.items():
            self.kubelet.register(node, {ZONE: zone})
        for kind in WATCHED:
            self.tasks.spawn(partial(self.api.watch, kind))
        self.tasks.spawn(self.names.serve)
        stack.callback(self.kubelet.join)
        for part in (provisioner, Proxy(self.api, self.nodes), self.kubelet):
            stack.callback(self.tasks.repeat(part.reconcile).join)
        stack.callback(self.tasks.stopping.set)

    def until(self, what: str, condition: Callable[[], T | None]) -> T:
        """Waits for a true value, and fails at once if a part of the cluster has failed."""
        def checked() -> T | None:
            self.control.check()
            self.tasks.check()
            return condition()

        result: T = until(what, checked, SECONDS)
        return result

    def until_resolved(self, what: str, problem: Callable[[], str]) -> None:
        """Waits until `problem` returns an empty string. A failure includes its last result."""
        last = ""

        def is_resolved() -> bool:
            nonlocal last
            last = problem()
            return not last

        try:
            self.until(what, is_resolved)
        except AssertionError as error:
            raise AssertionError(f"{error}: {last}") from error

    @contextmanager
    def namespace(self, name: str) -> Iterator[None]:
        """A namespace that enforces the restricted Pod Security Standard. Its workloads end with the block."""
        self.api.call("POST", path("namespaces"), {"metadata": {"name": name, "labels": RESTRICTED}})
        self.until("the default ServiceAccount", lambda: self.api.read("serviceaccounts", name))
        try:
            yield
            self.tasks.check()
        finally:
            self.describe(name)
            self.clear(name)

    def clear(self, namespace: str) -> None:
        for pod in self.kubelet.running(namespace):
            pod.crash.set()
        for kind in ("statefulsets", "deployments", "replicasets", "pods", "services", "persistentvolumeclaims"):
            self.api.call("DELETE", path(kind, namespace), {"gracePeriodSeconds": 0})
        until(f"the pods of {namespace} end", lambda: not self.kubelet.running(namespace), SECONDS)
        self.tasks.failures.clear()

    def describe(self, namespace: str) -> None:
        """Prints the warning events and every container's log."""
        for event in self.api.read("events", namespace):
            if event["type"] == "Warning":
                print(f"event of {event['involvedObject']['name']}: {event['message']}", file=sys.stderr)
        for pod in list(self.kubelet.pods.values()):
            if pod.namespace == namespace and pod.container:
                print(f"--- {pod.name} at {pod.pod['status'].get('podIP')}; probe: {pod.waits_for}\n{pod.text()[-20000:]}", file=sys.stderr)

    def create(self, namespace: str, *objects: Object) -> None:
        self.control.apply(namespace, json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))

    def wait_for_rollout(self, namespace: str) -> None:
        """Waits until every StatefulSet has all its pods available, at the current revision."""
        def is_complete(stateful: Object) -> bool:
            status, replicas = stateful["status"], stateful["spec"]["replicas"]
            return status.get("observedGeneration") == stateful["metadata"]["generation"] and all(
                status.get(count, 0) == replicas for count in ("replicas", "updatedReplicas", "availableReplicas"))

        def are_complete(sets: list[Object]) -> bool:
            pods = self.kubelet.running(namespace)
            return all(map(is_complete, sets)) and sum(pod.is_ready for pod in pods) == sum(one["spec"]["replicas"] for one in sets) > 0

        self.until(f"the rollout in {namespace}", lambda: are_complete(self.api.cached("statefulsets", namespace))
                   and are_complete(self.api.read("statefulsets", namespace)))
