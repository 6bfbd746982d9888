"""Schedules in which one node fails at a time. The first line of each docstring is the row's title."""

import shutil

from harness.cluster import Node
from harness.faults import faults
from benchmarks.suite.failures import verify
from benchmarks.suite.failures.trial import Trial
from benchmarks.suite.failures.workload import PARTITIONS, TOPIC


def kill_leader(trial: Trial) -> None:
    """`kill -9` of a leader, restart after 15 s"""
    trial.create()
    trial.start()
    _kill_and_restart(trial, trial.standby_controller())


def kill_controller(trial: Trial) -> None:
    """`kill -9` of the active controller, restart after 15 s"""
    trial.create()
    trial.start()
    _kill_and_restart(trial, trial.active_controller())


def dead_broker(trial: Trial) -> None:
    """One of four brokers stays dead"""
    cluster = trial.create(brokers=4, dedicated_controllers=1)
    trial.start()
    trial.kill(cluster.brokers[0])


def freeze_leader(trial: Trial) -> None:
    """A leader freezes for 35 s"""
    trial.create()
    trial.start()
    with faults.pause(trial.standby_controller()):
        _hold_silent_fault(trial)


def isolate_controller(trial: Trial) -> None:
    """The active controller loses its network for 35 s"""
    trial.create(bridged=True)
    trial.start()
    node = trial.active_controller()
    trial.network.cut(node.id)
    _hold_silent_fault(trial)
    trial.network.heal(node.id)


def rolling_restart(trial: Trial) -> None:
    """Rolling restart"""
    cluster = trial.create()
    trial.start()
    for node in cluster.nodes:
        trial.shut_down(node)
        trial.expect(trial.is_in_sync, f"broker {node.id} has left the ISR")
        trial.launch(node)
        trial.expect(trial.is_in_sync, f"broker {node.id} has rejoined the ISR")


def stop_only_voter(trial: Trial) -> None:
    """The only voter, also a broker, shuts down for 15 s"""
    cluster = trial.create()
    voter, *others = cluster.nodes
    cluster.controllers, cluster.quorum = [voter], ["--standalone"]
    for node in others:
        node.roles = ["broker"]
    trial.start()
    verify(len(cluster.voters()) == 1, "the quorum has one voter")
    trial.shut_down(voter)
    trial.hold(15)
    trial.launch(voter)


def empty_disk(trial: Trial) -> None:
    """A broker is killed and restarts on an empty disk

    The start formats the disk, as a container's entry point does.
    """
    node = trial.create(dedicated_controllers=1).brokers[0]
    trial.start()
    trial.kill(node)
    verify((node.data / f"{TOPIC}-0").is_dir(), "the disk held a replica")
    shutil.rmtree(node.data)
    trial.launch(node)


def full_disk(trial: Trial) -> None:
    """One disk is full for 20 s"""
    trial.cleanup.enter_context(faults.small_disks(trial.create()))
    trial.start()
    node = trial.standby_controller()
    with faults.full_disk(node):
        trial.hold(18)
        verify(trial.writable_during(2) < PARTITIONS or not trial.is_in_sync(), f"broker {node.id} cannot append")


def _kill_and_restart(trial: Trial, node: Node) -> None:
    trial.kill(node)
    trial.hold(15)
    trial.launch(node)


def _hold_silent_fault(trial: Trial) -> None:
    """The fault outlasts the producer's `request.timeout.ms`."""
    verify(trial.writable_during(1) < PARTITIONS, "the node is silent")
    trial.hold(34)


SCHEDULES = [kill_leader, kill_controller, dead_broker, freeze_leader, isolate_controller, rolling_restart, stop_only_voter,
             empty_disk, full_disk]
