"""Waits for a condition."""

import time
from collections.abc import Callable
from typing import Any, TypeVar

T = TypeVar("T")
VALUE_CHARS_MAX = 2000


def eventually(what: str, read: Callable[[], T], want: object, seconds: float = 30.0, interval: float = 0.05) -> T:
    """Polls until `read` returns `want`, or a value that the function `want` accepts. Returns that value, or fails with the last one."""
    deadline = time.monotonic() + seconds
    while True:
        value = read()
        if want(value) if callable(want) else value == want:
            return value
        if time.monotonic() > deadline:
            expected = "" if callable(want) else f", expected {want!r:.{VALUE_CHARS_MAX}}"
            raise AssertionError(f"{what}: not within {seconds:.0f} s; the last value was {value!r:.{VALUE_CHARS_MAX}}{expected}")
        time.sleep(interval)


def until(what: str, condition: Callable[[], Any], seconds: float = 30.0) -> Any:
    """Polls until `condition` returns a true value, and returns that. For a comparison, `eventually` reports more."""
    return eventually(what, condition, bool, seconds)
