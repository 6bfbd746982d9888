"""Reserves loopback ports, so that concurrent suites do not take the port of a node that is not listening yet or is restarting."""

import fcntl
import functools
import os
import random
import socket
import threading
from collections import deque

from harness import install

# Below the range from which Linux takes the ports of outgoing connections, and above that of the Rust tests.
PORTS = range(*(int(part) for part in os.environ.get("INTEGRATION_PORTS", "20100-32000").split("-")))
# A process keeps only its newest reservations, so that a long run does not exhaust the range.
RESERVED_MAX = len(PORTS) // 4

_reserved: deque[int] = deque()
_lock = threading.Lock()


def reserve(count: int) -> list[int]:
    """Reserves `count` free ports. Returns fewer if the range has no more."""
    found: list[int] = []
    with _lock:
        for port in random.sample(PORTS, len(PORTS)):
            if len(found) == count:
                break
            if port not in _reserved and _try_reserve(port):
                found.append(port)
        _reserved.extend(found)
        while len(_reserved) > max(RESERVED_MAX, count):
            fcntl.lockf(_reservations(), fcntl.LOCK_UN, 1, _reserved.popleft())
    return found


@functools.cache
def _reservations() -> int:
    """Opens the file in which a lock on byte N reserves port N. The kernel releases the locks when a process ends."""
    install.CACHE.mkdir(parents=True, exist_ok=True)
    return os.open(install.CACHE / "ports.lock", os.O_RDWR | os.O_CREAT, 0o666)


def _try_reserve(port: int) -> bool:
    reservations = _reservations()
    try:
        fcntl.lockf(reservations, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind(("127.0.0.1", port))
    except OSError:
        fcntl.lockf(reservations, fcntl.LOCK_UN, 1, port)
        return False
    return True
