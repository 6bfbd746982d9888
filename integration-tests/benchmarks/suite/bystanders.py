"""The section that measures how long unrelated requests wait while one client makes a node do expensive work."""

import itertools
import multiprocessing
import socket
import time
import uuid
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import cache, partial
from multiprocessing.connection import Connection

from harness.broker import request

from benchmarks.suite import BenchmarkError, brokers, kbench, machine, members, probe, schedule
from benchmarks.suite.brokers import Deployment
from benchmarks.suite.results import CPU, LATENCY, RESOURCES, Sample, Section
from benchmarks.suite.schedule import Plan, Workload

# Enough connections for one on each network thread.
CONNECTIONS, INTERVAL_SECONDS = 12, 0.005
SECONDS = 3
TENANTS = 100
# Members need no heartbeats between the rounds, and the streams group is built without assignments.
SETTINGS = {"group.streams.initial.rebalance.delay.ms": "0", "group.streams.num.standby.replicas": "1",
            **{f"group.{kind}.{bound}session.timeout.ms": "900000" for kind in ("streams", "consumer") for bound in ("", "max.")},
            **{f"group.streams.{bound}assignment.interval.ms": "900000" for bound in ("", "max.")},
            "share.coordinator.state.topic.replication.factor": "1", "share.coordinator.state.topic.min.isr": "1"}


def send_metadata_requests(address: str, pipe: Connection) -> None:
    """Follows a fixed schedule until the pipe is readable, then sends the waits since each request was due."""
    host, port = address.rsplit(":", 1)
    connections = itertools.cycle([socket.create_connection((host, int(port))) for _ in range(CONNECTIONS)])
    waits, due = [], time.monotonic()
    pipe.send(None)
    while not pipe.poll() or due < time.monotonic() - INTERVAL_SECONDS:
        time.sleep(max(0, due - time.monotonic()))
        request(next(connections), probe.METADATA, 4, probe.array([]) + b"\0")
        waits.append(time.monotonic() - due)
        due += INTERVAL_SECONDS
    pipe.send(sorted(waits))


@contextmanager
def observed(side: Deployment, workload: object, clients: Sequence[int] = ()) -> Iterator[list[Sample]]:
    """Runs a bystander in its own process during the `with` block and for at least SECONDS. The list has the samples afterwards."""
    samples: list[Sample] = []
    pipe, theirs = multiprocessing.Pipe()
    process = multiprocessing.get_context("fork").Process(target=send_metadata_requests, args=(side.address, theirs))
    process.start()
    theirs.close()
    try:
        pipe.recv()
        assert process.pid
        with machine.Meter(side.pids, [process.pid, *clients]) as meter:
            end = time.monotonic() + SECONDS
            yield samples
            time.sleep(max(0, end - time.monotonic()))
        pipe.send(None)
        if not pipe.poll(probe.TIMEOUT_SECONDS):
            raise BenchmarkError(f"the bystander's requests were still unanswered {probe.TIMEOUT_SECONDS} s after the workload")
        waits = pipe.recv()
    finally:
        process.kill()
        process.join()
    samples += [Sample(str(workload), "bystander p99 ms", LATENCY, 1000 * waits[len(waits) * 99 // 100], meter.noise),
                Sample(str(workload), "CPU s", CPU, meter.cpu, meter.noise)]


class Recompression:
    def __str__(self) -> str:
        return "The broker compresses 4 MiB with zstd at level 19"

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        topic = side.shared_topic(1, config={"compression.type": "zstd", "compression.zstd.level": 19})
        records = int(plan.mib(4) * 1024)
        with kbench.start("produce", side.address, topic, "-n", records) as client, observed(side, self, [client.pid]) as samples:
            client.finish()
        return samples


@cache
def streams_group(address: str, size: int) -> members.StreamsMember:
    """Builds a group with four tasks per member, and returns one member."""
    probe.create_topics(address, {"input": size // 10, "changelog": size // 10}, 1)
    topology = members.stateful_topology(40, "input", "changelog")
    for _ in range(size):
        (member := members.StreamsMember(address, "large", topology)).heartbeat()
    probe.set_config(address, probe.GROUP_RESOURCE, member.group, "streams.assignment.interval.ms", 1000)
    return member


class StreamsRebalance:
    JOINS = 8

    def __str__(self) -> str:
        return "Eight members join a streams group of 2,000"

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        old = streams_group(side.address, 100 if plan.smoke else 2000)
        new = [members.StreamsMember(side.address, old.group, old.topology) for _ in range(self.JOINS)]
        self.follow(old, 1.5)
        epoch = old.epoch
        with observed(side, self) as samples, ThreadPoolExecutor(self.JOINS) as pool:
            list(pool.map(members.Member.heartbeat, new))
            self.follow(old, SECONDS)
            probe.wait_for("an assignment for all new members", lambda: self.follow(old, 0.25) >= epoch + self.JOINS)
        for member in new:
            member.leave()
        return samples

    @staticmethod
    def follow(member: members.Member, seconds: float) -> int:
        """Sends heartbeats, and returns the member's epoch."""
        for _ in range(int(4 * seconds)):
            time.sleep(0.25)
            member.heartbeat()
        return member.epoch


@cache
def tenant_topics(address: str, smoke: bool) -> list[str]:
    names = [f"tenant-{number % TENANTS}-events-{number}" for number in range(TENANTS if smoke else 1000)]
    probe.create_topics(address, dict.fromkeys(names, 1), 1)
    return names


class ShareSubscription:
    def __str__(self) -> str:
        return "A share group subscribes to 1,000 topics"

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        def written() -> int:
            return sum(file.stat().st_size for file in side.nodes[0].data.glob("__consumer_offsets-*/*.log"))

        member, before = members.ShareMember(side.address, uuid.uuid4().hex, tenant_topics(side.address, plan.smoke)), written()
        with observed(side, self) as samples:
            member.await_topics(len(member.topics))
        samples.append(Sample(str(self), "kB of group records", RESOURCES, (written() - before) / 1000, 0))
        member.leave()
        return samples


@cache
def regex_groups(address: str, smoke: bool) -> list[members.RegexMember]:
    topics = tenant_topics(address, smoke)
    found = [members.RegexMember(address, f"tenant-{number}", f"tenant-{number}-.*") for number in range(TENANTS)]
    for member in found:
        member.heartbeat()
    for member in found:
        member.await_topics(len(topics) // TENANTS)
    return found


class RegexGroups:
    def __str__(self) -> str:
        return f"Metadata changes beside {TENANTS} regex groups"

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        groups, topic = regex_groups(side.address, plan.smoke), side.shared_topic(1)
        with observed(side, self) as samples:
            for number in range(SECONDS):
                probe.set_config(side.address, probe.TOPIC_RESOURCE, topic, "retention.ms", 10**9 + number)
                time.sleep(1)
                for member in groups:
                    member.heartbeat()
        return samples


WORKLOADS: list[Workload] = [Recompression(), StreamsRebalance(), ShareSubscription(), RegexGroups()]


def bystanders(section: Section, plan: Plan) -> None:
    with brokers.running(plan.kinds, 1, "bystanders", SETTINGS) as sides:
        for side in sides.values():
            probe.wait_for("the group coordinator", partial(probe.has_coordinator, side.address, "any"))
        if kafka := sides.get("kafka"):
            # At its own rate, the bystander would need minutes to trigger the JIT compiler.
            with socket.create_connection((kafka.nodes[0].host, kafka.nodes[0].port)) as connection:
                for _ in range(1 if plan.smoke else 30_000):
                    request(connection, probe.METADATA, 4, probe.array([]) + b"\0")
        schedule.warm_up(section, sides, WORKLOADS, plan, passes=2, seconds=0)
        schedule.measure(section, sides, WORKLOADS, plan)
