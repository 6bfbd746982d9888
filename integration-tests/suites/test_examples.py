"""The messaging patterns of docs/examples, as a reader would run them: each prints what its README shows."""

import re
import subprocess
import sys

import pytest

from harness.install import HOME
from harness.names import fresh

pytestmark = pytest.mark.tier("system")

EXAMPLES = HOME.parent / "docs" / "examples"
PATTERNS = sorted(path.parent.name for path in EXAMPLES.glob("*/example.py"))


@pytest.mark.parametrize("name", PATTERNS)
def test_pattern(bootstrap, name):
    shown = re.search(r"```text\n(.*?)```", (EXAMPLES / name / "README.md").read_text(), re.DOTALL).group(1)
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
