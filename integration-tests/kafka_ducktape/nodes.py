"""Builds the machines of one test inside the sandbox: their shared installation under /run, and their namespaces."""

import os
import shutil
import socket
import subprocess
from dataclasses import dataclass
from pathlib import Path

from harness.faults.network import Network, address, run
from kafka_suites.java_suites import JVM_OPTIONS

from kafka_ducktape.installation import CONNECT_PLUGINS, HERE, OLD_CONNECTORS, OLD_RELEASE, Installation

KAFKA_HOME = Path("/run/kafka-dev")
PROGRAMS = Path("/run/bin")
# The working directory of commands on a node.
HOME = Path("/tmp")
# The first process of a node. Tests probe the SSH port to see whether a node is reachable.
INIT = """
hostname "$1"
mount -t tmpfs tmpfs /mnt
mount -t tmpfs tmpfs /tmp
mount -o remount,bind,ro /
nc -dlk 22 >/dev/null &
echo ready
wait
"""


@dataclass(frozen=True)
class Node:
    name: str
    address: str
    # The node's first process, as the driver sees it.
    pid: int

    def path(self, path: str) -> str:
        return f"/proc/{self.pid}/root{HOME / path}"


def isolate() -> None:
    """Raises OSError outside the sandbox. Otherwise replaces name resolution, and hides the machine's sockets in /run."""
    routes = subprocess.check_output(["ip", "-oneline", "route", "show", "table", "all"], text=True).splitlines()
    if any(" dev lo " not in route for route in routes) or socket.gethostname() != "localhost" or os.getppid() != 1:
        raise OSError(f"the driver is not in a sandbox without outside routes (routes: {routes}); start it with {HERE / 'run'}")
    hosts = "127.0.0.1 localhost\n" + "".join(f"{address(number)} {host_name(number)}\n" for number in range(1, 100))
    for name, text in {"hosts": hosts, "resolv.conf": "nameserver 127.0.0.1\n"}.items():
        Path(name).write_text(text)
        run("mount", "--bind", name, f"/etc/{name}")
    run("mount", "-t", "tmpfs", "tmpfs", "/run")


def host_name(number: int) -> str:
    return f"node{number:02}"


def deploy(installation: Installation, ottla: str | None) -> None:
    """Arranges scripts and jars like a built source tree, and sets the environment that all commands inherit."""
    for name in ("bin", "config", "tests"):
        shutil.copytree(installation.source / name, KAFKA_HOME / name)
    if not os.environ.get("SYSTEM_TESTS_DEBUG"):
        drop_debug_logging()
    PROGRAMS.mkdir()
    for script in (HERE / "bin").iterdir():
        shutil.copy(script, KAFKA_HOME / "bin" if script.name.startswith("kafka-") else PROGRAMS)
    keytool = PROGRAMS / "keytool"
    keytool.write_text(f'#!/bin/sh\nexec {shutil.which("keytool")} -J{" -J".join(JVM_OPTIONS)} "$@"\n')
    keytool.chmod(0o755)
    for plugin in CONNECT_PLUGINS:
        shutil.copytree(installation.jars / plugin, KAFKA_HOME / "connect" / plugin / "build" / "libs")
    shutil.copytree(OLD_CONNECTORS, KAFKA_HOME.with_name(f"kafka-{OLD_RELEASE}") / "libs")
    # Tests read a client's version from the jar names in its command line.
    jar = f"kafka-clients-{installation.release}.jar"
    (KAFKA_HOME / "libs").mkdir()
    (KAFKA_HOME / "libs" / jar).symlink_to(installation.jars / jar)
    if ottla:
        Path("/run/ottla").touch()
        run("mount", "--bind", ottla, "/run/ottla")
    path = f"{PROGRAMS}:{os.environ['PATH']}"
    os.environ.clear()
    os.environ.update(
        PATH=path, HOME=str(HOME), LANG="C.UTF-8", CLASSPATH=f"{installation.jars}/*",
        KAFKA_JVM_PERFORMANCE_OPTS=" ".join([*JVM_OPTIONS, f"-XX:SharedArchiveFile={installation.archive}"]),
        KAFKA_JMX_OPTS="-Dcom.sun.management.jmxremote.authenticate=false -Dcom.sun.management.jmxremote.ssl=false")


def drop_debug_logging() -> None:
    """Most JVMs of the tests log each request, which a small machine cannot afford."""
    for template in (KAFKA_HOME / "tests").rglob("templates/*log4j2*.yaml"):
        template.write_text(template.read_text().replace("\nConfiguration:\n", "\nConfiguration:\n  ThresholdFilter: {level: INFO}\n"))


def start(count: int) -> list[Node]:
    """The nodes end with the sandbox."""
    network = Network()
    nodes = []
    for number in range(1, count + 1):
        host, inside = network.join(number)
        unshare = [*inside, "unshare", "--uts", "--pid", "--mount-proc", "--kill-child"]
        process = subprocess.Popen([*unshare, "bash", "-ec", INIT, "init", host_name(number)],
                                   stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        assert process.stdout
        if process.stdout.readline() != b"ready\n":
            raise OSError(f"failed to create the namespaces of {host_name(number)}: exit code {process.wait()}")
        nodes.append(Node(host_name(number), host, int(subprocess.check_output(["pgrep", "--parent", str(process.pid)]))))
    return nodes
