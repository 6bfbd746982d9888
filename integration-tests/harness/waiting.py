"""Waits for a condition."""

import time


def until(what, condition, seconds=30.0):
    """Polls until `condition` gives something true and returns it."""
    deadline = time.monotonic() + seconds
    while True:
        value = condition()
        if value:
            return value
        if time.monotonic() > deadline:
            raise AssertionError(f"{what}: not within {seconds:.0f} s")
        time.sleep(0.05)
