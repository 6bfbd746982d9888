"""Process 1 of the node. It hides the host's state and settings from the kubelet, and runs the programs in programs.json.

It starts in new mount, PID, cgroup, UTS and IPC namespaces, so all of the node's processes and mounts end with it.
"""

import json
import os
import socket
import subprocess
import sys
import time
from pathlib import Path

NAME = "machine"
# The kubelet changes these settings of the whole kernel, unless they have these values.
KUBELET_SETTINGS = {"vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1,
                    "kernel/keys/root_maxkeys": 1_000_000, "kernel/keys/root_maxbytes": 25_000_000}
SMALL_VOLUME = "size=160m,mode=755"


def hierarchies() -> dict[str, str]:
    """The path of this process's cgroup, by the controllers of each hierarchy. Those of version 2 are empty."""
    rows = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return {controllers: path for _, controllers, path in rows}


def mount_point(controllers: str) -> Path:
    return Path("/sys/fs/cgroup", controllers.removeprefix("name=") or "unified")


def mount(*arguments: object) -> None:
    subprocess.run(["mount", *map(str, arguments)], check=True)


def mount_cgroups() -> None:
    """A new mount shows only the cgroups below the root of this namespace, and the devices of this network."""
    subprocess.run(["umount", "--lazy", "--recursive", "/sys"], check=True)
    mount("--types=sysfs", "--read-only", "sysfs", "/sys")
    mount("--types=tmpfs", "tmpfs", "/sys/fs/cgroup")
    for controllers in hierarchies():
        (target := mount_point(controllers)).mkdir()
        if not controllers:
            mount("--types=cgroup2", "cgroup2", target)
        elif controllers.startswith("name="):
            mount("--types=cgroup", f"--options=none,{controllers}", "cgroup", target)
        else:
            mount("--types=cgroup", f"--options={controllers}", "cgroup", target)


def protect_kernel_settings() -> None:
    """Only the network's settings stay writable, because they belong to the namespace."""
    for path in ("/proc/sys", "/proc/sys/net"):
        mount("--bind", path, path)
    mount("--options=remount,bind,ro", "/proc/sys")
    for name, value in KUBELET_SETTINGS.items():
        (file := Path("/run", name.replace("/", "-"))).write_text(f"{value}\n")
        mount("--bind", file, f"/proc/sys/{name}")


def start(command: list[str]) -> tuple[int, str]:
    with open(f"logs/{command[0]}.log", "ab") as log:
        return subprocess.Popen(command, stdout=log, stderr=log).pid, command[0]


def wait_until_it_succeeds(*command: str) -> None:
    """The parent process has the deadline."""
    while subprocess.run(command, capture_output=True).returncode:
        time.sleep(0.5)


def main() -> int:
    assert os.getpid() == 1, "this program runs only in a PID namespace of its own"
    socket.sethostname(NAME)
    mount_cgroups()
    mount("--types=tmpfs", "tmpfs", "/run")
    for name in ("lib", "log"):
        mount("--bind", f"var/{name}", f"/var/{name}")
    for volume in Path("volumes").glob("small-*"):
        mount("--types=tmpfs", f"--options={SMALL_VOLUME}", "tmpfs", volume)
    protect_kernel_settings()
    mount("--make-rshared", "/")  # The kubelet needs that. No mount of the host is among the peers.
    programs = json.loads(Path("programs.json").read_text())
    running = dict(map(start, programs["servers"]))
    wait_until_it_succeeds("ctr", "version")
    for archive in Path("images").glob("*.tar"):
        subprocess.run(["ctr", "--namespace=k8s.io", "images", "import", archive], check=True)
    wait_until_it_succeeds("kubectl", "get", "--raw=/readyz")
    running |= map(start, programs["clients"])
    while True:
        pid, status = os.wait()
        if pid in running:
            print(f"{running[pid]} exited with the status {status}", file=sys.stderr)
            return 1


if __name__ == "__main__":
    sys.exit(main())
