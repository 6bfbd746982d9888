"""Upgrades three nodes of an older commit to this tree by a rolling restart under load.

    programs/run upgrade-test [--rollback] COMMIT
    OTTLA_OLD_BIN=old/ottla OTTLA_BIN=new/ottla upgrade-test [COMMIT]

The old cluster gets SCRAM users and ACLs, idempotent and transactional producers, a classic, a consumer, a share and a streams
group, and a transaction that stays open. Every client must make progress after each restart. Afterwards every record,
offset, user and ACL is verified, the open transaction is committed, and the replicas are compared. Every console must work
after each restart, and clients must read the old commit's compacted topics from every replica.
"""

import argparse
import os
import shutil
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from harness import install
from harness.cluster import Cluster
from harness.nodes import health
from harness.workloads import compacted, upgrade_checks, workloads
from programs._checks import passes

PARTS = ["java", "streams", "tools"]
SETTINGS = {
    **compacted.BROKER_SETTINGS,
    "default.replication.factor": "3",
    "min.insync.replicas": "2",
    "share.coordinator.state.topic.num.partitions": "3",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000",
}
LOGS = install.HOME.parent / ".build" / "integration-logs" / "upgrade-test"


def resolve(revision: str) -> str:
    return install.run("git", "rev-parse", "--verify", f"{revision}^{{commit}}", cwd=install.HOME).strip()


def build(commit: str) -> Path:
    """The release binary of a commit, built outside the tree and cached."""
    binary = install.CACHE / "commits" / commit / "ottla"
    if not binary.exists():
        print(f"building {commit}", file=sys.stderr)
        binary.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=binary.parent) as source:
            install.run("git", "archive", "--output", f"{source}/source.tar", commit, cwd=install.HOME.parent)
            install.run("tar", "-xf", "source.tar", cwd=source)
            install.run("cargo", "build", "--locked", "--release", "--bin", "ottla", "--target-dir", "target", cwd=source)
            shutil.move(f"{source}/target/release/ottla", binary)
    return binary


def roll(cluster: Cluster, running: list[workloads.Workload], binary: Path) -> None:
    def settle() -> None:
        health.wait_for(lambda: health.out_of_sync(cluster), 90)
        health.wait_for_voters(cluster, 60)
        for workload in running:
            workload.advance()

    settle()
    for node in cluster.nodes:
        node.stop()
        assert node.process.returncode == 0, f"exit status of node {node.id}"
        node.binary = binary
        node.start()
        settle()
        print(f"node {node.id} runs {os.readlink(f'/proc/{node.pid}/exe')}; the active controller is {cluster.leader()}", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit", nargs="?", help="the older commit; not built if OTTLA_OLD_BIN is set")
    parser.add_argument("--rollback", action="store_true", help="return to the older commit by a second rolling restart, then verify")
    options = parser.parse_args()
    commit, prebuilt = options.commit, os.environ.get("OTTLA_OLD_BIN")
    if not commit and not prebuilt:
        parser.error("name the older commit (make upgrade-test FROM=COMMIT), or its binary in OTTLA_OLD_BIN")
    try:
        commit = resolve(commit) if commit else ""
        old, new = Path(prebuilt or build(commit)).resolve(), Path(install.ottla()).resolve()
    except install.InstallError as error:
        parser.exit(2, f"error: {error}\n")
    LOGS.mkdir(parents=True, exist_ok=True)
    with ExitStack() as cleanup:
        cluster = Cluster(["ottla"] * 3, [], SETTINGS)
        cleanup.callback(cluster.remove)
        cleanup.callback(cluster.keep_logs, LOGS, "node")
        for node in cluster.nodes:
            node.binary = old
        secure_address = workloads.add_scram_listeners(cluster)
        upgrade_checks.add_admin_listeners(cluster)
        address = cluster.start().address
        running: dict[str, workloads.Workload] = {
            "consoles": upgrade_checks.Consoles(cluster, is_6812379=commit.startswith("68123797")),
            "users-and-acls": workloads.Users(address, secure_address),
            "open-transaction": workloads.OpenTransaction(address),
            "records-of-classic-and-consumer-groups": workloads.ConsumerGroups(address, cleanup),
            "exactly-once-copy": workloads.ExactlyOnce(address, LOGS, cleanup),
            "share-group": workloads.ShareGroup(address, cleanup),
            "streams-group": workloads.StreamsGroup(cluster, cleanup),
            "compacted-topics": upgrade_checks.CompactedReplicas(cluster),
        }
        if not passes("rolling-restart", lambda: roll(cluster, list(running.values()), new)):
            return 1
        if options.rollback and not passes("rollback", lambda: roll(cluster, list(running.values()), old)):
            return 1
        verdicts = [passes("group-types", lambda: workloads.check_group_types(address))]
        verdicts += [passes(name, workload.verify) for name, workload in running.items()]
        verdicts.append(passes("replicas-are-identical", lambda: health.stop_and_compare(cluster)))
        verdicts.append(passes("no-false-alarms", lambda: health.expect_no_damage(cluster)))
    return 0 if all(verdicts) else 1
