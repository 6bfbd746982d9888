"""The tests run against the installed package; `integration-tests/run --only wheel` builds and installs it."""

import os
import subprocess
import sys
import tempfile
import time

import pytest

pytest_plugins = ["pytester"]


class Sandbox:
    """A temporary directory for brokers. Their processes, and the cleaners, name it on their command lines."""

    def __init__(self, directory):
        self.directory = directory
        self.runners = []

    def processes(self):
        listing = subprocess.run(["ps", "-A", "-ww", "-o", "args="], check=True, text=True, stdout=subprocess.PIPE).stdout
        return [line for line in listing.splitlines() if f"{self.directory}/ottla-" in line]

    def leftovers(self):
        return self.processes() + [path.name for path in self.directory.iterdir()]

    def until(self, condition):
        deadline = time.monotonic() + 60
        while not condition():
            assert time.monotonic() < deadline, self.leftovers()
            time.sleep(0.02)

    def python(self, program):
        """Starts a program as the leader of a process group."""
        self.runners.append(subprocess.Popen(
            [sys.executable, "-c", program], text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True))
        return self.runners[-1]


@pytest.fixture
def sandbox(tmp_path, monkeypatch):
    """Fails the test if it leaves a process or a file."""
    box = Sandbox(tmp_path / "sandbox")
    box.directory.mkdir()
    monkeypatch.setenv("TMPDIR", str(box.directory))
    monkeypatch.setattr(tempfile, "tempdir", str(box.directory))
    yield box
    for runner in box.runners:
        runner.kill()
        runner.communicate()
    assert box.leftovers() == []


@pytest.fixture
def fake_binary(tmp_path, monkeypatch):
    """Replaces the binary with a shell script."""
    def install(script):
        path = tmp_path / "fake"
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)
        monkeypatch.setitem(os.environ, "OTTLA_BIN", str(path))
    return install
