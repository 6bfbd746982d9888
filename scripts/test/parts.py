"""Runs parts of the tests (targets of the Makefile) one after the other, and prints the wall and CPU minutes of each.

Ends with 1 at the first part that fails, or that leaves a process or a file in the temporary directory.
"""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import IO

from harness.leftovers import Part
from harness.usage import Usage, table

ROOT = Path(__file__).resolve().parents[2]


class Run:
    """One running part. With `output`, it runs in the background."""

    def __init__(self, name: str, output: IO[str] | None, niceness: int) -> None:
        self.name, self.label = name, f"{name}, in the background" if output else name
        self.part, self.began = Part(), time.monotonic()
        self.is_cancelled = False
        command = ["nice", "-n", str(niceness), "make", "--no-print-directory", name]
        self.process = subprocess.Popen(command, cwd=ROOT, env=self.part.env, stdout=output, stderr=output, start_new_session=bool(output))
        if output:
            # Linux may share the CPU equally between sessions, whatever the priority of their processes. Each broker has its own.
            with suppress(OSError):
                Path(f"/proc/{self.process.pid}/autogroup").write_text(str(niceness))

    def finish(self, usage: dict[str, Usage]) -> bool:
        """Waits for the part, adds it to `usage`, and returns False if it failed. A cancelled part has not failed."""
        try:
            _, status, resources = os.wait4(self.process.pid, 0)
            self.process.returncode = os.waitstatus_to_exitcode(status)
        finally:
            left = self.part.end()
        if self.is_cancelled:
            return True
        usage[self.label] = Usage(time.monotonic() - self.began, resources.ru_utime + resources.ru_stime)
        for what in left:
            print(f"error: {self.name} left {what} behind", file=sys.stderr)
        if self.process.returncode != 0 or left:
            print(f"error: {self.name} failed", file=sys.stderr)
        return self.process.returncode == 0 and not left

    def cancel(self) -> None:
        """Ends a part in the background. It has a session of its own, so Ctrl-C does not reach it."""
        if self.process.returncode is None:
            self.is_cancelled = True
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGTERM)


class Sequence:
    """Parts that run one after the other."""

    def __init__(self, names: list[str], keep_going: bool, output: IO[str] | None = None, niceness: int = 0) -> None:
        self.names, self.keep_going = names, keep_going
        self.output, self.niceness = output, niceness
        self.current: Run | None = None
        self.is_cancelled, self.lock = False, threading.Lock()

    def run(self, usage: dict[str, Usage]) -> bool:
        """Returns whether no part has failed."""
        passed = True
        for name in self.names:
            with self.lock:
                if self.is_cancelled or not (passed or self.keep_going):
                    break
                self.current = Run(name, self.output, self.niceness)
            passed &= self.current.finish(usage)
        return passed

    def cancel(self) -> None:
        with self.lock:
            self.is_cancelled = True
            if self.current:
                self.current.cancel()


def run(options: argparse.Namespace, usage: dict[str, Usage]) -> bool:
    with tempfile.TemporaryFile("w+", errors="replace") as output, ThreadPoolExecutor(1) as pool:
        background = Sequence(options.background, options.keep_going, output, options.nice)
        result = pool.submit(background.run, usage)
        try:
            passed = Sequence(options.parts, options.keep_going).run(usage)
            if passed or options.keep_going:
                result.result()
        finally:
            background.cancel()
        # The output of a part that has not failed must not bury another's failure.
        if not result.result() or passed:
            output.seek(0)
            print(output.read(), end="")
        return passed and result.result()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="+", metavar="PART")
    parser.add_argument("--background", action="append", default=[], metavar="PART",
                        help="run beside the others, in turn if repeated; the output comes last")
    parser.add_argument("--nice", type=int, default=19, help="the niceness of the background (default: 19, the lowest priority)")
    parser.add_argument("--keep-going", action="store_true", help="run the remaining parts after a failure")
    options = parser.parse_args()
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    usage: dict[str, Usage] = {}
    began = time.monotonic()
    passed = run(options, usage)
    total = Usage(time.monotonic() - began, sum(part.cpu for part in usage.values()))
    print(table(usage | {"total": total}), flush=True)
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
