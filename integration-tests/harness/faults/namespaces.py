"""Moves the calling thread, and all that it starts later, into new Linux namespaces. There is no way back."""

import ctypes
import os
import subprocess
from pathlib import Path

# From <sched.h>.
CLONE_NEWNS, CLONE_NEWUSER, CLONE_NEWNET = 0x20000, 0x10000000, 0x40000000


def enter_network(*addresses: str) -> None:
    """The new network has only a loopback device, with these additional addresses."""
    unshare(CLONE_NEWNET, "a network namespace needs root")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for address in addresses:
        subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)


def enter_mounts() -> None:
    """Lets any user mount a tmpfs that only this process and its children see. The process must have one thread."""
    maps = {"setgroups": "deny", "uid_map": f"0 {os.geteuid()} 1", "gid_map": f"0 {os.getegid()} 1"}
    unshare(CLONE_NEWUSER | CLONE_NEWNS, "failed to create a user namespace")
    for name, text in maps.items():
        Path("/proc/self", name).write_text(text)
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)


def unshare(flags: int, error: str) -> None:
    if ctypes.CDLL(None, use_errno=True).unshare(flags) != 0:
        raise OSError(ctypes.get_errno(), error)
