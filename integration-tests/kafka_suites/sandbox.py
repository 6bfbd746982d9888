"""Runs workers in namespaces of their own.

The tests resolve host names and connect to arbitrary addresses, so they get only a loopback interface and no DNS. Their processes and
temporary files end with the namespaces.
"""

import json
import os
import select
import subprocess
import tempfile
from pathlib import Path

from kafka_suites.model import CACHE, CRASH, Outcome, Test

# Each sandbox mounts its own tmpfs here.
TEMPORARY = CACHE / "tmp"
BATCH_SECONDS_MAX = 3600

UNSHARE = ["setpriv", "--pdeathsig", "KILL", "unshare", "--map-root-user", "--net", "--uts", "--pid", "--mount-proc", "--kill-child"]
SETUP = """
PATH=$PATH:/usr/sbin:/sbin
ip link set lo up
hostname localhost
mount -t tmpfs tmpfs "$TMPDIR"
cd "$TMPDIR"
echo 'hosts: files' >nsswitch.conf
mount --bind nsswitch.conf /etc/nsswitch.conf
"$@"
"""


def command(*program: str) -> list[str]:
    TEMPORARY.mkdir(parents=True, exist_ok=True)
    return [*UNSHARE, "env", f"TMPDIR={TEMPORARY}", "sh", "-ec", SETUP, "sandbox", *program]


class Worker:
    """A sandboxed process that runs one batch after another."""

    def __init__(self, program: tuple[str, ...]) -> None:
        self.program = program
        self.output = tempfile.TemporaryFile(buffering=0)
        self.process = subprocess.Popen(command(*program), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self.output)

    def run(self, batch: list[Test], log: Path) -> list[Outcome]:
        assert self.process.stdin and self.process.stdout
        try:
            os.write(self.process.stdin.fileno(), json.dumps([test.selector for test in batch]).encode() + b"\n")
            if not select.select([self.process.stdout], [], [], BATCH_SECONDS_MAX)[0]:
                raise TimeoutError(f"no result within {BATCH_SECONDS_MAX} s")
            outcomes: list[Outcome] = json.loads(self.process.stdout.readline())
        except (OSError, ValueError) as error:
            self.kill()
            outcomes = [Outcome(test=test.name, status="fail", detail=f"{CRASH} the worker failed: {error}; see {log}") for test in batch]
        self.output.seek(0)
        log.write_bytes(self.output.read())
        self.output.seek(0)
        self.output.truncate()
        return outcomes

    def can_run(self, test: Test) -> bool:
        return self.program == test.worker and self.process.poll() is None

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
