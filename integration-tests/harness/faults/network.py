"""A network whose nodes can be cut off: each has a network namespace of its own, and a bridge joins them."""

import atexit
import fcntl
import json
import os
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from harness.faults import namespaces

# From <linux/if_tun.h>.
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000


class Route(NamedTuple):
    """Packets from one address to another: all of them, or those to one port."""

    source: str
    target: str
    port: int | None = None


class Network:
    """Takes this program into a new network namespace, which has the bridge and nothing else."""

    def __init__(self):
        namespaces.enter_network()
        self.names = {}
        self.router: subprocess.Popen[str] | None = None
        self.dropped: list[Route] = []
        self.cut_off: set[int] = set()
        atexit.register(self.remove)
        run("ip", "link", "add", "bridge", "type", "bridge")
        run("ip", "address", "add", f"{address(254)}/24", "dev", "bridge")
        run("ip", "link", "set", "bridge", "up")

    def join(self, number):
        """Makes the namespace of a node. Returns its address, and what a command begins with that runs there."""
        name = self.names[number] = f"it-cluster-{os.getpid()}-{number}"
        inside = ["nsenter", f"--net=/run/netns/{name}"]
        run("ip", "netns", "add", name)
        run("ip", "link", "add", f"node{number}", "type", "veth", "peer", "name", "eth0", "netns", name)
        run("ip", "link", "set", f"node{number}", "master", "bridge", "up")
        run(*inside, "ip", "link", "set", "lo", "up")
        run(*inside, "ip", "address", "add", f"{address(number)}/24", "dev", "eth0")
        run(*inside, "ip", "link", "set", "eth0", "up")
        return address(number), inside

    def cut(self, number):
        """What is sent to the node or by it gets lost, and nobody is told."""
        self.cut_off.add(number)
        run("ip", "link", "set", f"node{number}", "down")

    def heal(self, number):
        run("ip", "link", "set", f"node{number}", "up")
        self.cut_off.discard(number)

    def impairs(self, number: int) -> bool:
        """Whether some packets from or to the node are lost."""
        return number in self.cut_off or any(address(number) in route[:2] for route in self.dropped)

    def route(self, delay: float, links: dict[tuple[int, int], float] | None = None) -> None:
        """Sends the packets between nodes through router.py, which delays them. Only clients still use the bridge.

        A delay is in seconds, and applies in each direction. `links` replaces it for some pairs of nodes.
        """
        delays = {address(source): {address(target): delay for target in self.names} for source in self.names}
        for (one, other), seconds in (links or {}).items():
            delays[address(one)][address(other)] = delays[address(other)][address(one)] = seconds
        devices = {}
        for number, name in self.names.items():
            device, inside = f"tun{number}", ["nsenter", f"--net=/run/netns/{name}"]
            descriptor = devices[address(number)] = os.open("/dev/net/tun", os.O_RDWR)
            fcntl.ioctl(descriptor, TUNSETIFF, struct.pack("16sH22x", device.encode(), IFF_TUN | IFF_NO_PI))
            run("ip", "link", "set", device, "netns", name)
            run(*inside, "ip", "link", "set", device, "mtu", "32000", "up")
            for other in self.names.keys() - {number}:
                run(*inside, "ip", "route", "add", address(other), "dev", device, "src", address(number))
        command = [sys.executable, Path(__file__).with_name("router.py"), json.dumps(delays)]
        command += [f"{host}={descriptor}" for host, descriptor in devices.items()]
        self.router = subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=list(devices.values()), text=True)
        for descriptor in devices.values():
            os.close(descriptor)

    @contextmanager
    def dropping(self, routes: list[Route]) -> Iterator[None]:
        """The router drops the packets of these routes during the block."""
        before = self.dropped
        self._drop(before + routes)
        yield
        self._drop(before)

    def _drop(self, routes: list[Route]) -> None:
        self.dropped = routes
        print(json.dumps(routes), file=self.router.stdin, flush=True)

    def remove(self):
        if self.router is not None:
            self.router.kill()
            self.router.wait()
        for name in self.names.values():
            subprocess.run(["ip", "netns", "delete", name], check=False)
        self.names = {}


def address(number):
    return f"10.99.0.{number}"


def run(*command):
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL)
