"""Stands in for `systemctl` on the machines of `harness/manual/machines.py`. Every unit runs the node of $MACHINE."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path


def pid_of(home):
    """The node's process id, or None if it does not run."""
    try:
        pid = int((home / "pid").read_text())
        return pid if str(home).encode() in Path(f"/proc/{pid}/cmdline").read_bytes() else None
    except (OSError, ValueError):
        return None


def stop(home, how=signal.SIGTERM):
    if pid := pid_of(home):
        os.kill(pid, how)
    while pid_of(home):
        time.sleep(0.05)


def start(home, blocks=True):
    """Starts the node and, like a unit of `Type=notify`, waits until it is ready. Returns whether it is."""
    if pid_of(home):
        return True
    with open(home / "log", "ab") as log:
        begin = log.tell()
        command = [os.environ["OTTLA_BIN"], "start", "--config", home / "etc" / "server.properties"]
        node = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    (home / "pid").write_text(str(node.pid))
    deadline = time.monotonic() + 90
    while blocks and b"ready after" not in (home / "log").read_bytes()[begin:]:
        if node.poll() is not None or time.monotonic() > deadline:
            print((home / "log").read_text()[-2000:], file=sys.stderr)
            return False
        time.sleep(0.05)
    return True


def main(verb, *arguments):
    home = Path(os.environ["MACHINES"], os.environ["MACHINE"])
    if verb in ("stop", "restart"):
        stop(home)
    return 0 if verb == "stop" or start(home, "--no-block" not in arguments) else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
