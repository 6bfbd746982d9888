"""The chart's mirror pod on the replay's Kubernetes control plane, with SASL on both sides."""

import json
import secrets
import tempfile
from pathlib import Path

import pytest

from harness import install
from harness.broker import free_ports
from harness.faults import namespaces
from harness.mirror import tokens
from harness.mirror.side import SECONDS
from images.container import build
from pod_replay import checks, network
from pod_replay.cluster import Cluster
from pod_replay.kubelet import get
from pod_replay.release import Release
from pod_replay.value_sets import ZONES, secret

pytestmark = [pytest.mark.tier("on-request"), pytest.mark.root, pytest.mark.needs("ottla", "kubernetes"), pytest.mark.timeout(900),
              pytest.mark.suite("mirror-helm", "mirror-migration")]

MOUNT = Path("/etc/ottla/mirror")
TOPICS = ["orders", "logs", "tmp-1", "__shop-offsets"]


@pytest.fixture(scope="module")
def cluster(cleanup):
    if not install.kubernetes("helm").exists():
        pytest.skip("Kubernetes is not installed: put micromamba on PATH")
    folders = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="replay-image-")))
    build(folders)  # This may download packages, so the namespace comes afterwards.
    namespaces.enter_network(f"{network.HOST}/24")
    return Cluster(cleanup, ZONES, folders)


@pytest.fixture
def source(cluster, new_side, kind):
    """Pods reach its listener at `pod_address`."""
    source, [port] = new_side("source", [kind], settings=tokens.SETTINGS), free_ports(1)
    source.add_listener("SASL_PLAINTEXT", port, port)
    source.pod_address = f"{network.HOST}:{port}"
    for key in ("listeners", "advertised.listeners"):
        source.node.settings[key] = source.node.settings[key].replace(f"127.0.0.1:{port}", source.pod_address)
    source.start()
    for topic in TOPICS:
        source.create(topic)
        source.write(topic)
    source.commit("billing", "orders", 4)
    return source


def test_the_pod_mirrors_with_a_token_file_and_takes_new_options(cluster, source, tmp_path):
    def deploy(command, *words):
        """Returns the mirror's pod, once it is the only one."""
        def new_pod():
            pods = [pod for pod in release.pods() if pod.name.startswith("ottla-mirror-")]
            return len(pods) == 1 and pods[0].is_ready and pods[0].pod["spec"]["containers"][0]["args"] == arguments and pods[0]

        arguments = [*words, *access, "--metrics=0.0.0.0:9645"]
        release.values_file.write_text(json.dumps({
            "brokers": {"replicas": 1}, "controllers": {"replicas": 1},
            "sasl": {"enabled": True, "secretName": "ottla-users", "nodesUseAdmin": True},
            "mirror": {"enabled": True, "secretName": "ottla-mirror", "args": arguments}}))
        release.helm(command)
        return cluster.until("the mirror's pod", new_pod)

    def execute(*words):
        succeeded, out = pod.container.execute(["ottla", "mirror", *words], SECONDS)
        assert succeeded, out
        return out

    def wait_for_positions(expected):
        def problem():
            succeeded, out = pod.container.execute(["ottla", "mirror", "status", "-o", "json"], SECONDS)
            return "" if succeeded and {row["topic"]: row["position"] for row in json.loads(out)["partitions"]} == expected else out

        cluster.until_resolved(f"the positions {expected}", problem)

    release, password = Release(cluster, tmp_path / "values.json", "ottla", "replay-mirror"), secrets.token_urlsafe()
    release.internal.security = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "admin",
                                 "sasl.password": password}
    access = [f"--from={source.pod_address}", f"--from-config={MOUNT}/source.properties"]
    files = {"source.properties": tokens.client_properties(MOUNT / "token"), "token": tokens.unsigned("mirror"),
             "destination.properties": "".join(f"{key}={value}\n" for key, value in release.internal.security.items())}
    with cluster.namespace(release.namespace):
        cluster.create(release.namespace, secret("ottla-users", {"admin-password": password}), secret("ottla-mirror", files))
        pod = deploy("install", "--all")  # It starts before the destination has an address.
        wait_for_positions({"orders": 10, "logs": 10, "tmp-1": 10})
        assert "ottla_mirror_records_total 30" in get(pod.pod["status"]["podIP"], 9645, "/metrics", SECONDS)[1]
        [node] = [one for one in release.pods() if one is not pod]
        [policy] = cluster.api.read("networkpolicies", release.namespace)
        ports = {port for address, port in node.container.sandbox.peers() if address == pod.container.sandbox.address}
        assert ports == {9092} and not any(checks.allows(rule, pod.pod, node.pod, 9093) for rule in policy["spec"]["ingress"])

        pod = deploy("upgrade", "--all", "__shop-offsets", "--exclude=tmp-[0-9]+,trace", r"--skip-gaps=logs(\..*)?")
        assert node in release.pods(), "the update restarted the node"
        for topic in TOPICS:
            source.write(topic)
        wait_for_positions({"orders": 20, "logs": 20, "__shop-offsets": 20})
        execute("wait", "--group=billing", *access, "--quiet-ms=300")
        assert "tmp-1" in execute("promote", "--all", *access, "--quiet-ms=300")
        execute("verify", *access)
        assert "orders:0:20" in release.ottla("kafka-get-offsets", "--topic", "orders")
