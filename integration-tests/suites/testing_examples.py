"""The examples of docs/examples/testing, run by each language's own test runner."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from harness import install
from harness.report import expect, expect_in, run_scenarios, scenario, scenarios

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


@scenarios("passes", RUNNERS)
def passes(language):
    code, output = run_example(language)
    expect(code, 0, f"{output[-2000:]}; exit status")
    expect_in(RUNNERS[language][1], output)


@scenarios("a-bad-setting-shows-the-message", ["java", "go", "node"])
def bad_setting(language):
    code, output = run_example(language, partitions="many")
    expect(code, 1, f"{output[-2000:]}; exit status")
    expect_in("ottla: configuration: ", output)


@scenario
def the_go_example_passes_vet():
    install.run("go", "vet", cwd=EXAMPLES / "go", env={**os.environ, "CGO_ENABLED": "0"})


if __name__ == "__main__":
    if os.environ.get("INTEGRATION_KIND") == "kafka":
        print("SKIP all: the examples start Ottla")
    else:
        run_scenarios()
