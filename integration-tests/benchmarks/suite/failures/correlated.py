"""Schedules in which several nodes fail together. The first line of each docstring is the row's title."""

import time
from contextlib import ExitStack

from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic

from harness.broker import START_SECONDS
from harness.cluster import Node
from harness.faults import faults
from harness.workloads import accounted
from benchmarks.suite.failures import concurrently, remedies, verify
from benchmarks.suite.failures.disks import SlowFsync, Volume
from benchmarks.suite.failures.proxy import add_proxies
from benchmarks.suite.failures.trial import Trial, log


def kill_all(trial: Trial) -> None:
    """`kill -9` and restart of all nodes"""
    cluster = trial.create()
    trial.start()
    trial.kill(*cluster.nodes)
    trial.launch(*cluster.nodes)
    trial.remedies = [remedies.unclean_election(trial)]


def kill_isr(trial: Trial) -> None:
    """`kill -9` and restart of two replicas while the third is down"""
    absent, *others = trial.create(dedicated_controllers=1).brokers
    trial.start()
    trial.shut_down(absent)
    trial.expect(trial.is_in_sync, f"broker {absent.id} has left the ISR")
    trial.expect_writes()
    trial.kill(*others)
    trial.launch(*others)
    trial.remedies = [remedies.unclean_election(trial)]


def freeze_all(trial: Trial) -> None:
    """All nodes freeze for 15 s"""
    cluster = trial.create()
    trial.start()
    with ExitStack() as frozen:
        for node in cluster.nodes:
            frozen.enter_context(faults.pause(node))
        verify(trial.writable_during(15) == 0, "all nodes are frozen")
    trial.hold(5)


def network_outage(trial: Trial) -> None:
    """The whole network fails for 15 s"""
    ids = [node.id for node in trial.create(bridged=True).nodes]
    trial.start()
    concurrently(trial.network.cut, ids)
    verify(trial.writable_during(15) == 0, "no node is reachable")
    concurrently(trial.network.heal, ids)
    trial.hold(5)


def restart_proxies(trial: Trial) -> None:
    """The proxies in front of all nodes restart for 1 s"""
    proxies = [proxy for node in trial.create(dedicated_controllers=1).nodes for proxy in add_proxies(node)]
    trial.start()
    for proxy in proxies:
        verify(proxy.stop() > 0, "each proxy had connections")
    verify(trial.writable_during(1) == 0, "no record bypasses the proxies")
    for proxy in proxies:
        proxy.start()
    trial.hold(10)


def stall_fsync(trial: Trial) -> None:
    """fsync stalls on all brokers for 50 s"""
    disks = [SlowFsync(node) for node in trial.create(dedicated_controllers=1).brokers]
    trial.start()
    for disk in disks:
        disk.set_delay(3_600_000)
    trial.expect(lambda: all(disk.delayed_calls() for disk in disks), "an fsync hangs on every broker")
    trial.hold(50)
    for disk in disks:
        disk.set_delay(0)


def slow_fsync(trial: Trial) -> None:
    """fsync takes 250 ms on all nodes, and the active controller dies"""
    disks = {node: SlowFsync(node) for node in trial.create().nodes}
    trial.start()
    active = trial.active_controller()
    for disk in disks.values():
        disk.set_delay(250)
    trial.kill(active)
    trial.expect(lambda: all(disks[node].delayed_calls() for node in trial.enabled), "fsync is slow on the survivors")


def all_disks_full(trial: Trial) -> None:
    """All disks fill"""
    cluster = trial.create()
    trial.cleanup.enter_context(faults.small_disks(cluster))
    trial.start()
    trial.create_topic(NewTopic("expendable", 1, 3))
    producer = Producer({"bootstrap.servers": cluster.address, "log_level": 0})
    for _ in range(200):
        producer.produce("expendable", bytes(500_000), on_delivery=lambda error, _: verify(error is None, "the topic accepts records"))
    verify(producer.flush(60) == 0, "the topic holds 100 MB")
    full_disks = trial.cleanup.enter_context(ExitStack())
    concurrently(full_disks.enter_context, map(faults.full_disk, cluster.nodes))
    trial.expect(lambda: trial.writable_during(1) == 0, "no broker can append")
    trial.remedies = [remedies.delete_topic(trial, "expendable"), remedies.add_disk_space(full_disks)]


def power_loss(trial: Trial) -> None:
    """All nodes lose power, 3 s after their last writeback"""
    trial.launch(*_lose_power(trial, {}))


def power_loss_one_dead(trial: Trial) -> None:
    """All nodes lose power and one stays dead (`flush.messages=1`)"""
    trial.launch(*_lose_power(trial, {"flush.messages": "1"})[1:])


def restore_snapshots(trial: Trial) -> None:
    """Volume snapshots taken a few seconds apart are restored

    Only the last snapshot has a new topic and the ids of some short-lived producers, and its node starts last. The steady
    producer restarts with the cluster, and new short-lived ones follow the recovery.
    """
    nodes = trial.create().nodes
    volumes = [Volume(node, trial.cleanup) for node in nodes]
    trial.start()
    trial.create_topic(NewTopic("jobs", 1, 3))
    trial.hold(1)
    concurrently(Volume.take_snapshot, volumes[:2])
    trial.create_topic(NewTopic("newer", 1, 3))
    before = _run_jobs(trial, "before")
    trial.hold(2)
    last_snapshot_ns = time.monotonic_ns()
    volumes[2].take_snapshot()
    trial.kill(*nodes)
    trial.workload.stop()
    trial.workload.rolled_back_ns = range(last_snapshot_ns, time.monotonic_ns())
    concurrently(Volume.restore_snapshot, volumes)
    verify([(node.data / "newer-0").exists() for node in nodes] == [False, False, True], "the snapshots differ")
    trial.launch(*nodes[:2])
    trial.workload.start()
    for node in nodes[:2]:
        node.wait_ready(START_SECONDS)
    trial.launch(nodes[2])
    trial.remedies = [*remedies.recover_metadata(trial), remedies.unclean_election(trial)]

    def count_lost_jobs() -> int:
        keys = before | _run_jobs(trial, "after")
        lost = keys - {key for _, key, *_ in accounted.read_all(trial.bootstrap(), "jobs", 1)[0]}
        log(f"lost records of short-lived producers: {sorted(lost)}")
        return len(lost)

    trial.count_other_losses = count_lost_jobs


def _run_jobs(trial: Trial, name: str) -> set[bytes]:
    """Twelve idempotent producers write one record each. Returns the keys, which are all acknowledged."""
    keys = {f"{name}-{number}".encode() for number in range(12)}
    errors: list[object] = []
    producers = [Producer({"bootstrap.servers": trial.bootstrap(), "enable.idempotence": True, "log_level": 0}) for _ in keys]
    for producer, key in zip(producers, keys, strict=True):
        producer.produce("jobs", b"0:0:", key, on_delivery=lambda error, _: errors.append(error))
    verify(not any(producer.flush(60) for producer in producers) and not any(errors), "the short-lived producers succeed")
    return keys


def quorum_loss(trial: Trial) -> None:
    """Two of three controllers are lost, and the survivor lags

    The survivor misses a broker's restart, and with it new broker, leader and partition epochs.
    """
    cluster = trial.create(dedicated_controllers=3)
    trial.start()
    survivor, broker = trial.standby_controller(), cluster.brokers[0]
    trial.shut_down(survivor)
    trial.shut_down(broker)
    trial.expect(trial.is_in_sync, f"broker {broker.id} has left the ISR")
    trial.launch(broker)
    trial.expect(trial.is_in_sync, f"broker {broker.id} has rejoined the ISR")
    trial.hold(2)
    trial.kill(*(node for node in cluster.controllers if node is not survivor))
    trial.launch(survivor)
    trial.remedies = remedies.recover_metadata(trial)


def _lose_power(trial: Trial, topic_settings: dict[str, str]) -> list[Node]:
    nodes: list[Node] = trial.create().nodes
    volumes = [Volume(node, trial.cleanup) for node in nodes]
    trial.start(topic_settings)
    concurrently(Volume.sync, volumes)
    trial.hold(3)
    trial.kill(*nodes)
    concurrently(Volume.lose_power, volumes)
    trial.remedies = [remedies.unclean_election(trial)]
    return nodes


SCHEDULES = [kill_all, kill_isr, freeze_all, network_outage, restart_proxies, stall_fsync, slow_fsync, all_disks_full, power_loss,
             power_loss_one_dead, restore_snapshots, quorum_loss]
