"""A release whose pods run no container, so that a test sets their states. The real StatefulSet controller replaces them."""

import json
import subprocess

from pod_replay.api import Object, now, path_of
from pod_replay.cluster import Cluster
from pod_replay.release import INSTALLED

# No Job controller runs, so this hook times out after Helm has applied the other objects.
FAILING_HOOK = ["--timeout=1s", "--set=provisioning.enabled=true",
                '--set-json=provisioning.commands=[["topic","create","a","--if-not-exists"]]']
# Other tests validate the manifests, which takes Helm long.
QUICK = "--disable-openapi-validation"


class StagedRelease:
    """The release `kafka`, in a namespace whose pods the kubelet's stand-in does not start."""

    def __init__(self, cluster: Cluster, namespace: str) -> None:
        self.cluster, self.namespace = cluster, namespace

    def run(self, program: str, *arguments: object) -> str:
        return self.cluster.control.run(program, f"--namespace={self.namespace}", *arguments)

    def install(self, *options: str) -> None:
        self.run("helm", "install", "kafka", INSTALLED, QUICK, "--set=networkPolicy.allow=namespace,minReadySeconds=0", *options)
        self.wait_for_pods()

    def attempt(self, *options: str) -> subprocess.CompletedProcess[str]:
        return self.cluster.control.attempt("helm", "upgrade", "kafka", INSTALLED, QUICK, f"--namespace={self.namespace}", *options)

    def upgrade(self, *options: str) -> None:
        self.run("helm", "upgrade", "kafka", INSTALLED, QUICK, "--reuse-values", *options)

    def rejection(self, *options: str) -> str:
        """The error of the chart for an upgrade that changes nothing; empty if the chart accepts it."""
        done = self.attempt("--reuse-values", "--dry-run=server", *options)
        assert done.returncode == 0 or "execution error" in done.stderr, done.stderr
        return done.stderr if done.returncode else ""

    def fail_in_the_hook(self, *options: str) -> None:
        done = self.attempt(*FAILING_HOOK, *options)
        assert "post-upgrade hooks failed" in done.stderr, done.stderr

    def pods(self) -> dict[str, Object]:
        pods = self.cluster.api.read("pods", self.namespace)
        return {pod["metadata"]["name"]: pod for pod in pods if "deletionTimestamp" not in pod["metadata"]}

    def images(self) -> dict[str, str]:
        return {name: pod["spec"]["containers"][0]["image"] for name, pod in self.pods().items()}

    def wait_for_pods(self) -> None:
        count = sum(one["spec"]["replicas"] for one in self.cluster.api.read("statefulsets", self.namespace))
        self.cluster.until(f"{count} pods", lambda: len(self.pods()) == count)

    def wait_for_image(self, pod: str, image: str) -> None:
        self.cluster.until(f"{pod} with {image}", lambda: self.images().get(pod) == image)

    def set_ready(self, *names: str) -> None:
        """Makes these pods ready, and the others unready."""
        for name, pod in self.pods().items():
            condition = {"type": "Ready", "status": str(name in names), "lastTransitionTime": now()}
            self.cluster.api.change("PATCH", f"{path_of('pods', pod)}/status", {"status": {"phase": "Running", "conditions": [condition]}})

    def set_partition(self, partition: int) -> None:
        patch = {"spec": {"updateStrategy": {"rollingUpdate": {"partition": partition}}}}
        self.run("kubectl", "patch", "statefulset", "kafka", "-p", json.dumps(patch))

    def bootstraps(self) -> bool:
        return bool(self.run("kubectl", "get", "configmap", "kafka", "-o=jsonpath={.data.initial-controllers}"))
