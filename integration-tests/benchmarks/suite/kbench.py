"""Builds and drives kbench.c, the load generator."""

import functools
import json
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from harness import install

from benchmarks.suite import OUTPUT, BenchmarkError, setup

Properties = Mapping[str, object]

# With idempotence, librdkafka spins on a core while it waits for a response, which takes that core from the slower broker.
# Five requests in flight is the limit of an idempotent producer, and the Java client's default.
PRODUCER: Properties = {
    "acks": "all",
    "max.in.flight": 5,
    "linger.ms": 5,
    "batch.size": 1_000_000,
    "batch.num.messages": 100_000,
    "queue.buffering.max.messages": 500_000,
    "queue.buffering.max.kbytes": 65_536,
    "socket.nagle.disable": "true",
}
IDEMPOTENT: Properties = {"enable.idempotence": "true"}
# By default librdkafka stops fetching for a second whenever its queue is full.
CONSUMER: Properties = {"socket.nagle.disable": "true", "fetch.queue.backoff.ms": 1}


@functools.cache
def build() -> Path:
    """Compiles kbench against the librdkafka in the confluent-kafka wheel."""
    setup.require("cc")
    setup.install_parts("venv")
    venv = install.venv_python().parents[1]
    library = next(venv.glob("lib/*/site-packages/confluent_kafka.libs/librdkafka*"), None)
    if library is None:
        raise BenchmarkError(f"failed to find librdkafka in {venv}: confluent-kafka was not installed from a Linux wheel")
    OUTPUT.mkdir(parents=True, exist_ok=True)
    install.run("cc", "-O2", "-Wall", "-Wextra", "-pthread", "-o", OUTPUT / "kbench", Path(__file__).with_suffix(".c"),
                library, f"-Wl,-rpath,{library.parent}")
    return OUTPUT / "kbench"


class Client:
    """A kbench process that is connected and waits for the start signal."""

    def __init__(self, process: "subprocess.Popen[str]") -> None:
        assert process.stdin and process.stdout and process.stderr
        self.pid, self.stdin, self.stdout, self.stderr = process.pid, process.stdin, process.stdout, process.stderr
        self.read_line()

    def read_line(self) -> str:
        line: str = self.stdout.readline()
        if not line:
            raise BenchmarkError(self.stderr.read().strip() or "kbench exited without a result")
        return line

    def signal(self) -> None:
        """Starts the workload. A second signal stops the `steady` workload."""
        self.stdin.write("\n")
        self.stdin.flush()

    def finish(self) -> dict[str, float]:
        """Sends a signal and waits for the result."""
        self.signal()
        return self.result()

    def result(self) -> dict[str, float]:
        return dict(json.loads(self.read_line()))


@contextmanager
def start(mode: str, address: str, topic: str, *arguments: object,
          producer: Properties | None = None, consumer: Properties | None = None) -> Iterator[Client]:
    command = [str(build()), mode, "-b", address, "-t", topic, *map(str, arguments)]
    for flag, properties in (("-x", {**PRODUCER, **(producer or {})}), ("-y", {**CONSUMER, **(consumer or {})})):
        for name, value in properties.items():
            command += [flag, f"{name}={value}"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield Client(process)
        finally:
            process.kill()
