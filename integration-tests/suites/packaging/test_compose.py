"""Compose files as people write them, with Docker's engine, and containers that are killed."""

import json
import re
import sys
import time
from itertools import cycle
from pathlib import Path

import pytest

from harness.text import shorten
from harness.waiting import eventually
from images.engine import running_engine

pytestmark = [
    pytest.mark.tier("on-request"),
    pytest.mark.root,
    pytest.mark.static_binary,
    pytest.mark.needs("compose"),
    pytest.mark.exclusive("shares the Docker engine and its fixed ports"),
]

HOME = Path(__file__).resolve().parents[2]
DOCKER = HOME.parent / "docker"
FILES = HOME / "images" / "compose-files"
# The host's port at which each file has Kafka.
PORTS = {
    "another-host-port": 19092,
    "apache-mounted-properties": 9092,
    "apache-plain": 9092,
    "apache-two-listeners": 9092,
    "bitnami": 9094,
    "confluent-health-and-topics": 29092,
    "confluent-zookeeper": 29092,
    "kubernetes-variables": 9092,
    "old-host-name": 9092,
    "restricted": 9092,
}
# Where the host reaches those of docker/.
ADDRESSES = {"compose": "localhost:9092", "compose.cluster": "localhost:9092,localhost:9093,localhost:9094"}
KILLS = 5
# An exit status of 137 is what the engine does to a container that does not stop in its ten seconds.
STOPPED = (0, 143)


class Project:
    """A compose file that is up, and removed with its volumes at the end."""

    def __init__(self, engine, path, *services):
        self.engine = engine
        self.command = ["docker-compose", "--project-name", "it", "--file", path]
        self.services = services

    def __enter__(self):
        self.run("up", "--detach", *self.services)
        return self

    def __exit__(self, error, *_):
        try:
            if error:
                print(self.run("logs", "--no-color")[-3000:], file=sys.stderr)
        finally:
            self.run("down", "--volumes")

    def run(self, *command):
        return run(self.engine, *self.command, *command)

    def containers(self):
        """The state of each container, by its service."""
        ids = self.run("ps", "--quiet").split()
        found = json.loads(run(self.engine, "docker", "inspect", *ids))
        return {one["Config"]["Labels"]["com.docker.compose.service"]: one["State"] for one in found}

    def client(self, program, *arguments):
        """A program of images/ on the engine's host."""
        return run(self.engine, sys.executable, HOME / "images" / program, *arguments)


def run(engine, *command):
    code, out = engine.run(*command, timeout=120)
    if code:
        raise AssertionError(f"{' '.join(map(str, command))}: {shorten(out, 3000)}")
    return out


@pytest.fixture(scope="module")
def engine():
    with running_engine() as engine:
        yield engine


@pytest.mark.parametrize(("name", "port"), PORTS.items())
def test_works(engine, name, port):
    with Project(engine, FILES / f"{name}.yaml") as project:
        told, end = project.client("client.py", port, port).splitlines()
        assert (told, end) == (f"localhost:{port}", "works"), "a client on the host"
        for service in set(project.containers()) - {"kafka", "broker"}:
            wait_for_end(engine, project, service)
        project.run("stop")
        for service, state in project.containers().items():
            assert state["ExitCode"] in STOPPED, f"{service} stopped in order ({state['ExitCode']})"


def wait_for_end(engine, project, service):
    """A service that prepares something, and ends."""
    container = project.run("ps", "--quiet", service).strip()
    assert run(engine, "docker", "wait", container).strip() == "0", f"{service}'s exit status"


@pytest.mark.parametrize("name", ADDRESSES)
def test_killed_under_load_and_down_it_keeps_what_it_acknowledged(engine, name):
    address = ADDRESSES[name]
    noted = engine.directory / "acknowledged"
    with Project(engine, DOCKER / f"{name}.yaml") as project:
        load = engine.start(sys.executable, HOME / "images" / "load.py", "produce", address, noted)
        try:
            containers = project.run("ps", "--quiet").split()
            for _, container in zip(range(KILLS), cycle(containers)):
                time.sleep(1)
                run(engine, "docker", "kill", container)
                run(engine, "docker", "start", container)
            time.sleep(1)
        finally:
            load.terminate()
            code = load.wait(150)
        assert code == 0, "the load's exit status"
        lost, count = project.client("load.py", "missing", address, noted).rsplit(None, 1)
        assert lost == "[]", f"lost of {count}"
        assert int(count) > 1000, f"enough load ({count} records)"
        project.run("down")
        project.run("up", "--detach")
        assert project.client("load.py", "missing", address, noted).split() == ["[]", count], "after down and up"
        eventually("health", lambda: {one["Health"]["Status"] for one in project.containers().values()}, {"healthy"})


def test_the_dashboard_shows_what_the_broker_measures(engine):
    """Only the broker is started of this file: the other images are not here."""
    with Project(engine, DOCKER / "compose-dashboards.yaml", "kafka") as project:
        project.client("client.py", 9092, 9092)
        page = project.run("exec", "-T", "kafka", "wget", "-q", "-O", "-", "http://localhost:9644/metrics")
        shown = re.findall(r"\b(?:kafka|ottla)_(?!cluster\b)\w+", (DOCKER / "dashboards" / "ottla.json").read_text())
        summaries = re.findall(r"^# TYPE (\S+) summary", page, re.M)
        measured = {*re.findall(r"^# TYPE (\S+) ", page, re.M), *(f"{name}_count" for name in summaries)}
        assert [name for name in shown if name not in measured] == [], "shown and not measured"
