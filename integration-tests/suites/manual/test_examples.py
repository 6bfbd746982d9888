"""The messaging patterns of docs/examples, as a reader would run them: each prints what its README shows."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from harness import install
from harness.install import HOME
from harness.names import fresh

pytestmark = pytest.mark.tier("system")

EXAMPLES = HOME.parent / "docs" / "examples"
PATTERNS = sorted(path.parent.name for path in EXAMPLES.glob("*/example.py"))


@pytest.mark.parametrize("name", PATTERNS)
def test_pattern(pytestconfig, bootstrap, name):
    shown = re.search(r"```text\n(.*?)```", (EXAMPLES / name / "README.md").read_text(), re.DOTALL).group(1)
    if name == "work-queue" and pytestconfig.option.kind == "kafka":
        pytest.skip("Apache Kafka has no retry backoff")
    topic = fresh(f"pattern-{name}")
    for _ in range(2):
        done = subprocess.run(
            [sys.executable, EXAMPLES / name / "example.py", bootstrap, topic],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=90,
        )
        assert done.returncode == 0, f"exit status; {done.stderr[-300:]}"
        assert done.stdout == shown, "output"


@pytest.mark.ottla_only("the retry backoff")
@pytest.mark.parametrize("name", ["dead-letter", "work-queue"])
def test_the_repair_runs_as_typed(node, name, tmp_path):
    text = (EXAMPLES / name / "README.md").read_text().replace("localhost:9092", node.address)
    (tmp_path / "ottla").symlink_to(Path(install.ottla()).resolve())
    path = f"{Path(sys.executable).parent}:{tmp_path}:{os.environ['PATH']}"
    for commands, shown in re.findall(r"```sh\n(.*?)```(?:\n\n```text\n(.*?)```)?", text, re.DOTALL):
        done = subprocess.run(["bash", "-ec", re.sub("pip install.*", "", commands)], cwd=EXAMPLES / name, stdin=subprocess.DEVNULL,
                              env={**os.environ, "PATH": path, "OTTLA_BROKERS": node.address}, capture_output=True, text=True, timeout=90)
        assert (done.returncode, done.stdout.endswith(shown)) == (0, True), f"{commands}{done.stdout}{done.stderr[-300:]}"
