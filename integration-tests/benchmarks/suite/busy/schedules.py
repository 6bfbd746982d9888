"""The operations. Broker 3, which catches up in most of them, is the distant one of the uneven links."""

from benchmarks.suite.busy.cluster import BusyCluster, expect
from benchmarks.suite.failures import verify

MOVE_FSYNC_MS = 100
MOVE_BYTES_PER_SECOND = 2_000_000


def from_one_replica(cluster: BusyCluster) -> None:
    with cluster.load("from-one", [[1]], leaders_change=False):
        cluster.measure("Reassignment from one replica", lambda: cluster.reassign([1, 3]), lambda: cluster.is_in_sync([[1, 3]]))


def to_one_replica(cluster: BusyCluster) -> None:
    with cluster.load("to-one", [[1, 2]], leaders_change=True):
        cluster.measure("Reassignment to one replica", lambda: cluster.reassign([3]), lambda: cluster.is_in_sync([[3]]))


def directory_move(cluster: BusyCluster) -> None:
    with cluster.load("move", [[1, 2]], leaders_change=False, bytes_per_second=MOVE_BYTES_PER_SECOND):
        target, source = sorted((directory / "move-0" for directory in cluster.log_dirs), key=lambda log: log.exists())
        cluster.fsync.set_delay(MOVE_FSYNC_MS)
        cluster.measure("Directory move", lambda: cluster.reassign([1, 2], [str(target.parent), "any"]),
                        lambda: target.exists() and not source.exists())
        cluster.fsync.set_delay(0)
        verify(cluster.fsync.delayed_calls(), "an fsync was delayed")


def restart(cluster: BusyCluster) -> None:
    assignment, node = [[1, 3], [3, 1, 2]], cluster.brokers[3]
    process = node.process
    assert process

    def has_left() -> bool:
        return not node.running() and [set(partition.isrs) for partition in cluster.partitions()] == [{1}, {1, 2}]

    with cluster.load("restart", [[1, 3, 2], [3, 1, 2]], leaders_change=True):
        # The partitions of a new topic must have equally many replicas.
        cluster.reassign(assignment[0])
        expect(lambda: cluster.is_in_sync(assignment), "the first partition has two replicas")
        cluster.measure("Controlled shutdown", process.terminate, has_left)
        # A JVM exits with 128 + SIGTERM.
        verify(process.returncode in (0, 143), "broker 3 shut down gracefully")
        cluster.measure("Restart", node.launch, lambda: cluster.is_in_sync(assignment))


def drain(cluster: BusyCluster) -> None:
    with cluster.load("drain", [[2, 1], [1, 2]], leaders_change=True):
        cluster.measure("Drain", lambda: cluster.spawn("cluster", "drain", "2", "--execute", "--brokers", cluster.address),
                        lambda: cluster.have_commands_ended() and cluster.is_in_sync([[3, 1], [1, 3]]))


# The drain is last because it leaves its broker cordoned.
SCHEDULES = {one.__name__.replace("_", "-"): one for one in (from_one_replica, to_one_replica, directory_move, restart, drain)}
