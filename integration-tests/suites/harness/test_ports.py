"""Tests that `free_ports` gives no port to two users."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.tier("system")

HOME = Path(__file__).resolve().parents[2]
RESERVE = "from harness.broker import free_ports; print(*(free_ports(1)[0] for _ in range({})), flush=True); input()"


@pytest.fixture
def reserve(request, tmp_path):
    """Returns the ports of a process that lives until the test ends."""
    # No other test uses this range.
    env = {**os.environ, "XDG_CACHE_HOME": str(tmp_path), "INTEGRATION_PORTS": "32100-32500"}

    def start(count):
        process = subprocess.Popen([sys.executable, "-c", RESERVE.format(count)], cwd=HOME, env=env, text=True,
                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        request.addfinalizer(lambda: process.communicate("\n"))
        return process.stdout.readline().split()
    return start


def test_processes_get_different_ports_before_anything_listens(reserve):
    assert len({*reserve(80), *reserve(80), *reserve(80)}) == 240


def test_a_long_run_does_not_exhaust_the_range(reserve):
    assert len(reserve(1000)) == 1000
