"""The test run itself: planted faults must fail it, and modules must not affect each other."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from harness.install import HOME
from harness.waiting import until

pytestmark = pytest.mark.tier("system")

PYTEST = "import sys, pytest; from harness import leftovers; leftovers.GRACE_SECONDS = 0; sys.exit(pytest.main())"
HEADER = """import ctypes, os, pathlib, subprocess, tempfile, time, unittest, pytest
pytestmark = pytest.mark.tier("system")
def test_passes(): pass
"""
SHORT = "@pytest.mark.timeout(1)\n"
# The second lock never returns to Python, and keeps the interpreter's lock.
DEADLOCK = "mutex = ctypes.create_string_buffer(64); [ctypes.PyDLL(None).pthread_mutex_lock(mutex) for _ in range(2)]"
FAULTS = {
    "failure": ("def test_it(): assert 1 + 1 == 3", "assert (1 + 1) == 3"),
    "hang": (f"{SHORT}def test_it(): time.sleep(600)", "Timeout"),
    "hang-in-c": (f"{SHORT}def test_it(): {DEADLOCK}", "hung and was killed"),
    "hang-in-setup": (f"@pytest.fixture\ndef slow(): time.sleep(600)\n{SHORT}def test_it(slow): pass", "Timeout"),
    "hang-in-teardown": (f"@pytest.fixture\ndef slow(): yield; {DEADLOCK}\n{SHORT}def test_it(slow): pass", "hung and was killed"),
    "early-exit": ("def test_it(): os._exit(0)", "1 of its tests did not finish"),
    "leftover-process": ("def test_it(): subprocess.Popen(['sleep', '600'], start_new_session=True)", "left behind: the process sleep"),
    "leftover-file": ("def test_it(): tempfile.mkstemp(prefix='planted')", "left behind: the file planted"),
    "skip": ("def test_it(): pytest.skip('planted')", "an unexpected skip"),
    "skip-in-the-harness": ("def test_it(): raise unittest.SkipTest('planted')", "an unexpected skip"),
    "skipped-module": ("pytest.importorskip('planted')", "an unexpected skip"),
    "unknown-marker": ("@pytest.mark.planted\ndef test_it(): pass", "'planted' not found"),
}


def start(directory, *modules, **variables):
    for number, text in enumerate(modules):
        (directory / f"test_{number}.py").write_text(HEADER + text)
    command = [sys.executable, "-c", PYTEST, "-c", HOME / "pytest.ini", "--rootdir=.", "--confcutdir=.", "--junit-xml=junit.xml",
               "-o", "module_logs=logs", "-o", "cache_dir=cache", "-o", f"kill_after={2 if DEADLOCK in modules[0] else 60}", "."]
    env = {**os.environ, "OTTLA_BIN": "unused", "OTTLA_FAIL_ON_SKIP": "1", "SCENARIO": "", **variables}
    return subprocess.Popen(command, cwd=directory, env=env, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


def run(directory, *modules, **variables):
    process = start(directory, *modules, **variables)
    print(process.communicate()[0])
    return process.returncode


@pytest.mark.parametrize(("module", "message"), FAULTS.values(), ids=list(FAULTS))
def test_a_planted_fault_fails_the_run(tmp_path, module, message):
    assert run(tmp_path, module) in (pytest.ExitCode.TESTS_FAILED, pytest.ExitCode.INTERRUPTED)
    assert message in (tmp_path / "junit.xml").read_text()


def test_a_skip_passes_outside_ci(tmp_path):
    assert run(tmp_path, FAULTS["skip"][0], OTTLA_FAIL_ON_SKIP="") == pytest.ExitCode.OK


@pytest.mark.parametrize("scenario", ["no-such-test", "skips"])
def test_a_run_in_which_nothing_passes_fails(tmp_path, scenario):
    module = "def test_skips(): pytest.skip()"
    assert run(tmp_path, module, SCENARIO=scenario, OTTLA_FAIL_ON_SKIP="") == pytest.ExitCode.NO_TESTS_COLLECTED


def test_modules_do_not_share_a_process(tmp_path):
    module = "def test_it(tmp_path): assert 'PLANTED' not in os.environ; os.environ['PLANTED'] = '1'"
    assert run(tmp_path, module, module) == pytest.ExitCode.OK


def test_sigterm_tears_down_the_fixtures(tmp_path):
    process = start(tmp_path, "@pytest.fixture(scope='module')\ndef file(): yield pathlib.Path('running'); os.remove('running')\n"
                              "def test_it(file): file.touch(); time.sleep(600)")
    until("the test runs", Path(tmp_path, "running").exists, 120)
    process.send_signal(signal.SIGTERM)
    process.communicate()
    assert process.returncode == pytest.ExitCode.INTERRUPTED
    assert not Path(tmp_path, "running").exists()


def test_the_wrapper_leaves_no_temporary_file(tmp_path):
    subprocess.run([HOME / "run", "--version"], env={**os.environ, "TMPDIR": str(tmp_path)}, check=True)
    assert not list(tmp_path.iterdir())
