"""Runs a case: loads the key store, judges the outcome, and repairs the cluster for the next case."""

import time
from typing import Literal

from harness.certificate_defects.plan import LISTENERS, Case
from harness.certificate_defects.site import SECONDS, Site
from harness.cluster import Node
from harness.waiting import eventually, until

Outcome = Literal["rejected", "warned", "accepted"]
RELOADED = "reloaded the certificate"
# Longer than the interval at which a node checks its keys.
REPORT_SECONDS = 3


def run(site: Site, case: Case) -> Outcome:
    node = site.nodes[case.node - 1]
    outcome = {"file": replace_file, "dynamic": change_setting, "restart": restart}[case.load](site, case, node)
    assert outcome == "accepted" or not case.is_harmless, f"a harmless key store was {outcome}: {site.issues(node) or node.log_tail()}"
    assert outcome != "accepted" or case.is_harmless or case.load == "restart", "a running node took the key store without a warning"
    eventually("the issues after the repair", lambda: [message for one in site.nodes for message in site.issues(one)], [], SECONDS)
    site.await_health()
    site.expect_delivered()
    return outcome


def replace_file(site: Site, case: Case, node: Node) -> Outcome:
    changed = site.nodes if case.is_everywhere else [node]
    outcomes = install_files(site, changed, case.defects)
    if not case.is_harmless:
        verdict = site.ottla("cluster", "health", "--node", node.id)
        assert verdict.returncode == 1, verdict.stdout
        assert "could not start or rejoin" in verdict.stdout
        # The neighbor's new connections show which keys the others use.
        install_files(site, [neighbor(site, node)] if case.is_everywhere else [])
    restart_safely(site, node if case.is_harmless else neighbor(site, node))
    site.expect_writable()
    if not case.is_harmless:
        install_files(site, changed)
    return outcomes[changed.index(node)]


def install_files(site: Site, nodes: list[Node], defects: tuple[str, ...] = ()) -> list[Outcome]:
    before = [reloads(node) for node in nodes]
    for node in nodes:
        site.install(node, "node.pem", defects)
    return [await_reload(site, node, count + len(LISTENERS), may_fail=bool(defects)) for node, count in zip(nodes, before)]


def await_reload(site: Site, node: Node, count: int, may_fail: bool) -> Outcome:
    def has_failed() -> bool:
        return may_fail and any("failed to reload" in message for message in site.issues(node))

    until(f"node {node.id} reloads its keys", lambda: has_failed() or reloads(node) >= count, SECONDS)
    return "rejected" if has_failed() else report(site, node) if may_fail else "accepted"


def change_setting(site: Site, case: Case, node: Node) -> Outcome:
    file, before = site.install(node, "other.pem", case.defects), reloads(node)
    done = site.alter(node, "--add-config", [f"{key}={file}" for key in locations(case)])
    if done.returncode != 0:
        assert "listener " in done.stdout, done.stdout
        assert reloads(node) == before, "reloads after a rejected change"
        site.expect_writable()
        return "rejected"
    outcome = await_reload(site, node, before + len(case.listeners), may_fail=True)
    if outcome == "accepted":
        restart_safely(site, neighbor(site, node))
        site.expect_writable()
    else:
        expect_only_its_own_cost(site, node)
        site.install(node, "other.pem")
        start(site, node)
    done = site.alter(node, "--delete-config", locations(case))
    assert done.returncode == 0, done.stdout
    return outcome


def restart(site: Site, case: Case, node: Node) -> Outcome:
    node.stop()
    file = site.install(node, "other.pem", case.defects)
    node.settings.update(dict.fromkeys(locations(case), file))
    node.launch()
    until("the node ends, or serves its health", lambda: not node.running() or responds(site, node), SECONDS)
    outcome: Outcome = report(site, node) if node.running() else "rejected"
    if outcome == "rejected":
        assert "other.pem" in node.log_tail(3)
    if case.is_harmless:
        site.await_health()
    if outcome != "warned":
        site.ottla("kafka-leader-election", "--election-type", "preferred", "--all-topic-partitions", through=neighbor(site, node))
        site.expect_writable()
    expect_only_its_own_cost(site, node)
    for key in locations(case):
        del node.settings[key]
    start(site, node)
    return outcome


def expect_only_its_own_cost(site: Site, node: Node) -> None:
    """Without the node, the others must serve every partition."""
    node.kill()
    site.expect_writable()


def restart_safely(site: Site, node: Node) -> None:
    verdict = site.ottla("cluster", "health", "--node", node.id, f"--wait={SECONDS}s")
    assert verdict.returncode == 0, verdict.stdout
    node.stop()
    start(site, node)


def start(site: Site, node: Node) -> None:
    node.start(SECONDS)
    site.await_health()


def report(site: Site, node: Node) -> Outcome:
    """Waits for as long as the node may take to warn."""
    deadline = time.monotonic() + REPORT_SECONDS
    until("the node's next check", lambda: site.issues(node) or time.monotonic() > deadline, SECONDS)
    return "warned" if site.issues(node) else "accepted"


def responds(site: Site, node: Node) -> bool:
    try:
        site.issues(node)
    except OSError:
        return False
    return True


def reloads(node: Node) -> int:
    return int(node.log.read_text(errors="replace").count(RELOADED))


def locations(case: Case) -> list[str]:
    return [f"listener.name.{listener.lower()}.ssl.keystore.location" for listener in case.listeners]


def neighbor(site: Site, node: Node) -> Node:
    return site.nodes[node.id % len(site.nodes)]
