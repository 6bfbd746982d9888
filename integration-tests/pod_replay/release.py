"""A Helm release of the chart, as its operator and its clients see it."""

import json
import os
import re
import subprocess
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from harness.install import HOME
from pod_replay.api import Object
from pod_replay.cluster import SECONDS, Cluster
from pod_replay.kubelet import Pod

CHART = HOME.parent / "packaging" / "helm" / "ottla"
# `make test-release` installs the packaged chart instead.
INSTALLED = Path(os.environ.get("OTTLA_CHART", CHART))


def values_file(value_set: str) -> Path:
    return CHART / "ci" / f"{value_set}-values.yaml"


@dataclass
class Access:
    """How a client connects: the bootstrap servers, and librdkafka's security settings."""

    servers: str
    security: dict[str, Any] = field(default_factory=dict)

    def config(self) -> dict[str, Any]:
        return {"bootstrap.servers": self.servers, "log_level": 0, **self.security}


@dataclass
class Node:
    """A running pod, with the path of meta.properties on each of its claims."""

    pod: Pod
    directories: dict[str, Path]

    @property
    def id(self) -> int:
        return int(self.values("node.id")[0])

    def values(self, key: str) -> list[str]:
        return [re.findall(rf"^{key}=(.*)", path.read_text(), re.MULTILINE)[0] for path in self.directories.values()]


class Release:
    """`overrides` are --set arguments on top of the file `values`. They accumulate over the upgrades."""

    def __init__(self, cluster: Cluster, values: Path, name: str, namespace: str) -> None:
        self.cluster, self.values_file, self.name, self.namespace = cluster, values, name, namespace
        self.overrides: dict[str, object] = {}
        self.internal = Access(f"{name}.{namespace}.svc:9092")
        self.accesses = [self.internal]

    def helm(self, command: str, *options: str) -> str:
        overrides = [f"--set={key}={value}" for key, value in self.overrides.items()]
        return self.cluster.control.run("helm", command, self.name, INSTALLED, f"--namespace={self.namespace}",
                                        f"--values={self.values_file}", *overrides, *options)

    def deploy(self, command: str, overrides: dict[str, object], *options: str) -> None:
        """Installs or upgrades the release, and waits for its pods."""
        self.overrides |= overrides
        self.helm(command, *options)
        self.cluster.wait_for_rollout(self.namespace)

    def values(self) -> Object:
        text = self.cluster.control.run("helm", "get", "values", self.name, f"--namespace={self.namespace}", "--all", "--output=json")
        return dict(json.loads(text))

    def kubectl(self, *arguments: object) -> str:
        return self.cluster.control.run("kubectl", f"--namespace={self.namespace}", *arguments)

    def pods(self) -> list[Pod]:
        return self.cluster.kubelet.running(self.namespace)

    def nodes(self) -> dict[int, Node]:
        """The nodes by id. Every pod must be ready."""
        nodes = []
        for pod in self.pods():
            assert pod.volumes
            claims = {volume["persistentVolumeClaim"]["claimName"]: pod.volumes.paths[volume["name"]]
                      for volume in pod.pod["spec"]["volumes"] if "persistentVolumeClaim" in volume}
            nodes.append(Node(pod, {claim: next(path.rglob("meta.properties")) for claim, path in claims.items()}))
        return {node.id: node for node in nodes}

    def attempt(self, *arguments: object, access: Access | None = None) -> subprocess.CompletedProcess[str]:
        """Runs Ottla's CLI as a client of the release."""
        access = access or self.internal
        settings = self.cluster.directory / "client.properties"
        settings.write_text("".join(f"{key}={value}\n" for key, value in access.security.items()))
        is_kafka_tool = str(arguments[0]).startswith("kafka-")
        servers, config = ("--bootstrap-server", "--command-config") if is_kafka_tool else ("-b", "-C")
        command = [os.environ["OTTLA_BIN"], arguments[0], servers, access.servers, config, settings, *arguments[1:]]
        return subprocess.run(list(map(str, command)), text=True, capture_output=True, stdin=subprocess.DEVNULL, timeout=SECONDS)

    def ottla(self, *arguments: object, access: Access | None = None) -> str:
        done = self.attempt(*arguments, access=access)
        assert done.returncode == 0, f"ottla {' '.join(map(str, arguments))}: {done.stderr} {done.stdout}"
        return done.stdout

    def info(self, access: Access | None = None) -> Object:
        return dict(json.loads(self.ottla("cluster", "info", "-o", "json", access=access)))
