"""Runs parts of the tests (targets of the Makefile) one after the other and prints the minutes that each took.

Ends with 1 at the first part that fails, or that leaves a process or a file in the temporary directory.
"""

import argparse
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import IO

from harness.leftovers import Part, minutes

ROOT = Path(__file__).resolve().parents[2]

Times = list[tuple[str, float]]


def run(name: str, times: Times, niceness: int = 0, output: IO[str] | None = None) -> bool:
    """Runs one part, and returns whether it passed."""
    part, began = Part(), time.monotonic()
    command = ["nice", "-n", str(niceness), "make", "--no-print-directory", name]
    try:
        code = subprocess.run(command, cwd=ROOT, env=part.env, stdout=output, stderr=output).returncode
    finally:
        left = part.end()
    times.append((f"{name}, in the background" if output else name, time.monotonic() - began))
    for what in left:
        print(f"error: {name} left {what} behind", file=sys.stderr)
    if code != 0 or left:
        print(f"error: {name} failed", file=sys.stderr)
    return code == 0 and not left


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="+", metavar="PART")
    parser.add_argument("--background", metavar="PART", help="run beside the others at the lowest priority; its output comes last")
    parser.add_argument("--keep-going", action="store_true", help="run the remaining parts after a failure")
    options = parser.parse_args()
    times: Times = []
    with tempfile.TemporaryFile("w+", errors="replace") as output, ThreadPoolExecutor(1) as pool:
        background = pool.submit(run, options.background, times, 19, output) if options.background else None
        results = (run(name, times) for name in options.parts)
        passed = all(list(results) if options.keep_going else results)
        if background:
            # The output of a part that passed must not bury another's failure.
            if not background.result() or passed:
                output.seek(0)
                print(output.read(), end="")
            passed &= background.result()
    print(minutes(times), flush=True)
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
