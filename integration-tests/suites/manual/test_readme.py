"""The README's command blocks, as written, in a network namespace where port 9092 is free."""

import os
import re
import signal
import socket
import subprocess
import tempfile
from pathlib import Path

import pytest

from harness.broker import answers_metadata
from harness.faults import namespaces
from harness.install import HOME
from harness.waiting import until

pytestmark = [pytest.mark.tier("system"), pytest.mark.root, pytest.mark.needs("kcat"), pytest.mark.timeout(900)]

ROOT = HOME.parent
# Blocks that cannot run from here: `.ci/run` runs the first, and the suite `compose-build` the second.
ELSEWHERE = ["make test", "docker compose -f docker/compose.cluster.yaml up --build"]
# The suite `image-cluster` runs the lines that start with this.
IN_CONTAINER = "docker compose -f docker/compose.cluster.yaml exec "


def command(block):
    return block.split("#")[0].strip()


@pytest.fixture(scope="module", autouse=True)
def only_loopback():
    namespaces.enter_network()


def test_the_command_blocks_start_a_broker_and_produce_and_consume():
    blocks = re.findall(r"^```sh\n(.*?)^```", (ROOT / "README.md").read_text(), re.DOTALL | re.MULTILINE)
    assert [command(block) for block in blocks if command(block) in ELSEWHERE] == ELSEWHERE, "the blocks that run elsewhere"
    start, *others = (block for block in blocks if command(block) not in ELSEWHERE and not block.startswith(IN_CONTAINER))
    with tempfile.TemporaryDirectory() as directory:
        log = Path(directory, "log")
        env = {name: value for name, value in os.environ.items() if name not in ("CARGO_TARGET_DIR", "MAKEFLAGS")}
        env |= {"XDG_DATA_HOME": directory, "CARGO_NET_OFFLINE": "true"}
        with open(log, "wb") as output:
            broker = subprocess.Popen(["bash", "-e", "-c", start], cwd=ROOT, env=env, stdout=output, stderr=output, start_new_session=True)
        try:
            until("the broker starts", lambda: answers_metadata(9092) or broker.poll() is not None, 800)
            assert broker.poll() is None, f"{log.read_text()}\nexit status"
            done = subprocess.run(["bash", "-e", "-c", "".join(others)], cwd=ROOT, env=env, capture_output=True, text=True, timeout=60)
            assert done.returncode == 0, f"{done.stderr}\nexit status"
            assert sum(line.endswith("hello") for line in done.stdout.splitlines()) == 2, (
                f"{done.stdout}\nconsumers that printed the record"
            )
            subprocess.run([ROOT / "target/optimized/ottla", "schema", "list"], env=env, check=True, stdout=subprocess.DEVNULL, timeout=60)
        finally:
            if broker.poll() is None:
                os.killpg(broker.pid, signal.SIGINT)
            broker.wait(60)
        assert "stopped in" in log.read_text()


def make(directory: str, *words: str) -> tuple[str, str]:
    """The arguments that a target passes to `ottla start`, and its warnings."""
    done = subprocess.run(["make", "--silent", "--file", ROOT / "Makefile", "CARGO=echo", *words], cwd=directory, check=True,
                          env={"PATH": os.environ["PATH"], "XDG_DATA_HOME": "/data"}, capture_output=True, text=True)
    return done.stdout.partition("-- start")[2].strip(), done.stderr


def test_make_run_adds_the_registry_unless_it_is_configured_or_its_port_is_in_use() -> None:
    assert make(str(ROOT), "run") == ("--set=ottla.schema.registry.listener=127.0.0.1:8081", "")
    for arguments in ("--set ottla.schema.registry.listener=", "--config=own.properties", "packaging/server.properties"):
        assert make(str(ROOT), "run", f"ARGS={arguments}") == (arguments, "")
    with socket.create_server(("127.0.0.1", 8081)):
        arguments, warning = make(str(ROOT), "run")
    assert arguments == ""
    assert "127.0.0.1:8081 is in use" in warning


def test_make_run_secure_uses_the_target_directory_only_for_an_existing_node() -> None:
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "scripts").symlink_to(ROOT / "scripts")
        assert make(directory, "run-secure") == ("--secure /data/ottla-secure", "")
        Path(directory, "target/secure").mkdir(parents=True)
        Path(directory, "target/secure/server.properties").touch()
        arguments, warning = make(directory, "run-secure")
    assert arguments == "--secure target/secure"
    assert "cargo clean" in warning
