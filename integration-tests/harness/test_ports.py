"""Tests that `free_ports` gives no port to two users."""

import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

HOME = Path(__file__).resolve().parent.parent
RESERVE = "from harness.broker import free_ports; print(*(free_ports(1)[0] for _ in range({})), flush=True); input()"


class Reservations(unittest.TestCase):
    def setUp(self):
        cache = tempfile.TemporaryDirectory()
        self.addCleanup(cache.cleanup)
        # No other test uses this range.
        self.env = {**os.environ, "XDG_CACHE_HOME": cache.name, "INTEGRATION_PORTS": "32100-32500"}

    def reserve(self, count):
        """Returns the ports of a process that lives until the test ends."""
        process = subprocess.Popen([sys.executable, "-c", RESERVE.format(count)], cwd=HOME, env=self.env, text=True,
                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.addCleanup(process.communicate, "\n")
        return process.stdout.readline().split()

    def test_processes_get_different_ports_before_anything_listens(self):
        self.assertEqual(len({*self.reserve(80), *self.reserve(80), *self.reserve(80)}), 240)

    def test_a_long_run_does_not_exhaust_the_range(self):
        self.assertEqual(len(self.reserve(1000)), 1000)
