"""The stand-in for the kubelets: runs each scheduled pod, probes it, reports its status and terminates it."""

import http.client
import sys
import threading
import time
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from pod_replay.api import ApiError, Object, Tasks, now, path, path_of
from pod_replay.container import PodContainer
from pod_replay.network import Sandbox
from pod_replay.pod_spec import PROBES, container_of, port_number
from pod_replay.volumes import PodVolumes, Provisioner

# Pods of other namespaces stay pending.
NAMESPACE_PREFIX = "replay-"


def get(address: str, port: int, target: str, seconds: float) -> tuple[int, str]:
    """The status and the body of an HTTP response; status 0 and the error if there is none."""
    connection = http.client.HTTPConnection(address, port, timeout=seconds)
    try:
        connection.request("GET", target)
        response = connection.getresponse()
        return response.status, response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        return 0, str(error)
    finally:
        connection.close()


class Probe:
    """One probe of a container. `verdict` is None until the probe has passed, or failed often enough."""

    def __init__(self, container: PodContainer, declared: Object, kind: str) -> None:
        self.container, self.declared = container, declared
        self.settings: Object = declared.get(kind, {})
        self.due = time.monotonic() + self.settings.get("initialDelaySeconds", 0)
        self.verdict: bool | None = None if self.settings else True
        self.failures, self.response = 0, ""

    def poll(self) -> bool | None:
        if self.settings and time.monotonic() >= self.due:
            self.due = time.monotonic() + self.settings["periodSeconds"]
            has_passed, self.response = self.attempt(self.settings["timeoutSeconds"])
            self.failures = 0 if has_passed else self.failures + 1
            if has_passed or self.failures >= self.settings["failureThreshold"]:
                self.verdict = has_passed
        return self.verdict

    def attempt(self, seconds: int) -> tuple[bool, str]:
        if "exec" in self.settings:
            return self.container.execute(self.settings["exec"]["command"], seconds)
        page = self.settings["httpGet"]
        status, body = get(self.container.sandbox.address, port_number(self.declared, page["port"]), page["path"], seconds)
        return 200 <= status < 400, body


class Pod:
    """One pod, from its start to its deletion. What would make a kubelet restart or kill the container is a failure."""

    def __init__(self, kubelet: "Kubelet", pod: Object) -> None:
        self.kubelet, self.api, self.pod = kubelet, kubelet.provisioner.api, pod
        self.name, self.namespace, self.uid = (pod["metadata"][key] for key in ("name", "namespace", "uid"))
        self.container: PodContainer | None = None
        self.volumes: PodVolumes | None = None
        self.is_ready = False
        self.waits_for = self.log = ""
        # Set to end the container with SIGKILL, as a failure of its node does.
        self.crash = threading.Event()
        self.crashed = threading.Event()
        self.thread = kubelet.tasks.spawn(self.run)

    def note(self, event: str) -> None:
        print(f"{time.strftime('%H:%M:%S')} pod {self.name}: {event}", file=sys.stderr, flush=True)

    def is_deleted(self) -> bool:
        current = self.api.cache["pods"].get(self.uid)
        return current is None or "deletionTimestamp" in current["metadata"]

    def run(self) -> None:
        if self.namespace.startswith(NAMESPACE_PREFIX) and not self.is_deleted():
            with ExitStack() as stack:
                self.supervise(self.start(stack))
            self.crashed.set()
        while not self.is_deleted():
            if self.kubelet.tasks.stopping.wait(0.1):
                return
        if self.container:
            self.report("Failed" if self.crash.is_set() else "Succeeded")
        self.api.change("DELETE", path_of("pods", self.pod), {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def start(self, stack: ExitStack) -> PodContainer:
        sandbox = Sandbox()
        stack.callback(sandbox.remove)
        self.pod = self.pod | {"status": {"podIP": sandbox.address, "hostIP": self.kubelet.nodes[self.pod["spec"]["nodeName"]]}}
        self.volumes = PodVolumes(self.kubelet.provisioner, self.pod, Path(stack.enter_context(TemporaryDirectory(prefix="replay-pod-"))))
        container = self.container = PodContainer(self.kubelet.folders, self.pod, sandbox, self.volumes)
        stack.callback(container.remove)
        stack.callback(lambda: setattr(self, "log", container.text()))
        self.note(f"started at {sandbox.address} on {self.pod['spec']['nodeName']}")
        # As with a real kubelet, the container runs before its address is published.
        container.pid()
        self.report("Running")
        return container

    def supervise(self, container: PodContainer) -> None:
        startup, liveness, readiness = (Probe(container, container_of(self.pod), kind) for kind in PROBES)
        while not self.kubelet.tasks.stopping.is_set() and not self.crash.wait(0.1):
            assert container.process.poll() is None, f"{self.name} exited with {container.process.returncode}: {container.text()[-300:]}"
            if self.is_deleted():
                self.terminate(container)
                return
            is_started = startup.verdict or startup.poll()
            assert is_started is not False, f"the startup probe of {self.name} failed: {startup.response}"
            if is_started:
                assert liveness.poll() is not False, f"the liveness probe of {self.name} failed: {liveness.response}"
                if bool(readiness.poll()) != self.is_ready:
                    self.is_ready = not self.is_ready
                    self.note("ready" if self.is_ready else f"not ready: {readiness.response}")
                    self.report("Running")
            self.waits_for = readiness.response or startup.response
        self.is_ready = False

    def terminate(self, container: PodContainer) -> None:
        self.is_ready = False
        self.kubelet.terminations.append((self, [other for other in self.kubelet.running(self.namespace) if other.is_ready]))
        self.note("SIGTERM")
        grace = self.pod["spec"]["terminationGracePeriodSeconds"]
        assert container.stop(grace), f"{self.name} did not exit within its grace period of {grace} s"
        code = container.process.returncode
        assert code == 0, f"{self.name} exited with {code} after SIGTERM: {container.text()[-300:]}"
        self.note("exited")

    def report(self, phase: str) -> None:
        ready = "True" if self.is_ready and phase == "Running" else "False"
        conditions = [{"type": kind, "status": ready, "lastTransitionTime": now()} for kind in ("ContainersReady", "Ready")]
        addresses = self.pod["status"] | {"podIPs": [{"ip": self.pod["status"]["podIP"]}]}
        try:
            self.api.call("PATCH", f"{path_of('pods', self.pod)}/status",
                          {"metadata": {"uid": self.uid}, "status": {"phase": phase, "conditions": conditions, **addresses}})
        except ApiError:
            if not self.is_deleted():
                raise

    def text(self) -> str:
        """The container's log."""
        try:
            return str(self.container.text()) if self.container else ""
        except FileNotFoundError:
            return self.log


class Kubelet:
    """`nodes` holds the address of each node; `folders` are the image's."""

    def __init__(self, tasks: Tasks, provisioner: Provisioner, folders: Path, nodes: dict[str, str]) -> None:
        self.tasks, self.provisioner, self.folders, self.nodes = tasks, provisioner, folders, nodes
        self.pods: dict[str, Pod] = {}
        # Each pod that received SIGTERM, with the pods that were ready at that moment.
        self.terminations: list[tuple[Pod, list[Pod]]] = []

    def register(self, node: str, labels: dict[str, str]) -> None:
        capacity = {"cpu": "64", "memory": "256Gi", "pods": "110"}
        self.provisioner.api.call("POST", path("nodes"), {
            "metadata": {"name": node, "labels": {"kubernetes.io/hostname": node, "kubernetes.io/os": "linux", **labels}},
            "status": {"capacity": capacity, "allocatable": capacity, "conditions": [{"type": "Ready", "status": "True"}],
                       "addresses": [{"type": "InternalIP", "address": self.nodes[node]}]}})

    def reconcile(self) -> None:
        for pod in self.provisioner.api.cached("pods"):
            if "nodeName" in pod["spec"] and pod["metadata"]["uid"] not in self.pods:
                self.pods[pod["metadata"]["uid"]] = Pod(self, pod)

    def running(self, namespace: str) -> list[Pod]:
        return [pod for pod in list(self.pods.values()) if pod.namespace == namespace and pod.thread.is_alive()]

    def join(self) -> None:
        for pod in self.pods.values():
            pod.thread.join()
