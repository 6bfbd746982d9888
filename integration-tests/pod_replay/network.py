"""The cluster's network: a bridge in the suite's own network namespace, and one more namespace for each pod."""

import ctypes
import ipaddress
import itertools
import json
import os
import subprocess
from pathlib import Path

from harness.faults.network import run
from images.network import Network, wait_for_namespace

CLONE_NEWNS = 0x20000
# Every address is in this range, and pods have a route to nothing else.
CLUSTER = "10.0.0.0/8"
# The fixture in test_helm.py puts 10.0.0.0/24 on the loopback interface: this address, nodes from .10 and load balancers from .100.
HOST = "10.0.0.1"
SERVICES = "10.96.0.0/16"
NAME_SERVER = "10.96.0.10"
PODS = ipaddress.ip_network("10.244.0.0/16")
GATEWAY = PODS[1]
DOMAIN = "cluster.local"

_numbers = itertools.count(2)


def require_isolation() -> None:
    """Fails unless this process is in a network namespace that no packet can leave."""
    assert os.readlink("/proc/self/ns/net") != os.readlink(f"/proc/{os.getppid()}/ns/net"), "not in a network namespace of its own"
    for family in ("-4", "-6"):
        routes = json.loads(subprocess.check_output(["ip", "-json", family, "route", "show", "table", "all"]))
        outside = [route for route in routes if route.get("dev") != "lo"]
        assert not outside, f"the network namespace has routes to other interfaces than lo: {outside}"


def prepare(directory: Path) -> None:
    """Creates the bridge, and makes this process resolve names only through the cluster. Call it before any thread starts."""
    require_isolation()
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS) != 0:
        raise OSError(ctypes.get_errno(), "failed to create a mount namespace")
    run("mount", "--make-rprivate", "/")
    files = {"resolv.conf": f"nameserver {NAME_SERVER}\nsearch {DOMAIN}\n", "nsswitch.conf": "passwd: files\ngroup: files\nhosts: dns\n"}
    for name, text in files.items():
        (directory / name).write_text(text)
        run("mount", "--bind", directory / name, f"/etc/{name}")
    if Path("/run/nscd").is_dir():  # That daemon would resolve names outside.
        run("mount", "-t", "tmpfs", "tmpfs", "/run/nscd")
    Network.configure(os.getpid(), f"route add local {SERVICES} dev lo src {HOST}", "link add pods address 02:42:00:00:00:01 type bridge",
                      f"address add {GATEWAY}/{PODS.prefixlen} dev pods", "link set pods up")


class Sandbox:
    """The network namespace of one pod. Its address was never used before."""

    def __init__(self) -> None:
        number = next(_numbers)
        self.address = str(PODS[number])
        self.process = subprocess.Popen(["unshare", "--net", "sleep", "infinity"], stdin=subprocess.DEVNULL)
        try:
            wait_for_namespace(self.process.pid)
            Network.configure(os.getpid(), f"link add pod{number} type veth peer name eth0 netns {self.process.pid}",
                              f"link set pod{number} master pods up")
            Network.configure(self.process.pid, "link set lo up", "link set eth0 up",
                              f"address add {self.address}/{PODS.prefixlen} dev eth0", f"route add {CLUSTER} via {GATEWAY}")
        except BaseException:
            self.remove()
            raise

    def peers(self) -> set[tuple[str, int]]:
        """The source address and the local port of each connection that the pod has accepted."""
        command = ["nsenter", "-t", str(self.process.pid), "-n", "ss", "--tcp", "--all", "--numeric", "--no-header"]
        rows = [line.split() for line in subprocess.check_output(command, text=True).splitlines()]
        listening = {row[3].rpartition(":")[2] for row in rows if row[0] == "LISTEN"}
        pairs = [(row[4].rpartition(":")[0], row[3].rpartition(":")[2]) for row in rows if row[0] == "ESTAB"]
        return {(source.strip("[]").removeprefix("::ffff:"), int(port)) for source, port in pairs if port in listening}

    def remove(self) -> None:
        self.process.kill()
        self.process.wait()
