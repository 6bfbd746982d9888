"""Builds the wheel, installs it outside the checkout and runs the Python package's tests against it."""

import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from harness.wheels import ROOT, TESTS, install_in_new_venv, run, user_environment
from plugins import fail_on_skip

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.timeout(900),
    pytest.mark.exclusive("maturin moves the binary under test away while it builds"),
]


def test_the_installed_package_passes_its_tests(scenario_filter):
    # The session has built this profile, so Cargo has nothing to compile.
    env = user_environment(PROFILE="optimized")
    with tempfile.TemporaryDirectory(prefix="integration-wheel-") as directory:
        place = Path(directory)
        wheel = run(ROOT / "scripts/release/wheel", place, env=env).strip()
        python = install_in_new_venv(place / "venv", wheel, env)
        shutil.copytree(TESTS, place / "tests", ignore=shutil.ignore_patterns("__pycache__"))
        shutil.copy(fail_on_skip.__file__, place)
        command = [python, "-m", "pytest", "-p", "fail_on_skip", "--basetemp", place / "tmp", "-k", scenario_filter.replace("-", "_"),
                   f"--junit-xml={ROOT}/.build/junit/python-package.xml", "tests"]
        code = subprocess.run(command, cwd=place, env=env, stdin=subprocess.DEVNULL).returncode
    assert code == 0
