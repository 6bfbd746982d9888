"""What must hold for a release of any value set."""

import json
import os
import re
import subprocess
from collections.abc import Iterator

from pod_replay.api import Object, selects
from pod_replay.kubelet import get
from pod_replay.names import endpoints
from pod_replay.pod_spec import container_of, only, port_number
from pod_replay.release import Node, Release

MIN_ISR = 2


def metadata_records(node: Node) -> Iterator[tuple[int, str, Object]]:
    """The offset, type and data of each record in a node's metadata log."""
    files = sorted(file for meta in node.directories.values() for file in meta.parent.glob("__cluster_metadata-0/*.log"))
    assert files and int(files[0].stem) == 0, f"the metadata log of node {node.id} does not start at offset 0: {files}"
    command = [os.environ["OTTLA_BIN"], "kafka-dump-log", "--cluster-metadata-decoder", "--files", ",".join(map(str, files))]
    for offset, text in re.findall(r"^\| offset: (\d+) .* payload: (\{.*)", subprocess.check_output(command, text=True), re.MULTILINE):
        record = json.loads(text)
        yield int(offset), record["type"], record["data"]


def isr_never_fell_below_the_minimum(release: Release) -> None:
    """Reads every ISR that a partition ever had from the metadata log, so that no short dip goes unnoticed."""
    leader = release.nodes()[release.info()["quorum"]["leader"]]
    changes = [(offset, data) for offset, kind, data in metadata_records(leader) if kind == "PARTITION_CHANGE_RECORD"]
    assert any(len(data.get("isr") or []) == MIN_ISR for _, data in changes), "the metadata log records no ISR shrink"
    below = [(offset, data) for offset, data in changes if data.get("isr") is not None and len(data["isr"]) < MIN_ISR]
    assert below == [], "partition changes below the minimum ISR"


def quorum_problem(release: Release, voters: set[int]) -> str:
    """Why the quorum is not whole: each voter must follow the leader from its current volume."""
    done = release.attempt("kafka-metadata-quorum", "describe", "--replication")
    rows = [line.split() for line in done.stdout.splitlines()[1:]]
    rows = [row for row in rows if row[-1] != "Observer"]
    nodes = release.nodes()
    is_whole = sorted(int(row[0]) for row in rows) == sorted(voters) and all(
        directory in nodes[int(node)].values("directory.id") and lag == "0" for node, directory, _, lag, *_ in rows)
    return "" if is_whole else f"the voters are not {voters}, caught up and on their current volumes: {done.stdout} {done.stderr}"


def health_problem(release: Release) -> str:
    done = release.attempt("cluster", "health")
    return "" if done.returncode == 0 else f"{done.stdout} {done.stderr}"


def wait_until_whole(release: Release, voters: set[int]) -> None:
    """Waits for a whole quorum and full ISRs."""
    release.cluster.until_resolved("a healthy cluster", lambda: quorum_problem(release, voters) or health_problem(release))
    ids = {cluster_id for node in release.nodes().values() for cluster_id in node.values("cluster.id")}
    assert ids == {release.info()["cluster_id"]}, "cluster ids on the volumes"


def network_policies_allow_the_traffic(release: Release) -> None:
    """Nothing enforces NetworkPolicies here, so this evaluates them for each open connection to a pod."""
    policies = [only(policy["spec"], "podSelector ingress", policyTypes=["Ingress"])
                for policy in release.cluster.api.read("networkpolicies", release.namespace)]
    # A connection can outlive the pod at its other end, and no address is used twice.
    pods = {pod.container.sandbox.address: pod for pod in list(release.cluster.kubelet.pods.values()) if pod.container}
    for target in release.pods():
        assert target.container
        rules = [rule for policy in policies if selects(policy["podSelector"], target.pod) for rule in policy["ingress"]]
        assert rules and not any(allows(rule, None, target.pod, 9093) for rule in rules), f"anyone may reach port 9093 of {target.name}"
        for address, port in target.container.sandbox.peers():
            source = pods[address].pod if address in pods else None
            assert any(allows(rule, source, target.pod, port) for rule in rules), f"no policy lets {address} reach {target.name}:{port}"


def allows(rule: Object, source: Object | None, target: Object, port: int) -> bool:
    """Whether an ingress rule admits a connection; `source` is None for a client outside the release."""
    ports = [port_number(container_of(target), only(one, "port", protocol="TCP")["port"]) for one in rule.get("ports", [])]
    peers = [only(peer, "podSelector")["podSelector"] for peer in rule.get("from", [])]
    return (not ports or port in ports) and (not peers or source is not None and any(selects(peer, source) for peer in peers))


def budgets_cover_each_pod_once(release: Release) -> None:
    """The eviction API rejects a pod with several budgets, and does not protect a pod without one."""
    budgets = release.cluster.api.read("poddisruptionbudgets", release.namespace)
    for pod in release.pods():
        limits = [budget["spec"].get("maxUnavailable") for budget in budgets if selects(budget["spec"]["selector"], pod.pod)]
        assert limits == [1], f"maxUnavailable of the budgets of {pod.name}"


def service_monitor_scrapes_each_pod_once(release: Release) -> None:
    api = release.cluster.api
    [monitor] = api.read("servicemonitors", release.namespace)
    [page] = monitor["spec"]["endpoints"]
    targets = [(one["addresses"][0], one["ports"][page["port"]]) for service in api.read("services", release.namespace)
               if selects(monitor["spec"]["selector"], service) for one in endpoints(api, service) if page["port"] in one["ports"]]
    assert sorted(address for address, _ in targets) == sorted(pod.pod["status"]["podIP"] for pod in release.pods()), "scrape targets"
    for address, port in targets:
        status, body = get(address, port, page.get("path", "/metrics"), 60)
        assert (status, "\nottla_" in body) == (200, True), f"status and metrics of {address}:{port}"
