"""The example programs of docs/examples/quickstart, as a reader would run them."""

import subprocess
import sys

import pytest

from harness import install
from harness.names import fresh

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("java", "go", "node")]

EXAMPLES = install.examples()
JAVA = [*install.JAVA, "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
        "-cp", f"{install.jars('clients')}:{install.CACHE / 'java'}"]
COMMANDS = {
    "python": [sys.executable, str(EXAMPLES / "quickstart.py")],
    "java": [*JAVA, "Quickstart"],
    "go": [str(install.CACHE / "go" / "quickstart")],
    "node": ["node", str(EXAMPLES / "quickstart.js")],
}


@pytest.mark.parametrize("language", COMMANDS)
def test_example(bootstrap, language):
    topic = fresh(f"quickstart-{language}")
    for _ in range(2):
        done = subprocess.run([*COMMANDS[language], bootstrap, topic], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60)
        assert done.returncode == 0, f"exit status; {done.stderr[-300:]}"
        assert done.stdout.splitlines() == [f"key-{n}: hello {n}" for n in range(3)]
