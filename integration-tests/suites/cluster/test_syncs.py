"""The fsyncs of real files, which the simulated disk cannot check. Each scenario reads their order from strace."""

import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from harness import install
from harness.broker import Broker
from harness.waiting import until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("strace"), pytest.mark.ottla_only("these system calls are Ottla's own")]

CALLS = "/^(fsync|fdatasync|syncfs|openat|p?write.*|rename.*|mkdir.*|unlink.*|rmdir)$"
# Ottla syncs a directory tree with syncfs, or file by file where that is unsupported.
TREE_SYNCS = {"syncfs": (), "fsync": ("-e", "inject=syncfs:error=ENOSYS")}
SEGMENT = "00000000000000000000.log"
TIERED = {
    "remote.log.storage.system.enable": "true",
    "remote.log.manager.task.interval.ms": "100",
    "rlmm.config.remote.log.metadata.topic.num.partitions": "1",
}
# Python statements that run a test fixture, and whether it must sync. `named` is a directory of the user.
FIXTURES = {
    "temporary": ("start()", False),
    "data-dir": ("start(f'--data-dir={named}')", True),
    "metadata-dir": ("start(f'--set=metadata.log.dir={named}')", True),
    "python": ("ottla.Broker().shutdown()", False),
    "python-cluster": ("ottla.Cluster(topics=['a:3']).shutdown()", False),
    "python-data-dir": ("ottla.Broker(data_dir=named).shutdown()", True),
}
FIXTURE_PRELUDE = """
import subprocess, sys, ottla
named = sys.argv[1]
def start(*flags):
    with subprocess.Popen([ottla.binary(), "start", "--for-tests", "--ready-json", *flags], stdout=subprocess.PIPE) as node:
        assert node.stdout.readline()
        node.terminate()
"""


class TracedNode(Broker):
    """A node whose latest process or storage command writes its system calls to one file."""

    def strace(self, *options: str) -> list[str]:
        return ["strace", "--seccomp-bpf", "-fyqq", "-s0", "-o", str(self.directory / "trace"), "-e", f"trace={CALLS}", *options]

    def command(self, config: Path) -> list[str]:
        # With --daemonize the node keeps the process id, and strace ends with it.
        return [*self.strace("--daemonize"), *super().command(config)]

    def storage(self, *arguments: object, options: tuple[str, ...] = ()) -> None:
        run(*self.strace(*options), os.environ["OTTLA_BIN"], "storage", *arguments)

    def topic(self, *arguments: object, stdin: str = "") -> None:
        run(os.environ["OTTLA_BIN"], "topic", *arguments, "-b", self.address, stdin=stdin)

    def calls(self) -> list[str]:
        return (self.directory / "trace").read_text().splitlines()

    def missing(self, *patterns: str) -> str | None:
        """The first pattern that matches no call after those that matched the patterns before it."""
        calls = iter(self.calls())
        return next((pattern for pattern in patterns if not any(re.search(pattern, line) for line in calls)), None)

    def expect_order(self, *patterns: str) -> None:
        assert self.missing(*patterns) is None, "missing system call"


@contextmanager
def running(settings: dict[str, str] | None = None) -> Iterator[TracedNode]:
    node = TracedNode(settings=settings)
    try:
        yield node.start()
    finally:
        node.remove()


def run(*command: object, stdin: str = "") -> None:
    done = subprocess.run(list(map(str, command)), input=stdin, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, f"{done.stderr}exit status"


def call(name: str, path: Path) -> str:
    """A pattern for a call on a path or its descriptor. `*` in the path matches within one component."""
    glob = re.escape(str(path)).replace(r"\*", "[^/]*")
    return rf'\b{name}\w*\(.*[<"]{glob}[>"]'


def synced(path: Path) -> str:
    return rf"{call('f(data)?sync', path)}|syncfs.* = 0$"


def test_a_replaced_file_is_synced_before_its_name() -> None:
    with running() as node:
        node.stop()
        state = node.data / "__cluster_metadata-0" / "quorum-state.tmp"
        node.expect_order(call("pwrite", state), call("fdatasync", state), call("rename", state), call("fsync", state.parent))


def test_a_log_directory_is_synced_without_a_free_descriptor() -> None:
    with running() as node:
        node.stop()
        backup = node.directory / "backup"
        arguments = ("backup", "--data-dir", node.data, "--to")
        node.storage(*arguments, backup, options=("-P", str(backup)))
        # Repeat the backup, and fail the last open of its directory, which is for the fsync after the manifest.
        opens = sum("openat(" in line for line in node.calls())
        again = node.directory / "again"
        node.storage(*arguments, again, options=("-P", str(again), "-e", f"inject=openat:error=EMFILE:when={opens}"))
        node.expect_order("EMFILE", call("fsync", again))


def test_quorum_recovery_syncs_the_new_voter_set() -> None:
    with running() as node:
        node.stop()
        node.storage("standalone", "--config", node.directory / "ottla.properties", "--execute")
        snapshot = max((node.data / "__cluster_metadata-0").glob("*.checkpoint"))
        part = snapshot.with_suffix(".checkpoint.part")
        node.expect_order(call("pwrite", part), synced(part), call("rename", snapshot), synced(snapshot.parent))


@pytest.mark.parametrize("method", list(TREE_SYNCS))
def test_backup_and_restore_sync_before_they_complete_with(method: str) -> None:
    with running() as node:
        node.topic("create", "orders", "-p", 1)
        node.topic("produce", "orders", stdin="one\n")
        node.stop()
        backup, restored = node.directory / "backup", node.directory / "restored"
        node.storage("backup", "--data-dir", node.data, "--to", backup, options=TREE_SYNCS[method])
        segment = next(backup.rglob(f"orders-0/{SEGMENT}"))
        for path in (segment, segment.parent):
            node.expect_order(call("openat", segment), synced(path), call("rename", backup / "*.json"))
        node.storage("restore", "--from", backup, "--data-dir", restored, options=TREE_SYNCS[method])
        # A placeholder for meta.properties keeps a node from starting on a partial restore.
        meta, segment = restored / "meta.properties", restored / "orders-0" / SEGMENT
        node.expect_order(call("write", meta), synced(meta), call("openat", segment), synced(segment), call("rename", meta))


def test_the_directory_store_syncs_its_root_uploads_and_deletions() -> None:
    with running(TIERED) as node:
        root = node.data / "remote-storage"
        node.topic("create", "cold", "-p", 1, "-c", "remote.storage.enable=true", "-c", "segment.bytes=1048576")
        for _ in range(2):
            node.topic("produce", "cold", stdin="x" * 600_000 + "\n")
        until("a segment is copied", lambda: list(root.glob("cold-*/0/*.rsm-manifest")))
        segment = next(root.glob("cold-*/0/*.log"))
        node.topic("delete", "cold", "--execute")
        until("the deletion is synced", lambda: not node.missing(call("unlink", segment), call("fsync", root)))
        node.stop()
        node.expect_order(call("mkdir", root), call("openat", root / ".."), call("fsync", node.data))
        staged, parents = segment.with_name(f"{segment.name}*"), [call("fsync", parent) for parent in segment.parents[:3]]
        node.expect_order(call("fsync", staged), call("rename", segment), *parents, call("unlink", segment))


@pytest.mark.parametrize("name", FIXTURES)
def test_a_fixture_syncs_only_the_users_directories(name: str) -> None:
    statement, must_sync = FIXTURES[name]
    with tempfile.TemporaryDirectory() as directory:
        trace = Path(directory, "trace")
        run("strace", "--seccomp-bpf", "-fyqq", "-o", trace, "-e", "trace=fsync,fdatasync,syncfs",
            "-E", f"PYTHONPATH={install.HOME.parent / 'crates/tools/cli/python'}",
            sys.executable, "-Bc", FIXTURE_PRELUDE + statement, Path(directory, "named"))
        calls = re.findall(r"\w*sync\w*\(.*", trace.read_text())
        assert bool(calls) == must_sync, f"{len(calls)} calls, such as {calls[:1]}; synced"
