"""Ten failures of a cluster with four brokers and three dedicated controllers. For each, `ottla cluster health`,
`ottla doctor`, the consoles of a broker and of a controller, and the alert rules in Prometheus name the same causes.
"""

import json
import os
import subprocess
import urllib.error
import urllib.request
from contextlib import contextmanager
from functools import partial

import pytest

from harness import install
from harness.broker import free_ports
from harness.cluster import Cluster
from harness.faults import faults, namespaces
from harness.nodes.health import wait_for
from harness.waiting import eventually, until

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.needs("prometheus"),
    pytest.mark.ottla_only("the health model is Ottla's"),
]

ALERTS = install.HOME.parent / "docs" / "monitoring" / "alerts.yaml"
SECONDS = 60
SETTINGS = {
    "broker.heartbeat.interval.ms": 500,
    "broker.session.timeout.ms": 4000,
    # Lets a full disk block the metadata log.
    "ottla.log.dir.reserved.bytes": 0,
    "min.insync.replicas": 2,
    "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
}


class MonitoredCluster(Cluster):
    def __init__(self):
        super().__init__(["ottla"] * 4, ["ottla"] * 3, SETTINGS)
        # The last broker never fails, and the first is the first bootstrap server.
        self.first, self.second, self.third, self.witness = self.brokers
        self.prometheus_port, *self.admin_ports = free_ports(len(self.nodes) + 1)


def get(port, path):
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=30) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


def get_json(port, path):
    status, body = get(port, path)
    assert status == 200, f"{path}: {body}"
    return json.loads(body)


def ottla(cluster, *words, servers=None, text=""):
    return subprocess.run(
        [install.ottla(), *map(str, words), "-b", servers or cluster.address], input=text, capture_output=True, text=True, timeout=120
    )


def ok(cluster, *words, text=""):
    done = ottla(cluster, *words, servers=cluster.witness.address, text=text)
    assert done.returncode == 0, f"{words}: {done.stderr}"


def create(cluster, topic, *replicas):
    assignment = ",".join(":".join(str(node.id) for node in nodes) for nodes in replicas)
    subprocess.run(
        [
            install.ottla(),
            "kafka-topics",
            "--bootstrap-server",
            cluster.witness.address,
            "--create",
            "--topic",
            topic,
            "--replica-assignment",
            assignment,
        ],
        check=True,
        capture_output=True,
    )


def overview(node):
    return get_json(node.admin_port, "/api/v1/overview")


def by_alerts(cluster):
    alerts = get_json(cluster.prometheus_port, "/api/v1/alerts")["data"]["alerts"]
    # Pending alerts count: the rules wait for minutes before they fire.
    return {alert["labels"]["cause"] for alert in alerts if "cause" in alert["labels"]}


def by_health(cluster):
    done = ottla(cluster, "cluster", "health", "-o", "json")
    if not done.stdout:
        return {done.stderr}
    found = json.loads(done.stdout)
    is_healthy = all(one["severity"] == "warning" for one in found["findings"])
    assert (done.returncode, found["healthy"]) == (int(not is_healthy), is_healthy), "exit code and verdict"
    return {one["cause"] for one in found["findings"]}


def by_doctor(cluster):
    rows = json.loads(ottla(cluster, "doctor", "--admin=", "-o", "json", servers=cluster.witness.address).stdout)
    return {row["cause"] for row in rows if row["cause"]}


def all_name(cluster, *causes, controller=None, self_reported=()):
    """Waits until every observer names exactly these causes. The failed node's own metrics may add `self_reported`."""
    controller = controller or next(node for node in cluster.controllers if node.running())
    # Prometheus also fails to scrape a node that is dead or frozen.
    scraped = {"node-unresponsive", *self_reported} if causes else set()
    observers = {
        "the alerts": lambda: by_alerts(cluster) - scraped,
        "a broker's console": lambda: {mark["cause"] for mark in overview(cluster.witness)["marks"]},
        "a controller's console": lambda: {mark["cause"] for mark in overview(controller)["marks"]},
        "cluster health": partial(by_health, cluster),
        "doctor": partial(by_doctor, cluster),
    }
    for name, observe in observers.items():
        def differences(name=name, observe=observe):
            found = observe()
            return [] if found == set(causes) else [f"{name}: {sorted(found)}, expected {sorted(causes)}"]

        wait_for(differences, SECONDS)


@contextmanager
def killed(*nodes):
    for node in nodes:
        node.kill()
    try:
        yield
    finally:
        for node in nodes:
            node.launch()


@contextmanager
def frozen(node):
    node.pause()
    try:
        yield
    finally:
        node.resume()


@contextmanager
def topic_on(cluster, name, *replicas):
    create(cluster, name, *replicas)
    try:
        yield
    finally:
        ok(cluster, "topic", "delete", name)


def controllers(cluster):
    """The active controller, and then the others."""
    leader = until("an active controller", cluster.leader)
    return sorted(cluster.controllers, key=lambda node: node.id != leader)


@pytest.fixture(scope="module")
def cluster(cleanup):
    try:
        namespaces.enter_mounts()
    except OSError as error:
        pytest.skip(f"the small disks need a mount namespace: {error}")
    cluster = MonitoredCluster()
    cleanup.callback(cluster.remove)
    for node, port in zip(cluster.nodes, cluster.admin_ports):
        node.admin_port = port
        node.settings["ottla.admin.listener"] = f"127.0.0.1:{port}"
        node.data.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", node.data], check=True)
        cleanup.callback(subprocess.run, ["umount", "--lazy", node.data])
    cluster.third.settings["log.dirs"] = f"{cluster.third.data}/a,{cluster.third.data}/b"
    cleanup.enter_context(prometheus(cluster))
    return cluster.start()


@pytest.fixture(autouse=True)
def recovery(cluster):
    """After each test nobody names a cause, which is also the state before the next one."""
    yield
    all_name(cluster)


def test_a_cold_start_passes_every_probe(cluster):
    for node in cluster.nodes:
        until(f"/syncz of node {node.id}", lambda node=node: get(node.admin_port, "/syncz")[0] == 200, SECONDS)
    create(
        cluster,
        "orders",
        (cluster.first, cluster.second, cluster.third),
        (cluster.second, cluster.third, cluster.witness),
        (cluster.third, cluster.witness, cluster.first),
    )
    scrapes = "/api/v1/query?query=ottla_health_issues%7Bcause%3D%22broker-down%22%7D"
    until(
        "a scrape of every node",
        lambda: (
            '"result":[{' in get(cluster.prometheus_port, scrapes)[1]
            and len(get_json(cluster.prometheus_port, scrapes)["data"]["result"]) == len(cluster.nodes)
        ),
        SECONDS,
    )
    assert overview(cluster.witness)["status"] == "healthy"


def test_quorum_loss(cluster):
    leader, other, survivor = controllers(cluster)
    message = "No active controller: 1 of 3 voters reachable"
    with killed(leader, other):
        all_name(cluster, "no-active-controller", "metadata-stale")
        for node in (cluster.witness, survivor):
            status, body = get(node.admin_port, "/readyz")
            assert (status, get(node.admin_port, "/syncz")[0]) == (200, 200), "the probes"
            page = overview(node)
            for text in (body, get(node.admin_port, "/troubles")[1], page["marks"][0]["sentence"]):
                assert message in text
                assert "DISASTER-RECOVERY.md#quorum-loss" in text
            assert sorted(one["state"] for one in page["controllers"]) == ["down", "down", "leaderless"]
            until("a warning", lambda node=node: any(
                "WARN" in line and message in line for line in node.log.read_text().splitlines()))
        assert message in ottla(cluster, "cluster", "health", "--timeout-ms", 2000).stdout


def test_a_dead_voter(cluster):
    leader, dead, other = controllers(cluster)
    with killed(dead):
        assert ottla(cluster, "cluster", "health", "--node", other.id).returncode == 1, "stopping a second voter at once"
        all_name(cluster, "voter-down", controller=other)
        # Each node polls the voters on its own schedule.
        marks = until("the leader's next poll", lambda: overview(leader)["marks"])
        assert [mark["nodes"] for mark in marks] == [[dead.id]]


def test_a_dead_broker(cluster):
    with killed(cluster.first):
        all_name(cluster, "broker-down", "under-replicated")
        page = overview(cluster.witness)
        assert (page["brokers_up"], page["brokers"], page["marks"][0]["cause"]) == (3, 4, "broker-down")


def test_a_frozen_broker(cluster):
    with frozen(cluster.first):
        all_name(cluster, "broker-down", "under-replicated")


def test_under_min_isr(cluster):
    with topic_on(cluster, "pair", (cluster.witness, cluster.second)), killed(cluster.second):
        all_name(cluster, "broker-down", "under-min-isr", "under-replicated")


def test_an_offline_partition(cluster):
    with topic_on(cluster, "single", (cluster.third,)), killed(cluster.third):
        all_name(cluster, "broker-down", "partition-offline", "under-replicated")


def test_low_disk_space_on_a_controller(cluster):
    _, low, other = controllers(cluster)
    space = os.statvfs(low.data)
    filler = low.data / "filler"
    filler.write_bytes(bytes(space.f_bavail * space.f_frsize - (2 << 20)))
    try:
        all_name(cluster, "disk-low", controller=other)
    finally:
        filler.unlink()


def test_a_full_disk_that_makes_its_broker_withdraw(cluster):
    # The new partitions need more than the rest of the metadata log's last page.
    with faults.full_disk(cluster.second), topic_on(cluster, "wide", *[(cluster.witness,)] * 100):
        # After a few seconds, the broker notices that its own metadata has fallen behind.
        all_name(cluster, "disk-full", "disk-low", "broker-down", "under-replicated", self_reported=["metadata-stale"])


def test_a_failed_directory(cluster):
    directory, moved = cluster.third.data / "b", cluster.third.data / "moved"
    with topic_on(cluster, "spread", *[(cluster.third, cluster.witness, cluster.first)] * 4):
        ok(cluster, "cluster", "health", "--wait=1m")
        directory.rename(moved)
        directory.touch()
        try:
            for partition in range(4):
                ok(cluster, "topic", "produce", "spread", "-p", partition, "x")
            all_name(cluster, "directory-offline", "under-replicated")
            assert [get(cluster.third.admin_port, path)[0] for path in ("/readyz", "/syncz")] == [503, 503]
        finally:
            with killed(cluster.third):
                directory.unlink()
                moved.rename(directory)


def test_an_internal_topic_with_one_replica(cluster):
    ottla(cluster, "txn", "describe", "nothing")
    all_name(cluster, "internal-topic-replicas")
    ok(cluster, "topic", "replicas", 3, "--internal")


def test_a_restarted_broker_is_ready_before_it_is_in_sync(cluster):
    throttle = ("config", "set", "broker", cluster.witness.id)
    with topic_on(cluster, "slow", (cluster.witness, cluster.second, cluster.first)):
        ok(cluster, "config", "set", "topic", "slow", "leader.replication.throttled.replicas=*")
        ok(cluster, *throttle, "leader.replication.throttled.rate=1")
        with killed(cluster.first):
            ok(cluster, "topic", "produce", "slow", text=("x" * 100_000 + "\n") * 50)
        eventually("/readyz", lambda: get(cluster.first.admin_port, "/readyz")[0], 200, SECONDS)
        until("one replica left", lambda: "waiting for 1 replica(s)" in get(cluster.first.admin_port, "/syncz")[1], SECONDS)
        assert get(cluster.first.admin_port, "/syncz")[0] == 503
        ok(cluster, *throttle, "leader.replication.throttled.rate=1000000000")
        eventually("/syncz", lambda: get(cluster.first.admin_port, "/syncz")[0], 200, SECONDS)
    # The console's connection to the old process has closed, as a connection to Apache Kafka would.
    assert [row["is_ottla"] for row in get_json(cluster.witness.admin_port, "/api/v1/nodes")["rows"]] == [True] * 4


@contextmanager
def prometheus(cluster):
    config = cluster.directory / "prometheus.yml"
    config.write_text(json.dumps({
        "global": {"scrape_interval": "1s", "evaluation_interval": "500ms"},
        "rule_files": [str(ALERTS)],
        "scrape_configs": [{"job_name": "ottla", "static_configs": [{"targets": [f"127.0.0.1:{port}" for port in cluster.admin_ports]}]}],
    }))
    process = subprocess.Popen(["prometheus", f"--config.file={config}", f"--storage.tsdb.path={cluster.directory}/tsdb",
                                f"--web.listen-address=127.0.0.1:{cluster.prometheus_port}"], stderr=subprocess.DEVNULL)
    try:
        yield
    finally:
        process.kill()
        process.wait()
