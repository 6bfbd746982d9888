"""Reports the checks at the end of a long run, where one failure must not hide the others."""

import time
import traceback
from collections.abc import Callable


def passes(name: str, check: Callable[[], object]) -> bool:
    started = time.monotonic()
    try:
        check()
    except Exception as error:  # A check may fail in any way.
        traceback.print_exc()
        print(f"FAIL {name}: {error!r:.400}", flush=True)
        return False
    print(f"PASS {name} ({time.monotonic() - started:.1f} s)", flush=True)
    return True
