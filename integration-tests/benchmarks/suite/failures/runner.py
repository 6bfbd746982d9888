"""Runs each schedule in a process with its own network and mount namespaces."""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from harness import install
from benchmarks.suite import BenchmarkError, setup
from benchmarks.suite.failures import BUILD, correlated, results, single, verify
from benchmarks.suite.failures.trial import Trial

Schedule = Callable[[Trial], None]


def name_of(schedule: Schedule) -> str:
    return schedule.__name__.replace("_", "-")


GROUPS = {"One node": single.SCHEDULES, "Correlated": correlated.SCHEDULES}
SCHEDULES = {name_of(schedule): schedule for group in GROUPS.values() for schedule in group}
TITLES = {heading: {name_of(schedule): str(schedule.__doc__).splitlines()[0] for schedule in group} for heading, group in GROUPS.items()}


def prepare(systems: list[str]) -> None:
    if os.geteuid() != 0:
        raise BenchmarkError("failed to create namespaces and loop devices: run this benchmark as root")
    setup.require("cc", "javac", "ip", "unshare", "nsenter", "mkfs.ext4", "fsfreeze")
    setup.ottla()
    setup.install_parts("kafka-clients", *["kafka"] * ("kafka" in systems))
    build_helpers()


def build_helpers() -> None:
    library, producer = (Path(__file__).with_name(name) for name in ("slow_fsync.c", "SteadyProducer.java"))

    def build() -> None:
        BUILD.mkdir(parents=True, exist_ok=True)
        install.run("cc", "-O2", "-Wall", "-Wextra", "-shared", "-fPIC", "-o", BUILD / "slow_fsync.so", library, "-ldl")
        install.run("javac", "-Xlint:all", "-Werror", "-cp", install.jars("clients"), "-d", BUILD, producer)

    install.stamped(BUILD, library, producer, build=build)


def run_all(system: str, names: list[str], output: Path, jobs: int) -> bool:
    """Replaces the results of these schedules. Returns false if one of them gave no result."""
    pending, succeeded = list(names), True
    running: dict[str, subprocess.Popen[bytes]] = {}
    try:
        while pending or running:
            if pending and len(running) < jobs:
                name = pending.pop(0)
                running[name] = _spawn(system, name, output)
            time.sleep(0.5)
            for name in [name for name, process in running.items() if process.poll() is not None]:
                directory = output / system / name
                if running.pop(name).returncode == 0:
                    print("{} {}: gap {} s, lost {}, operator steps {}".format(system, name, *results.cells(directory)), file=sys.stderr)
                else:
                    succeeded = False
                    print(f"failed to run {name} on {system}; see {directory / 'schedule.log'}", file=sys.stderr)
    finally:
        for process in running.values():
            process.terminate()
        for process in running.values():
            process.wait()
    return succeeded


def run_in_namespaces(system: str, name: str, output: Path) -> None:
    for kind in ("net", "mnt"):
        verify(os.readlink(f"/proc/self/ns/{kind}") != os.readlink(f"/proc/{os.getppid()}/ns/{kind}"), f"the {kind} namespace is private")
    directory = output / system / name
    with ExitStack() as cleanup:
        trial = Trial(system, directory, cleanup)
        SCHEDULES[name](trial)
        result = trial.finish()
    result.save(directory)


def _spawn(system: str, name: str, output: Path) -> subprocess.Popen[bytes]:
    directory = output / system / name
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    command = ["unshare", "--net", "--mount", sys.executable, "-m", "benchmarks.failure_schedules", "--in-namespaces",
               "--system", system, "--only", name, "--results", str(output)]
    with open(directory / "schedule.log", "wb") as log:
        # In its own process group the child gets one signal after Ctrl-C; a second one would interrupt its cleanup.
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
