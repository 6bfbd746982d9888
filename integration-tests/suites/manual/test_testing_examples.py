"""The examples of docs/examples/testing, run by each language's own test runner."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from harness import install

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("java", "go", "node"), pytest.mark.ottla_only("the examples start Ottla")]

EXAMPLES = install.examples().with_name("testing")
MAVEN = ["mvn", "-B", "test", "-DargLine=-XX:-UsePerfData -XX:TieredStopAtLevel=1"]
# The command, and the output that shows that it ran the test.
RUNNERS = {
    "java": (MAVEN, "Tests run: 4, Failures: 0"),
    "spring": (MAVEN, "Tests run: 5, Failures: 0"),
    "go": (["go", "test", "-count=1", "-v"], "--- PASS"),
    "node": (["node", "--test", "--test-reporter=tap"], "# pass 1"),
}


def run_example(language, partitions="3"):
    """Runs a copy of the example with this value of num.partitions. Returns the exit code and the output."""
    with tempfile.TemporaryDirectory() as directory:
        copy = Path(directory, language)
        shutil.copytree(EXAMPLES, directory, dirs_exist_ok=True, ignore=shutil.ignore_patterns("target", "node_modules"))
        wrapper = Path(directory, "ottla")
        wrapper.write_text('#!/bin/sh\nexec "$REAL_OTTLA" "$@" --set "num.partitions=$PARTITIONS"\n')
        wrapper.chmod(0o755)
        env = {**os.environ, "REAL_OTTLA": os.path.abspath(install.ottla()), "OTTLA_BIN": str(wrapper), "PARTITIONS": partitions,
               "CGO_ENABLED": "0", "MAVEN_OPTS": f"{os.environ.get('MAVEN_OPTS', '')} -XX:TieredStopAtLevel=1"}
        done = subprocess.run(RUNNERS[language][0], cwd=copy, env=env, text=True, timeout=200,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        return done.returncode, done.stdout


@pytest.mark.parametrize("language", RUNNERS)
def test_passes(language):
    code, output = run_example(language)
    assert code == 0, f"{output[-2000:]}; exit status"
    assert RUNNERS[language][1] in output


@pytest.mark.parametrize("language", ["java", "go", "node"])
def test_a_bad_setting_shows_the_message(language):
    code, output = run_example(language, partitions="many")
    assert code == 1, f"{output[-2000:]}; exit status"
    assert "ottla: configuration: " in output


def test_the_go_example_passes_vet():
    install.run("go", "vet", cwd=EXAMPLES / "go", env={**os.environ, "CGO_ENABLED": "0"})
