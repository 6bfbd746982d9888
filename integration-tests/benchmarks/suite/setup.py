"""Builds and installs what the benchmarks run."""

import os
import shutil
import subprocess

from harness import install

from benchmarks.suite import ROOT, BenchmarkError

UNKNOWN_COMMIT = "unknown"


def require(*programs: str) -> None:
    missing = [program for program in programs if shutil.which(program) is None]
    if missing:
        raise BenchmarkError(f"failed to find {', '.join(missing)} on PATH; install the missing programs and run again")


def install_parts(*parts: str) -> None:
    """Installs parts of the integration tests' cache, such as "venv" and "kafka"."""
    install.CACHE.mkdir(parents=True, exist_ok=True)
    for part in parts:
        install.PARTS[part]()


def release_binary(variable: str, name: str, *selection: str) -> str:
    """Returns the binary that the environment variable names. If it is unset, builds the release binary and sets it."""
    if variable not in os.environ:
        if subprocess.run(["cargo", "build", "--release", *selection, "--bin", name], cwd=ROOT).returncode:
            raise BenchmarkError(f"failed to build {name}; see the output of cargo")
        os.environ[variable] = str(ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "release" / name)
    if shutil.which(os.environ[variable]) is None:
        raise BenchmarkError(f"failed to run {variable}={os.environ[variable]}: not an executable file")
    return os.environ[variable]


def commit() -> str:
    """The commit of the measured binary, or UNKNOWN_COMMIT. Call it before `ottla`."""
    if "OTTLA_BIN" in os.environ or shutil.which("git") is None:
        return os.environ.get("OTTLA_COMMIT", UNKNOWN_COMMIT)
    described = subprocess.run(["git", "describe", "--always", "--dirty"], cwd=ROOT, capture_output=True, text=True)
    return described.stdout.strip() or UNKNOWN_COMMIT


def ottla() -> str:
    return release_binary("OTTLA_BIN", "ottla")


def ottla_bench() -> str:
    return release_binary("OTTLA_BENCH_BIN", "ottla-bench", "--package", "ottla-bench")
