"""A new user's path: a clone, a short `server.properties`, the command of the manual, and the programs of the
quickstart by the commands that stand beside them."""

import os
import re
import shlex
import signal
import subprocess
import tempfile
from pathlib import Path

from harness.broker import answers_metadata, free_ports
from harness.install import HOME
from harness.report import expect, expect_in, run_scenarios, scenario, scenarios, until

OTTLA = Path(os.environ["OTTLA_BIN"]).resolve()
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
        (home / "bin" / "ottla").symlink_to(OTTLA)
        (home / "server.properties").write_text(SHORT.format(home=home, port=self.port, controller=controller) + more)
        manual = (clone / "docs" / "CONFIGURATION.md").read_text()
        command = re.search(r"^ottla start --config server.properties --format", manual, re.MULTILINE).group()
        # Only so that several nodes can be tested on one machine.
        words = [*shlex.split(command), "--set", f"ottla.admin.listener=127.0.0.1:{admin}"]
        env = {**os.environ, "PATH": f"{home}/bin:{os.environ['PATH']}"}
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(words, cwd=home, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        until("the node answers", lambda: answers_metadata(self.port) or self.process.poll() is not None)
        expect(self.process.poll(), None, f"{self.log.read_text()}\nexit status")

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        self.process.wait()


def commands(readme, language):
    """The commands below a language's heading."""
    return re.search(rf"^## {language}\n.*?```sh\n(.*?)```", readme, re.DOTALL | re.MULTILINE).group(1)


@scenarios("a-program-with-a-consumer-group-in", ["Python", "Java", "JavaScript"])
def program(language):
    quickstart = CLONE / "docs" / "examples" / "quickstart"
    readme = (quickstart / "README.md").read_text()
    shown = re.search(r"```text\n(.*?)```", readme, re.DOTALL).group(1)
    script = commands(readme, language).replace("localhost:9092", f"localhost:{NODE.port}")
    expect_in(str(NODE.port), script)
    done = subprocess.run(["sh", "-e", "-c", script], cwd=quickstart, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    expect(done.returncode, 0, f"{done.stderr[-400:]}\nexit status")
    output = re.sub(r"\x1b\[\d*m", "", done.stdout)  # Maven's colours.
    expect(output[-len(shown):], shown, "output")
    expect([line for line in done.stderr.splitlines() if "rror" in line], [], "errors")
    left = subprocess.run(["git", "status", "--porcelain"], cwd=CLONE, capture_output=True, text=True, check=True)
    expect(left.stdout, "", "files that git does not ignore")


@scenario
def without_the_replication_factor_the_log_says_at_once_what_is_missing():
    node = Node(HOME_OF_ALL / "short", CLONE)
    try:
        expect_in(REPLICATION, node.log.read_text())
    finally:
        node.stop()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        HOME_OF_ALL = Path(directory)
        CLONE = HOME_OF_ALL / "ottla"
        subprocess.run(["git", "clone", "--quiet", HOME.parent, CLONE], check=True)
        NODE = Node(HOME_OF_ALL / "node", CLONE, f"{REPLICATION}=1\n")
        try:
            run_scenarios()
        finally:
            NODE.stop()
