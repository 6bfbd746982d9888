"""Builds the wheel, and installs it as a user does."""

import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TESTS = ROOT / "crates" / "tools" / "cli" / "python" / "tests"


def user_environment(**variables):
    """The environment without the variables that would replace the installed binary or package."""
    return {**{name: value for name, value in os.environ.items() if name not in ("OTTLA_BIN", "PYTHONPATH")}, **variables}


def run(*command, env, cwd=None):
    """Returns a command's standard output. Its standard error goes to the suite's log."""
    print(*command, file=sys.stderr, flush=True)
    return subprocess.run(command, env=env, cwd=cwd, check=True, text=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE).stdout


def install_in_new_venv(directory, package, env):
    """Installs a package and the requirements of its tests. Returns the interpreter; the environment is not activated."""
    run(sys.executable, "-m", "venv", directory, env=env)
    python = directory / "bin" / "python"
    pip = [python, "-m", "pip", "install", "--disable-pip-version-check"]
    run(*pip, "--requirement", TESTS / "requirements.txt", env=env)
    # pip would cache a wheel that it builds from a commit.
    run(*pip, "--no-cache-dir", package, env=env)
    return python
