"""Lints the Python programs of this repository with ruff (.ruff.toml), and checks the annotated scripts with mypy."""

import os
import subprocess
import sys
from pathlib import Path

from harness import install

ROOT = Path(__file__).resolve().parents[2]

# mypy checks every other script. Tests need no annotations.
UNTYPED = {"crate-graph", "lint_javascript.py", "lint_python.py"}
# These call the harness, which is test code without annotations.
USE_HARNESS = ["scripts/lint/lint_java.py", "scripts/test/parts.py", "integration-tests/benchmarks"]


def is_python(path):
    """Programs have no extension."""
    if path.suffix:
        return path.suffix == ".py"
    with open(path, "rb") as file:
        first = file.readline()
    return first.startswith(b"#!") and b"python" in first


def main():
    install.install(["venv", "pytest"])
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    files = [ROOT / name for name in listed.decode().split("\0") if name]
    files = [path for path in files if path.is_file() and is_python(path)]
    tool = install.venv_python().with_name
    with_harness = [path for path in files if any(path.is_relative_to(ROOT / name) for name in USE_HARNESS)]
    typed = [path for path in files if path.is_relative_to(ROOT / "scripts") and path.name not in UNTYPED and path not in with_harness]
    mypy = [tool("mypy"), "--strict", "--scripts-are-modules", "--no-error-summary", "--cache-dir=/dev/null"]
    commands = [[tool("ruff"), "check", "--quiet", *files],
                [*mypy, *typed],
                [*mypy, f"--python-executable={install.CACHE / 'pytest' / 'bin' / 'python'}", "crates/tools/cli/python/ottla"],
                [*mypy, "--follow-imports=silent", "--allow-untyped-calls", "--implicit-reexport", *with_harness,
                 "integration-tests/pod_replay", "integration-tests/real_kubernetes", "integration-tests/kafka_suites",
                 "integration-tests/harness/ports.py", "integration-tests/clients/errors",
                 "integration-tests/harness/workloads/maintenance.py", "integration-tests/harness/workloads/steady_load.py",
                 "integration-tests/harness/queues/dead_letters.py", "integration-tests/kafka_ducktape", "integration-tests/plugins",
                 "integration-tests/programs/__main__.py", "integration-tests/programs/_checks.py", "integration-tests/run",
                 "integration-tests/harness/tiered/restore_sequence", "integration-tests/harness/stores/ceph.py",
                 "integration-tests/harness/queues/queue_workers.py", "integration-tests/clients/queues/queue_worker.py",
                 *(f"integration-tests/harness/{name}.py"
                   for name in ("clients/client_scenarios", "clients/wire", "faults/namespaces", "names", "text"))]]
    env = {**os.environ, "MYPYPATH": os.pathsep.join([str(ROOT / "integration-tests"), str(ROOT / "crates" / "tools" / "cli" / "python")])}
    return int(any(subprocess.run(command, cwd=ROOT, env=env).returncode for command in commands))


if __name__ == "__main__":
    sys.exit(main())
