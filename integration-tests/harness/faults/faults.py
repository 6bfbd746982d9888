"""Faults of a cluster on a routed network. Each is a context manager: the fault lasts as long as its block."""

import ctypes
import errno
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from harness import install
from harness.cluster import Cluster, Node
from harness.faults.network import Route, run

# From <sched.h>.
CLONE_NEWNS = 0x20000
# Part of the reason that the controller logs when it fences a broker before its session expires.
FAST_FAILOVER = {"ottla.fast.failover.enable": "true"}
FENCED_EARLY = "cannot reach it (ottla.fast.failover.enable)"


@contextmanager
def small_disks(cluster: Cluster, megabytes: int = 512) -> Iterator[None]:
    """Gives each node a file system that `full_disk` can fill. Call it before any thread starts."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS) != 0:
        raise OSError(ctypes.get_errno(), "a mount namespace needs root")
    run("mount", "--make-rprivate", "/")
    with ExitStack() as mounts:
        for node in cluster.nodes:
            node.data.mkdir()
            run("mount", "-t", "tmpfs", "-o", f"size={megabytes}m", "tmpfs", node.data)
            mounts.callback(run, "umount", "--lazy", node.data)
        yield


def slow_disk(node: Node, sync_ms: float, write_ms: float) -> None:
    """Delays the node's syncs and file writes from its next start on. Other system calls run at full speed."""
    install.need("strace")
    delays = {"fsync,fdatasync,syncfs": sync_ms, "pwrite64,pwritev,pwritev2": write_ms}
    if not (delays := {calls: millis for calls, millis in delays.items() if millis}):
        return
    # With --daemonize the node keeps the process id, and strace ends with it.
    node.inside += ["strace", "--daemonize", "--seccomp-bpf", "-fqq", "-o", "/dev/null", "-e", f"trace={','.join(delays)}"]
    for calls, millis in delays.items():
        node.inside += ["-e", f"inject={calls}:delay_enter={round(1000 * millis)}"]


@contextmanager
def kill(node: Node) -> Iterator[None]:
    node.kill()
    yield
    node.launch()


@contextmanager
def terminate(node: Node) -> Iterator[None]:
    node.stop()
    yield
    node.launch()


@contextmanager
def pause(node: Node) -> Iterator[None]:
    node.pause()
    yield
    node.resume()


@contextmanager
def wipe(node: Node) -> Iterator[None]:
    with kill(node):
        for path in node.data.iterdir():
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        yield


@contextmanager
def full_disk(node: Node) -> Iterator[None]:
    assert node.data.is_mount(), f"{node.data} is not one of small_disks"
    filler = node.data / "filler"
    try:
        with open(filler, "wb", buffering=0) as file:
            while True:
                file.write(bytes(1 << 20))
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
    try:
        yield
    finally:
        filler.unlink()


@contextmanager
def isolate(node: Node) -> Iterator[None]:
    """Neither nodes nor clients reach the node."""
    with partition(node):
        node.cluster.network.cut(node.id)
        yield
        node.cluster.network.heal(node.id)


@contextmanager
def partition(node: Node) -> Iterator[None]:
    """Only clients reach the node."""
    with no_outbound(node), no_inbound(node):
        yield


@contextmanager
def no_outbound(node: Node) -> Iterator[None]:
    """The node's requests are lost; it still responds to those of other nodes."""
    routes = [Route(node.host, other.host, port) for other in node.cluster.nodes for port in (other.port, other.controller_port)]
    with node.cluster.network.dropping(routes):
        yield


@contextmanager
def no_inbound(node: Node) -> Iterator[None]:
    """Requests of other nodes to the node are lost; its own get responses."""
    routes = [Route(other.host, node.host, port) for other in node.cluster.nodes for port in (node.port, node.controller_port)]
    with node.cluster.network.dropping(routes):
        yield


@contextmanager
def deaf_to_controllers(node: Node) -> Iterator[None]:
    """Every packet from a controller to the node is lost, including responses to requests that arrived."""
    with node.cluster.network.dropping([Route(other.host, node.host) for other in node.cluster.controllers]):
        yield
