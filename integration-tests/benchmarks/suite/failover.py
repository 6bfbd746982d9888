"""The workload that kills a partition's leader."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from benchmarks.suite import BenchmarkError, kbench, machine, probe
from benchmarks.suite.brokers import Deployment
from benchmarks.suite.results import RESOURCES, Sample
from benchmarks.suite.schedule import Plan

RATE, IDLE_PRODUCERS = 1000, 20
CONNECTED_TO_ALL = {**kbench.IDEMPOTENT, "enable.sparse.connections": "false"}


def start_idle_producers(stack: ExitStack, address: str, topic: str) -> list[kbench.Client]:
    """Each sends one record on its signal. They start evenly over a second, which spreads their timers."""
    def start(index: int) -> kbench.Client:
        time.sleep(index / IDLE_PRODUCERS)
        return stack.enter_context(kbench.start("produce", address, topic, "-n", 1))

    with ThreadPoolExecutor(IDLE_PRODUCERS) as pool:
        return list(pool.map(start, range(IDLE_PRODUCERS)))


class Failover:
    """Kills a partition leader that is not the active controller, and checks that no acknowledged record is missing.

    When its leader disconnects, librdkafka requests metadata at once if it has another connection or a request in flight. Otherwise
    it waits for a timer that fires once a second. A single producer of one partition gets into either case by chance, so the workload
    measures both: a busy producer that is connected to all brokers, and the slowest of many that are idle until just after the kill.
    """

    def __str__(self) -> str:
        return "Failover after SIGKILL of the leader"

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        victim, *survivors = side.controller_last()
        with side.topic(1, [node.id for node in (victim, *survivors)]) as topic, ExitStack() as stack:
            def partition() -> probe.Partition:
                return probe.metadata(survivors[0].address, [topic])[1][0]

            if partition().leader != victim.id:
                raise BenchmarkError(f"failed to place the partition leader on node {victim.id}")
            busy = stack.enter_context(kbench.start("steady", side.address, topic, "-r", RATE, producer=CONNECTED_TO_ALL))
            idle = start_idle_producers(stack, side.address, topic)
            try:
                with machine.Meter([node.pid for node in survivors], [client.pid for client in (busy, *idle)]) as meter:
                    busy.signal()
                    time.sleep(1)
                    killed = time.monotonic()
                    victim.kill()
                    for client in idle:
                        client.signal()
                    probe.wait_for("a new leader", lambda: partition().leader not in (-1, victim.id))
                    election_ms = 1000 * (time.monotonic() - killed)
                    results = [client.result() for client in idle]
                    slowest_ms = 1000 * (time.monotonic() - killed)
                    steady = busy.finish()
                # Each producer also sent one record when it connected.
                records = sum(int(result["records"]) + 1 for result in (steady, *results))
                with kbench.start("consume", survivors[0].address, topic, "-n", records) as client:
                    client.finish()
            finally:
                if not victim.running():
                    victim.start()
            probe.wait_for("the restarted node to rejoin the ISR", lambda: len(partition().isr) == len(side.nodes))
        return [Sample(str(self), "ms until a new leader", RESOURCES, election_ms, meter.noise),
                Sample("Failover, producer connected to all brokers", "longest gap ms", RESOURCES, steady["max_gap_ms"], meter.noise),
                Sample(f"Failover, slowest of {IDLE_PRODUCERS} idle producers", "longest gap ms", RESOURCES, slowest_ms, meter.noise)]
