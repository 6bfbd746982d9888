"""Ten failures of a cluster with four brokers and three dedicated controllers. For each, `ottla cluster health`,
`ottla doctor`, the consoles of a broker and of a controller, and the alert rules in Prometheus name the same causes.
"""

import json
import os
import subprocess
import sys
import urllib.error
import urllib.request
from contextlib import ExitStack, contextmanager

from harness import faults, install
from harness.broker import free_ports
from harness.cluster import Cluster
from harness.health import wait_for
from harness.report import expect, expect_in, run_scenarios, scenario, until

OTTLA = os.environ["OTTLA_BIN"]
ALERTS = install.HOME.parent / "docs" / "monitoring" / "alerts.yaml"
SECONDS = 60
CLUSTER = Cluster(["ottla"] * 4, ["ottla"] * 3, {
    "broker.heartbeat.interval.ms": 500,
    "broker.session.timeout.ms": 4000,
    # Lets a full disk block the metadata log.
    "ottla.log.dir.reserved.bytes": 0,
    "min.insync.replicas": 2,
    "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
})
# The last broker never fails, and the first is the first bootstrap server.
FIRST, SECOND, THIRD, WITNESS = CLUSTER.brokers
PROMETHEUS_PORT, *ADMIN_PORTS = free_ports(len(CLUSTER.nodes) + 1)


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
    expect(status, 200, f"{path}: {body}:")
    return json.loads(body)


def ottla(*words, servers=None, text=""):
    return subprocess.run([OTTLA, *map(str, words), "-b", servers or CLUSTER.address], input=text, capture_output=True,
                          text=True, timeout=120)


def ok(*words, text=""):
    done = ottla(*words, servers=WITNESS.address, text=text)
    expect(done.returncode, 0, f"{words}: {done.stderr}:")


def create(topic, *replicas):
    assignment = ",".join(":".join(str(node.id) for node in nodes) for nodes in replicas)
    subprocess.run([OTTLA, "kafka-topics", "--bootstrap-server", WITNESS.address, "--create", "--topic", topic,
                    "--replica-assignment", assignment], check=True, capture_output=True)


def overview(node):
    return get_json(node.admin_port, "/api/v1/overview")


def by_alerts():
    alerts = get_json(PROMETHEUS_PORT, "/api/v1/alerts")["data"]["alerts"]
    # Pending alerts count: the rules wait for minutes before they fire.
    return {alert["labels"]["cause"] for alert in alerts if "cause" in alert["labels"]}


def by_health():
    done = ottla("cluster", "health", "-o", "json")
    if not done.stdout:
        return {done.stderr}
    found = json.loads(done.stdout)
    is_healthy = all(one["severity"] == "warning" for one in found["findings"])
    expect((done.returncode, found["healthy"]), (int(not is_healthy), is_healthy), "exit code and verdict")
    return {one["cause"] for one in found["findings"]}


def by_doctor():
    rows = json.loads(ottla("doctor", "--admin=", "-o", "json", servers=WITNESS.address).stdout)
    return {row["cause"] for row in rows if row["cause"]}


def all_name(*causes, controller=None, self_reported=()):
    """Waits until every observer names exactly these causes. The failed node's own metrics may add `self_reported`."""
    controller = controller or next(node for node in CLUSTER.controllers if node.running())
    # Prometheus also fails to scrape a node that is dead or frozen.
    scraped = {"node-unresponsive", *self_reported} if causes else set()
    observers = {
        "the alerts": lambda: by_alerts() - scraped,
        "a broker's console": lambda: {mark["cause"] for mark in overview(WITNESS)["marks"]},
        "a controller's console": lambda: {mark["cause"] for mark in overview(controller)["marks"]},
        "cluster health": by_health,
        "doctor": by_doctor,
    }
    for name, observe in observers.items():
        def differences(name=name, observe=observe):
            found = observe()
            return [] if found == set(causes) else [f"{name}: {sorted(found)}, expected {sorted(causes)}"]

        wait_for(differences, SECONDS)


def failure(function):
    """A scenario after which nobody names a cause, which is also the state before the next one."""
    def run():
        function()
        all_name()

    run.__name__ = function.__name__
    return scenario(run)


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
def topic_on(name, *replicas):
    create(name, *replicas)
    try:
        yield
    finally:
        ok("topic", "delete", name)


def controllers():
    """The active controller, and then the others."""
    leader = until("an active controller", CLUSTER.leader)
    return sorted(CLUSTER.controllers, key=lambda node: node.id != leader)


@failure
def a_cold_start_passes_every_probe():
    for node in CLUSTER.nodes:
        until(f"/syncz of node {node.id}", lambda node=node: get(node.admin_port, "/syncz")[0] == 200, SECONDS)
    create("orders", (FIRST, SECOND, THIRD), (SECOND, THIRD, WITNESS), (THIRD, WITNESS, FIRST))
    scrapes = "/api/v1/query?query=ottla_health_issues%7Bcause%3D%22broker-down%22%7D"
    until("a scrape of every node", lambda: '"result":[{' in get(PROMETHEUS_PORT, scrapes)[1]
          and len(get_json(PROMETHEUS_PORT, scrapes)["data"]["result"]) == len(CLUSTER.nodes), SECONDS)
    expect(overview(WITNESS)["status"], "healthy")


@failure
def quorum_loss():
    leader, other, survivor = controllers()
    message = "No active controller: 1 of 3 voters reachable"
    with killed(leader, other):
        all_name("no-active-controller", "metadata-stale")
        for node in (WITNESS, survivor):
            status, body = get(node.admin_port, "/readyz")
            expect((status, get(node.admin_port, "/syncz")[0]), (200, 200), "the probes")
            page = overview(node)
            for text in (body, get(node.admin_port, "/troubles")[1], page["marks"][0]["sentence"]):
                expect_in(message, text)
                expect_in("DISASTER-RECOVERY.md#quorum-loss", text)
            expect(sorted(one["state"] for one in page["controllers"]), ["down", "down", "leaderless"])
            until("a warning", lambda node=node: any(
                "WARN" in line and message in line for line in node.log.read_text().splitlines()))
        expect_in(message, ottla("cluster", "health", "--timeout-ms", 2000).stdout)


@failure
def a_dead_voter():
    leader, dead, other = controllers()
    with killed(dead):
        expect(ottla("cluster", "health", "--node", other.id).returncode, 1, "stopping a second voter at once:")
        all_name("voter-down", controller=other)
        expect([mark["nodes"] for mark in overview(leader)["marks"]], [[dead.id]])


@failure
def a_dead_broker():
    with killed(FIRST):
        all_name("broker-down", "under-replicated")
        page = overview(WITNESS)
        expect((page["brokers_up"], page["brokers"], page["marks"][0]["cause"]), (3, 4, "broker-down"))


@failure
def a_frozen_broker():
    with frozen(FIRST):
        all_name("broker-down", "under-replicated")


@failure
def under_min_isr():
    with topic_on("pair", (WITNESS, SECOND)), killed(SECOND):
        all_name("broker-down", "under-min-isr", "under-replicated")


@failure
def an_offline_partition():
    with topic_on("single", (THIRD,)), killed(THIRD):
        all_name("broker-down", "partition-offline", "under-replicated")


@failure
def low_disk_space_on_a_controller():
    _, low, other = controllers()
    space = os.statvfs(low.data)
    filler = low.data / "filler"
    filler.write_bytes(bytes(space.f_bavail * space.f_frsize - (2 << 20)))
    try:
        all_name("disk-low", controller=other)
    finally:
        filler.unlink()


@failure
def a_full_disk_that_makes_its_broker_withdraw():
    # The new partitions need more than the rest of the metadata log's last page.
    with faults.full_disk(SECOND), topic_on("wide", *[(WITNESS,)] * 100):
        # After a few seconds, the broker notices that its own metadata has fallen behind.
        all_name("disk-full", "disk-low", "broker-down", "under-replicated", self_reported=["metadata-stale"])


@failure
def a_failed_directory():
    directory, moved = THIRD.data / "b", THIRD.data / "moved"
    with topic_on("spread", *[(THIRD, WITNESS, FIRST)] * 4):
        ok("cluster", "health", "--wait=1m")
        directory.rename(moved)
        directory.touch()
        try:
            for partition in range(4):
                ok("topic", "produce", "spread", "-p", partition, "x")
            all_name("directory-offline", "under-replicated")
            expect([get(THIRD.admin_port, path)[0] for path in ("/readyz", "/syncz")], [503, 503])
        finally:
            with killed(THIRD):
                directory.unlink()
                moved.rename(directory)


@failure
def an_internal_topic_with_one_replica():
    ottla("txn", "describe", "nothing")
    all_name("internal-topic-replicas")
    ok("topic", "replicas", 3, "--internal")


@failure
def a_restarted_broker_is_ready_before_it_is_in_sync():
    throttle = ("config", "set", "broker", WITNESS.id)
    with topic_on("slow", (WITNESS, SECOND, FIRST)):
        ok("config", "set", "topic", "slow", "leader.replication.throttled.replicas=*")
        ok(*throttle, "leader.replication.throttled.rate=1")
        with killed(FIRST):
            ok("topic", "produce", "slow", text=("x" * 100_000 + "\n") * 50)
        until("/readyz", lambda: get(FIRST.admin_port, "/readyz")[0] == 200, SECONDS)
        until("one replica left", lambda: "waiting for 1 replica(s)" in get(FIRST.admin_port, "/syncz")[1], SECONDS)
        expect(get(FIRST.admin_port, "/syncz")[0], 503)
        ok(*throttle, "leader.replication.throttled.rate=1000000000")
        until("/syncz", lambda: get(FIRST.admin_port, "/syncz")[0] == 200, SECONDS)
    # The console's connection to the old process has closed, as a connection to Apache Kafka would.
    expect([row["is_ottla"] for row in get_json(WITNESS.admin_port, "/api/v1/nodes")["rows"]], [True] * 4)


@contextmanager
def prometheus():
    config = CLUSTER.directory / "prometheus.yml"
    config.write_text(json.dumps({
        "global": {"scrape_interval": "1s", "evaluation_interval": "500ms"},
        "rule_files": [str(ALERTS)],
        "scrape_configs": [{"job_name": "ottla", "static_configs": [{"targets": [f"127.0.0.1:{port}" for port in ADMIN_PORTS]}]}],
    }))
    process = subprocess.Popen(["prometheus", f"--config.file={config}", f"--storage.tsdb.path={CLUSTER.directory}/tsdb",
                                f"--web.listen-address=127.0.0.1:{PROMETHEUS_PORT}"], stderr=subprocess.DEVNULL)
    try:
        yield
    finally:
        process.kill()
        process.wait()


def main():
    with ExitStack() as stack:
        stack.callback(CLUSTER.remove)
        for node, port in zip(CLUSTER.nodes, ADMIN_PORTS):
            node.admin_port = port
            node.settings["ottla.admin.listener"] = f"127.0.0.1:{port}"
            node.data.mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", node.data], check=True)
            stack.callback(subprocess.run, ["umount", "--lazy", node.data])
        THIRD.settings["log.dirs"] = f"{THIRD.data}/a,{THIRD.data}/b"
        stack.enter_context(prometheus())
        CLUSTER.start()
        run_scenarios()


if __name__ == "__main__":
    code = 0
    if os.environ.get("INTEGRATION_KIND") == "kafka":
        print("SKIP all: the health model is Ottla's")
    elif "HEALTH_NAMESPACE" in os.environ:
        main()
    elif subprocess.run(["unshare", "-rm", "true"], capture_output=True).returncode != 0:
        print("SKIP all: the small disks need a mount namespace")
    else:
        code = subprocess.call(["unshare", "-rm", sys.executable, *sys.orig_argv[1:]], env={**os.environ, "HEALTH_NAMESPACE": "1"})
    CLUSTER.remove()
    sys.exit(code)
