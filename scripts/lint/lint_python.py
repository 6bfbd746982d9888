"""Lints the Python programs of this repository with ruff (.ruff.toml), and checks the annotated scripts with mypy."""

import os
import subprocess
import sys
from pathlib import Path

from harness import install

ROOT = Path(__file__).resolve().parents[2]

# New scripts belong here; tests need no annotations.
TYPED = ["scripts/lint/check-links", "scripts/lint/check-portability", "scripts/test/sim-coverage", "scripts/test/sim-mutations", "scripts/test/sync-mutations",
         "scripts/stability/check", "scripts/stability", "scripts/stability/print-invocation", "scripts/stability/mutations",
         "scripts/lint/module-graph", "scripts/release/notices", "scripts/release/site", "scripts/setup/test-tool"]


def is_python(path):
    """Programs have no extension."""
    if path.suffix:
        return path.suffix == ".py"
    with open(path, "rb") as file:
        first = file.readline()
    return first.startswith(b"#!") and b"python" in first


def main():
    install.install(["lint"])
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    files = [ROOT / name for name in listed.decode().split("\0") if name]
    files = [path for path in files if path.is_file() and is_python(path)]
    tool = install.venv_python().with_name
    benchmarks = [path for path in files if path.is_relative_to(ROOT / "integration-tests/benchmarks")]
    mypy = [tool("mypy"), "--strict", "--scripts-are-modules", "--no-error-summary", "--cache-dir=/dev/null"]
    commands = [[tool("ruff"), "check", "--quiet", *files],
                [*mypy, *TYPED],
                [*mypy, "--python-version=3.10", f"--python-executable={install.CACHE / 'pytest' / 'bin' / 'python'}", "crates/cli/python/ottla"],
                # The benchmarks call the harness, which is test code without annotations.
                [*mypy, "--follow-imports=silent", "--allow-untyped-calls", "--implicit-reexport", "scripts/check-chart", *benchmarks,
                 "integration-tests/pod_replay", "integration-tests/kafka_suites", "integration-tests/harness/ports.py",
                 "integration-tests/harness/maintenance.py", "integration-tests/harness/steady_load.py",
                 "integration-tests/harness/dead_letters.py", "integration-tests/system_tests", "scripts/lint/lint_java.py"]]
    env = {**os.environ, "MYPYPATH": os.pathsep.join([str(ROOT / "integration-tests"), str(ROOT / "crates" / "cli" / "python")])}
    return int(any(subprocess.run(command, cwd=ROOT, env=env).returncode for command in commands))


if __name__ == "__main__":
    sys.exit(main())
