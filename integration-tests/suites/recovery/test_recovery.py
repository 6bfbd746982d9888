"""`ottla storage recover` on real nodes: after quorum loss, and after a restore from different moments."""

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from harness.cluster import Cluster, Node

pytestmark = [pytest.mark.tier("system"), pytest.mark.ottla_only("Kafka has no such command")]


def ottla(*words: object, code: int = 0) -> str:
    command = [os.environ["OTTLA_BIN"], *map(str, words)]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == code, f"{done.stdout}{done.stderr}: exit code"
    return done.stderr if code else done.stdout


def recover(nodes: list[Node], *words: object, code: int = 0) -> str:
    configs = (f"--config={node.directory / 'ottla.properties'}" for node in nodes)
    return ottla("storage", "recover", *configs, *words, code=code)


def produce(cluster: Cluster, value: str) -> None:
    """Writes with acks=all, as a new idempotent producer."""
    ottla("topic", "produce", "orders", value, "-b", cluster.address)


def consume(cluster: Cluster) -> list[str]:
    return [line.split()[-1] for line in ottla("topic", "consume", "orders", "-b", cluster.address).splitlines()]


def wait_healthy(cluster: Cluster) -> None:
    ottla("cluster", "health", "--wait=1m", "-b", cluster.address)


@contextmanager
def running(controllers: int) -> Iterator[Cluster]:
    cluster = Cluster(["ottla"] * 3, ["ottla"] * controllers, {"min.insync.replicas": "2"})
    try:
        wait_healthy(cluster.start())
        ottla("topic", "create", "orders", "-p", 1, "-r", 3, "-b", cluster.address)
        yield cluster
    finally:
        cluster.remove()


def test_a_lagging_survivor_reuses_no_epoch_or_producer_id() -> None:
    with running(controllers=3) as cluster:
        survivor, reports = cluster.controllers[0], cluster.directory / "reports"
        lost = ",".join(str(node.id) for node in cluster.controllers[1:])
        survivor.stop()
        for broker in cluster.brokers:
            broker.stop()
            broker.start()
        produce(cluster, "before")
        assert "in use" in recover(cluster.brokers, code=1)
        for node in cluster.nodes:
            node.kill()
        cluster.nodes = [survivor, *cluster.brokers]
        for node in cluster.nodes:
            recover([node], "--collect", reports)
        assert f"--without {lost}" in recover([survivor], "--from", reports, "--execute", code=1)
        [plan] = {recover([node], "--from", reports, "--without", lost, "--execute", "-o", "json") for node in cluster.nodes}
        assert json.loads(plan)["source"] in [broker.id for broker in cluster.brokers]
        wait_healthy(cluster.start())
        produce(cluster, "after")
        assert consume(cluster) == ["before", "after"]
        survivor.kill()
        assert "stale" in recover([survivor], "--from", reports, "--execute", code=1)


def test_snapshots_from_different_moments_serve_the_newest_records() -> None:
    with running(controllers=0) as cluster:
        for node in cluster.nodes:
            wait_healthy(cluster)
            produce(cluster, f"before-{node.id}")
            node.pause()
            os.waitpid(node.process.pid, os.WUNTRACED)
            subprocess.run(["cp", "-a", node.data, node.directory / "snapshot"], check=True)
            node.resume()
        for node in cluster.nodes:
            node.kill()
            shutil.rmtree(node.data)
            (node.directory / "snapshot").rename(node.data)
        assert "Nothing was changed" in recover(cluster.nodes)
        recover(cluster.nodes, "--execute")
        wait_healthy(cluster.start())
        produce(cluster, "after")
        assert consume(cluster) == ["before-1", "before-2", "before-3", "after"]
