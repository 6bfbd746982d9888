"""What one node reports about its own health issues: on its admin listener, in its log and through `ottla doctor`."""

import json
import os
import subprocess
import tempfile
import urllib.error
import urllib.request

from harness.broker import Broker
from harness.waiting import until


def page(node: Broker, path: str) -> str:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{node.admin_port}{path}", timeout=10) as response:
            return response.read().decode()
    except urllib.error.HTTPError as error:
        return error.read().decode()


def issues(node: Broker, cause: str) -> list[str]:
    """The messages of the node's current issues with this cause."""
    return [line.split(f"{cause}: ", 1)[1] for line in page(node, "/readyz").splitlines() if f"{cause}: " in line]


def doctor(node: Broker) -> subprocess.CompletedProcess[str]:
    with tempfile.TemporaryDirectory() as directory:
        command = [os.environ["OTTLA_BIN"], "doctor", "-b", node.address, "--admin", f"127.0.0.1:{node.admin_port}",
                   "--data-dir", directory, "-o", "json"]
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60)


def expect_reported(node: Broker, cause: str, part: str, seconds: float = 45) -> None:
    """Waits until `/readyz`, the metrics, the log and `ottla doctor` report an issue whose message contains `part`."""
    try:
        until(f"a {cause} issue with {part!r}", lambda: any(part in message for message in issues(node, cause)), seconds)
    except AssertionError as error:
        raise AssertionError(f"{error}; /readyz: {page(node, '/readyz')}") from None
    until(f"{cause} in the metrics", lambda: any(
        line.startswith(f'ottla_troubles{{cause="{cause}"}}') and not line.endswith(" 0") for line in page(node, "/metrics").splitlines()))
    until(f"{cause} in the log", lambda: any(
        "WARN" in line and cause in line and part in line for line in node.log.read_text(errors="replace").splitlines()))
    until(f"{cause} in the doctor's report", lambda: any(
        row["result"] in ("FAILED", "WARNING") and part in row["found"] for row in json.loads(doctor(node).stdout)))


def expect_resolved(node: Broker, cause: str, seconds: float = 45) -> None:
    until(f"the {cause} issues are resolved", lambda: not issues(node, cause), seconds)
