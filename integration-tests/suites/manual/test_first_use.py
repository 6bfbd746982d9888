"""A new user's path: a clone, a short `server.properties`, the command of the manual, and the programs of the
quickstart by the commands that stand beside them."""

import os
import re
import shlex
import signal
import subprocess

import pytest

from harness import install
from harness.broker import answers_metadata, free_ports
from harness.install import HOME
from harness.waiting import until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("java", "node")]

SHORT = """\
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@localhost:{controller}
listeners=PLAINTEXT://localhost:{port},CONTROLLER://localhost:{controller}
controller.listener.names=CONTROLLER
log.dirs={home}/data
"""
REPLICATION = "offsets.topic.replication.factor"


class Node:
    """A node in `home`, started by the manual's command with the binary on the PATH."""

    def __init__(self, home, clone, more=""):
        self.port, controller, admin = free_ports(3)
        self.log = home / "log"
        home.mkdir()
        (home / "bin").mkdir()
        (home / "bin" / "ottla").symlink_to(install.ottla())
        (home / "server.properties").write_text(SHORT.format(home=home, port=self.port, controller=controller) + more)
        manual = (clone / "docs" / "CONFIGURATION.md").read_text()
        command = re.search(r"^ottla start --config server.properties --format", manual, re.MULTILINE).group()
        # Only so that several nodes can be tested on one machine.
        words = [*shlex.split(command), "--set", f"ottla.admin.listener=127.0.0.1:{admin}"]
        env = {**os.environ, "PATH": f"{home}/bin:{os.environ['PATH']}"}
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(words, cwd=home, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        until("the node answers", lambda: answers_metadata(self.port) or self.process.poll() is not None)
        assert self.process.poll() is None, f"{self.log.read_text()}\nexit status"

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        self.process.wait()


def commands(readme, language):
    """The commands below a language's heading."""
    return re.search(rf"^## {language}\n.*?```sh\n(.*?)```", readme, re.DOTALL | re.MULTILINE).group(1)


@pytest.fixture(scope="module")
def clone(tmp_path_factory):
    clone = tmp_path_factory.mktemp("clone") / "ottla"
    subprocess.run(["git", "clone", "--quiet", HOME.parent, clone], check=True)
    return clone


@pytest.fixture(scope="module")
def node(clone):
    node = Node(clone.with_name("node"), clone, f"{REPLICATION}=1\n")
    yield node
    node.stop()


@pytest.mark.parametrize("language", ["Python", "Java", "JavaScript"])
def test_a_program_with_a_consumer_group_in(clone, node, language):
    quickstart = clone / "docs" / "examples" / "quickstart"
    readme = (quickstart / "README.md").read_text()
    shown = re.search(r"```text\n(.*?)```", readme, re.DOTALL).group(1)
    script = commands(readme, language).replace("localhost:9092", f"localhost:{node.port}")
    assert str(node.port) in script
    done = subprocess.run(["sh", "-e", "-c", script], cwd=quickstart, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    assert done.returncode == 0, f"{done.stderr[-400:]}\nexit status"
    output = re.sub(r"\x1b\[\d*m", "", done.stdout)  # Maven's colours.
    assert output[-len(shown):] == shown, "output"
    assert [line for line in done.stderr.splitlines() if "rror" in line] == [], "errors"
    left = subprocess.run(["git", "status", "--porcelain"], cwd=clone, capture_output=True, text=True, check=True)
    assert left.stdout == "", "files that git does not ignore"


def test_without_the_replication_factor_the_log_says_at_once_what_is_missing(clone, tmp_path):
    node = Node(tmp_path / "short", clone)
    try:
        assert REPLICATION in node.log.read_text()
    finally:
        node.stop()
