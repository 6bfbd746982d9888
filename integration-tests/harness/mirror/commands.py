"""The `ottla mirror` commands."""

import http.client
import json
import re
import shlex
import signal
import subprocess
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

from harness import install
from harness.broker import free_ports
from harness.faults.processes import freeze
from harness.mirror.side import SECONDS, Partition, Side
from harness.nodes.health import wait_for
from harness.waiting import eventually

Row = dict[str, Any]


class Mirror:
    """One process of `mirror run`. It has the methods that harness.faults.faults needs of a node."""

    def __init__(self, words: Sequence[object], log: Path) -> None:
        self.words, self.log = words, log
        self.host, self.inside, self.id = "127.0.0.1", [], 0
        self.metrics_port = free_ports(1)[0]
        self.process: subprocess.Popen[bytes] | None = None
        log.write_bytes(b"")

    def launch(self) -> "Mirror":
        line = [*self.inside, *command("run", *self.words, "--metrics", f"{self.host}:{self.metrics_port}")]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return self

    def stop(self) -> None:
        assert self.process.poll() is None, f"the mirror ended by itself: {self.output()[-1000:]}"
        self.process.terminate()
        assert self.process.wait(SECONDS) == 0, self.output()[-1000:]

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def pause(self) -> None:
        freeze(self.process)

    def resume(self) -> None:
        self.process.send_signal(signal.SIGCONT)

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def wait_for_output(self, text: str) -> None:
        wait_for(lambda: [] if text in self.output() else [f"{self.log} lacks {text!r}"], SECONDS)

    def metric(self, series: str) -> float:
        """The value of `ottla_mirror_SERIES`, or -1 while there is none."""
        with closing(http.client.HTTPConnection(self.host, self.metrics_port, timeout=SECONDS)) as connection:
            try:
                connection.request("GET", "/metrics")
            except OSError:
                return -1
            lines = connection.getresponse().read().decode().splitlines()
        return next((float(line.split()[-1]) for line in lines if line.startswith(f"ottla_mirror_{series} ")), -1)


def command(*words: object) -> list[str]:
    return [install.ottla(), "mirror", *map(str, words)]


def between(source: Side, destination: Side) -> list[str]:
    return ["--from", source.address, "-b", destination.address]


def proxied(source: Side, destination: Side) -> list[str]:
    return ["--from", source.proxy.address, "-b", destination.address]


def run(*words: object, code: int | None = 0) -> subprocess.CompletedProcess[str]:
    """Runs a command with JSON output, and checks its exit code unless `code` is `None`."""
    done = subprocess.run(command(*words, "-o", "json"), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=2 * SECONDS)
    assert code in (None, done.returncode), f"{words} exited with {done.returncode}: {done.stderr}{done.stdout[-3000:]}"
    return done


def report(*words: object, code: int | None = 0) -> Row:
    return json.loads(run(*words, code=code).stdout)


def rows(*words: object, code: int | None = 0) -> dict[Partition, Row]:
    output = run(*words, code=code).stdout
    return {(row["topic"], row["partition"]): row for row in json.loads(output)["partitions"]} if output else {}


def wait_for_status(destination: Side, partition: Partition, **expected: object) -> Row:
    row: Row = {}

    def problems() -> list[str]:
        row.update(rows("status", "-b", destination.address, code=None).get(partition, {}))
        return [] if expected.items() <= row.items() else [f"the status of {partition} is {row}, not {expected}"]

    wait_for(problems, SECONDS)
    return row


def wait_for_offsets_problem(destination: Side, *topics: str) -> str:
    """Waits until `status` says that the group offsets wait for all these topics, and returns that line."""
    def naming(lines: list[str]) -> list[str]:
        return [line for line in lines if line.startswith("the group offsets wait for") and all(f"{topic} (" in line for topic in topics)]

    def read() -> list[str]:
        return report("status", "-b", destination.address, code=None)["group_offsets_problems"]

    return naming(eventually(f"status names {topics}", read, naming, SECONDS, interval=0.5))[0]


def suggested(message: str, option: str) -> list[str]:
    """The option with its value, as a shell reads it from the remedy in a message."""
    found = re.search(rf"`[^`]*?({option}[ =][^` ]+)[^`]*`", message)
    assert found, f"the message suggests no {option}: {message}"
    return shlex.split(found[1])


def verify(source: Side, destination: Side, code: int = 0) -> dict[Partition, Row]:
    return rows("verify", *between(source, destination), code=code)


def promote(source: Side, destination: Side, *words: object) -> Row:
    return json.loads(run("promote", *words, *between(source, destination), "--quiet-ms", 300).stdout)


def force(destination: Side, *words: object) -> Row:
    return json.loads(run("promote", *words, "--force", "-b", destination.address).stdout)


def follow(message: str, start: str, destination: Side) -> None:
    """Runs the command of a remedy that begins with these words."""
    found = re.search(rf"`ottla (-b [^`]* {start}[^`]*)`", message)
    assert found, f"the message suggests no `ottla {start}`: {message}"
    subprocess.run([install.ottla(), *shlex.split(found[1])], stdin=subprocess.DEVNULL, check=True, timeout=SECONDS)
    destination.disconnect()


def missing(*words: object, code: int = 1) -> dict[str, str]:
    """The selected topics without a copy, as `status` or `verify` reports them, each with its message."""
    return {row["topic"]: row["message"] for row in report(*words, code=code)["missing_topics"]}
