"""The files in docker/ that describe a cluster: three containers each, as an engine or Kubernetes would run them."""

import json
import os
import re
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from harness.waiting import until
from images.container import build
from images.declared import Declared, pods, services
from images.project import SECONDS, USER, Project

pytestmark = [pytest.mark.tier("system"), pytest.mark.root]

HOME = Path(__file__).resolve().parents[2]
DOCKER = HOME.parent / "docker"
HOST = "localhost:9092,localhost:9093,localhost:9094"
AS_ADMIN = "ottla -C /etc/kafka/secrets/java.properties"
WAITING = "waiting for the controllers"
LOG_IN = """import sys, urllib.request as web
headers = {"Origin": sys.argv[1], "Content-Type": "application/json"}
web.build_opener(web.ProxyHandler({})).open(web.Request(f"{sys.argv[1]}/api/v1/session", sys.argv[2].encode(), headers), timeout=60)
"""


def start(project, ready, *alive):
    """One node alone lives and waits. With the others it is ready."""
    first, *others = project.declared
    project.up(first)
    until("a node that waits", lambda: WAITING in project.running[first].text())
    for check in alive:
        assert project.passes(first, check), f"{check} of a node that waits"
    assert not project.passes(first, ready), f"{ready} of a node that waits"
    project.up(*others)
    project.wait(ready)


def produce(project, name, servers, topic, *records):
    lines = "\\n".join(records)
    project.tool(name, "sh", "-c", f"printf '{lines}\\n' | kafka-console-producer.sh --bootstrap-server {servers} --topic {topic}")


def consume(project, name, servers, topic, count):
    out = project.tool(name, "kafka-console-consumer.sh", "--bootstrap-server", servers, "--topic", topic,
                       "--from-beginning", "--max-messages", str(count), "--timeout-ms", "20000")
    return sorted(out.split()[:count])


def copies(project, name, servers):
    """The replicas of each topic, and how many of them have to be in sync."""
    text = project.tool(name, "kafka-topics.sh", "--bootstrap-server", servers, "--describe")
    rows = re.findall(r"Topic: (\S+)\t.*ReplicationFactor: (\d+)\t.*min.insync.replicas=(\d+)", text)
    return {topic: (int(factor), int(least)) for topic, factor, least in rows}


def load(project, command, noted):
    """Runs load.py on the host."""
    code, out = project.run(sys.executable, HOME / "images" / "load.py", command, HOST, noted, timeout=60)
    assert code == 0, f"{out}: exit status"
    return out.split()


def log_in(project: Project, origin: str, **credentials: str) -> None:
    """Logs in to a console from the host."""
    assert project.run(sys.executable, "-c", LOG_IN, origin, json.dumps(credentials)) == (0, ""), f"login at {origin}"


def kill_each(project, noted):
    """Kills one container after the other under load. Returns how many records were acknowledged, all of which are there."""
    producer = project.start(sys.executable, HOME / "images" / "load.py", "produce", HOST, noted)
    try:
        for name, container in project.running.items():
            time.sleep(1)
            container.kill()
            time.sleep(1)
            container.start()
            project.wait("health", name)
    finally:
        producer.terminate()
        code = producer.wait(60)
    assert code == 0, "the load's exit status"
    lost, count = load(project, "missing", noted)
    assert (lost, int(count) > 1000) == ("[]", True), f"lost of {count}"
    return count


def cli(project: Project, name: str, line: str) -> str:
    """Runs a command line with the container's variables, as `docker compose exec` does."""
    node = project.running[name]
    code, out = node.run(*line.split(), user=USER, env=node.env, timeout=SECONDS)
    assert code == 0, f"{line}: {out}: exit status"
    return out


@contextmanager
def started(project: Project, containers: list[Declared]) -> Iterator[None]:
    """Runs containers on the project's volumes."""
    project.declared = {one.name: one for one in containers}
    project.up()
    project.wait("health")
    yield
    project.down()


@contextmanager
def connecting(settings):
    """Clients on the host take settings from a file."""
    os.environ["CLIENT_SETTINGS"] = str(settings)
    try:
        yield
    finally:
        del os.environ["CLIENT_SETTINGS"]


@pytest.fixture(scope="module")
def folders(tmp_path_factory):
    folders = tmp_path_factory.mktemp("image")
    build(folders)
    return folders


def test_compose_keeps_what_is_acknowledged_whichever_container_is_killed(folders):
    containers = services(DOCKER / "compose.cluster.yaml")
    for one in containers:
        one.env["KAFKA_CREATE_TOPICS"] = "two-copies:1:2,load"
    with Project(folders, containers) as project:
        start(project, "health")
        code, out = project.run(sys.executable, HOME / "images" / "client.py", 9092, 9092)
        assert (code, sorted(out.split())) == (0, [*HOST.split(","), "works"]), "a client on the host"
        for node in project.running.values():
            link = node.wait("the login link", lambda node=node: re.search(r"(http://localhost:\d+)/#token=(\w+)\n", node.text()))
            log_in(project, link[1], token=link[2])
        produce(project, "node1", "node2:29092", "inside", "a", "b")
        assert consume(project, "node3", "node1:29092", "inside", 2) == ["a", "b"], "a client in a container"
        topics = ["load", "inside", "topic", "__consumer_offsets", "__transaction_state"]
        assert copies(project, "node1", "node1:29092") == {"two-copies": (2, 2), **dict.fromkeys(topics, (3, 2))}, "replicas"

        noted = project.directory / "acknowledged"
        count = kill_each(project, noted)

        addresses = {name: container.address for name, container in project.running.items()}
        project.down()
        for name in reversed(project.declared):
            project.up(name)
        assert {name: container.address for name, container in project.running.items()} != addresses, "other addresses"
        project.wait("health")
        assert load(project, "missing", noted) == ["[]", count], "lost after down and up"


def revoke_generated_users(project: Project, secrets: Path) -> list[str]:
    """Follows the security reference, up to the restart. Returns the files that have an old password."""
    def replace(name: str, old: str, new: str, target: str = "") -> None:
        path = secrets / (target or name)
        path.write_text((secrets / name).read_text().replace(old, new))
        path.chmod(0o644)

    assert "load" in cli(project, "node1", "ottla -C /etc/kafka/secrets/kcat.conf topic list"), "the ACLs of kcat"
    (secrets / "new-password").write_text("changed")
    (secrets / "new-password").chmod(0o644)
    assert "warning" not in cli(project, "node1", f"{AS_ADMIN} user add admin --password-file /etc/kafka/secrets/new-password")
    replace("confluent-kafka.json", (secrets / "password").read_text(), "changed")
    replace("librdkafka.conf", "SCRAM-SHA-512", "PLAIN", "plain-admin.conf")
    replace("node.conf", "", "", "old-node.conf")
    replace("node.conf", "sasl.password=", "sasl.password=another")
    (secrets / "kcat.conf").rename(secrets / "old-kcat.conf")
    return ["java.properties", "plain-admin.conf", "old-node.conf", "old-kcat.conf"]


def test_compose_with_tls_and_log_ins_loses_nothing_and_lets_nobody_else_in(folders):
    with Project(folders, services(DOCKER / "compose.secure.yaml")) as project:
        project.up()
        project.wait("health")
        secrets = project.directory / "secrets"
        ours = ["--command-config", "/etc/kafka/secrets/java.properties"]
        topics = ["kafka-topics.sh", "--bootstrap-server", "node2:29092"]
        project.tool("node1", *topics, *ours, "--create", "--topic", "load")
        code, out = project.running["node1"].run(*topics, "--list", user=USER, timeout=SECONDS)
        assert code != 0, f"who does not log in is refused: {out}"
        log_in(project, "http://localhost:9644", user="admin", password=(secrets / "password").read_text().strip())
        with connecting(secrets / "confluent-kafka.json"):
            code, out = project.run(sys.executable, HOME / "images" / "client.py", 9092, 9092)
            assert (code, sorted(out.split())) == (0, [*HOST.split(","), "works"]), "a client on the host"
            noted = project.directory / "acknowledged"
            count = kill_each(project, noted)
            old_files = revoke_generated_users(project, secrets)
            project.down()
            project.up()
            project.wait("health")
            for name in old_files:
                command = ["ottla", "-b", "node2:29092", "-C", f"/etc/kafka/secrets/{name}", "topic", "list"]
                assert "authentication failed" in project.running["node1"].run(*command, user=USER, timeout=SECONDS)[1], name
            assert load(project, "missing", noted) == ["[]", count], "lost after down and up"


def test_the_readme_commands_work_and_the_secure_cluster_has_its_own_volumes(folders) -> None:
    lines = re.findall(r"^docker compose -f docker/compose.cluster.yaml exec (\w+) (.*)", (HOME.parent / "README.md").read_text(), re.M)
    with Project(folders, []) as project:
        with started(project, services(DOCKER / "compose.cluster.yaml")):
            assert "hello" in "".join(cli(project, name, line) for name, line in lines)
        with started(project, services(DOCKER / "compose.secure.yaml")):
            assert "greetings" not in cli(project, "node2", f"{AS_ADMIN} topic list"), "the plain cluster's topic"


def test_the_secure_cluster_keeps_the_volumes_and_secrets_of_an_older_release(folders) -> None:
    older = services(DOCKER / "compose.secure.yaml")
    for one in older:
        one.command, one.env["KAFKA_LOG_DIRS"] = None, "/var/lib/kafka/data"
        one.volumes = {"/etc/kafka/secrets": "secrets", "/var/lib/kafka/data": one.name}
        del one.env["KAFKA_USERS_DIR"]
        for names, passwords in (("CLIENT_USERS", "CLIENT_PASSWORDS"), ("INTER_BROKER_USER", "INTER_BROKER_PASSWORD"),
                                 ("CONTROLLER_USER", "CONTROLLER_PASSWORD")):
            one.env |= {f"KAFKA_{names}": "admin", f"KAFKA_{passwords}_FILE": "/etc/kafka/secrets/password"}
    with Project(folders, []) as project:
        project.complete(older[0].after[0])
        for name in ("node.conf", "kcat.conf"):
            (project.directory / "secrets" / name).unlink()
        with started(project, older):
            cli(project, "node1", f"{AS_ADMIN} topic create kept")
            for one in services(DOCKER / "compose.secure.yaml"):
                project.down(one.name)
                project.declared[one.name] = one
                project.up(one.name)
                project.wait("health")
            assert "kept" in cli(project, "node1", f"{AS_ADMIN} topic list")
            changed = cli(project, "node1", f"{AS_ADMIN} user add admin --password-file /etc/kafka/secrets/password")
            assert "PLAIN password of user admin stays valid" in changed


def test_kubernetes_starts_updates_and_keeps_its_pods(folders):
    with Project(folders, pods(DOCKER / "kubernetes.yaml", [("kafka", 9092)])) as project:
        start(project, "ready", "startup", "live")
        produce(project, "ottla-0", "ottla:9092", "orders", "a", "b")
        assert copies(project, "ottla-1", "ottla:9092") == {"orders": (3, 2)}, "replicas"
        for name in reversed(project.declared):
            project.down(name)
            project.up(name)
            project.wait("ready", name)
            produce(project, name, "ottla:9092", "orders", name)
        project.down()
        project.up()
        project.wait("ready")
        assert consume(project, "ottla-0", "ottla:9092", "orders", 5) == ["a", "b", *project.declared], "what is left"
