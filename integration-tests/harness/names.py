"""Names that differ between test runs, which may share a broker."""

import os
import time

RUN = os.environ.get("INTEGRATION_RUN", f"{os.getpid()}-{int(time.time()) % 100000}")


def fresh(name: str) -> str:
    """A name for a topic or group that no other run uses."""
    return f"it-{RUN}-{name}"
