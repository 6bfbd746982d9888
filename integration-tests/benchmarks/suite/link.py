"""Delays the traffic between nodes, in a network namespace of its own. It needs root, but no netem in the kernel.

All nodes and clients use loopback. While a delay is set, routing rules send the packets from and to the inter-broker and
controller listeners through a TUN device, and link.c returns them late. Without a delay no packet leaves loopback.
"""

import ctypes
import fcntl
import functools
import os
import socket
import struct
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness import install
from harness.faults.namespaces import CLONE_NEWNET
from harness.faults.network import IFF_NO_PI, IFF_TUN, TUNSETIFF

from benchmarks.suite import OUTPUT, BenchmarkError, setup

# From <linux/if_tun.h>. With these offloads the device carries up to 64 KiB of segments per packet, without checksums.
IFF_VNET_HDR, TUNSETOFFLOAD, TUN_F_CSUM, TUN_F_TSO4 = 0x4000, 0x400454D0, 0x1, 0x2
DEVICE, TABLE, MTU = "delay", "100", "9000"
SYSCTLS = {
    # Cubic and BBR remember the shortest round trip of a connection, and misread a new delay as congestion.
    "tcp_congestion_control": "reno",
    "tcp_no_metrics_save": "1",
    f"conf/{DEVICE}/route_localnet": "1",
    f"conf/{DEVICE}/accept_local": "1",
    f"conf/{DEVICE}/rp_filter": "0",
    "conf/all/rp_filter": "0",
}
NAMESPACE = "/proc/thread-self/ns/net"


@functools.cache
def build() -> Path:
    setup.require("cc", "ip")
    OUTPUT.mkdir(parents=True, exist_ok=True)
    install.run("cc", "-O2", "-Wall", "-Wextra", "-o", OUTPUT / "link", Path(__file__).with_suffix(".c"))
    return OUTPUT / "link"


class Link:
    def __init__(self, process: "subprocess.Popen[str]") -> None:
        self.process, self.namespace = process, os.readlink(NAMESPACE)

    def ip(self, *words: object) -> None:
        if os.readlink(NAMESPACE) != self.namespace:
            raise BenchmarkError("failed to change a route: the benchmark has left its network namespace")
        install.run("ip", *words)

    def add_port(self, port: int) -> None:
        for direction in ("sport", "dport"):
            self.ip("rule", "add", "preference", 10, "iif", "lo", "ipproto", "tcp", direction, port, "lookup", TABLE)

    @contextmanager
    def delayed(self, round_trip_ms: float, port: int) -> Iterator[None]:
        """Delays packets during the `with` block. A connection to `port`, one of the added ports, verifies the delay."""
        print(round(500 * round_trip_ms), file=self.process.stdin, flush=True)
        self.ip("route", "add", "127.0.0.1", "dev", DEVICE, "src", "127.0.0.1", "table", TABLE)
        try:
            measured = min(handshake_ms(port) for _ in range(3))
            if not round_trip_ms <= measured < 1.25 * round_trip_ms + 10:
                raise BenchmarkError(f"failed to set a round trip of {round_trip_ms} ms: a TCP handshake took {measured:.1f} ms")
            yield
        finally:
            # Packets that overtake the queue would look like a loss, and shrink the congestion window for the next workload.
            print(0, file=self.process.stdin, flush=True)
            time.sleep(round_trip_ms / 1000)
            self.ip("route", "flush", "table", TABLE)


def handshake_ms(port: int) -> float:
    with socket.socket() as connection:
        connection.settimeout(10)
        start = time.monotonic()
        connection.connect(("127.0.0.1", port))
        return 1000 * (time.monotonic() - start)


@contextmanager
def namespace() -> Iterator[Link]:
    """Runs the `with` block, and the processes that it starts, in a new network namespace."""
    program, libc = build(), ctypes.CDLL(None, use_errno=True)
    with ExitStack() as stack:
        original = stack.enter_context(open(NAMESPACE))
        if libc.unshare(CLONE_NEWNET):
            raise BenchmarkError(f"failed to create a network namespace: {os.strerror(ctypes.get_errno())}; run as root")

        @stack.callback
        def leave() -> None:
            if libc.setns(original.fileno(), CLONE_NEWNET):
                raise BenchmarkError(f"failed to leave the network namespace: {os.strerror(ctypes.get_errno())}")

        with open("/dev/net/tun", "r+b", buffering=0) as device:
            fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI | IFF_VNET_HDR))
            fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
            process = stack.enter_context(subprocess.Popen([program, str(device.fileno())], stdin=subprocess.PIPE, text=True,
                                                           pass_fds=[device.fileno()], start_new_session=True))
        # A link does not wait for a core.
        os.setpriority(os.PRIO_PROCESS, process.pid, -20)
        for name, value in SYSCTLS.items():
            Path("/proc/sys/net/ipv4", name).write_text(value)
        link = Link(process)
        link.ip("link", "set", "lo", "up")
        link.ip("link", "set", DEVICE, "mtu", MTU, "txqueuelen", 10_000, "up")
        # With no IPv4 address except loopback, getaddrinfo(AI_ADDRCONFIG) fails for 127.0.0.1, and librdkafka cannot connect.
        link.ip("address", "add", "192.0.2.1/32", "dev", DEVICE)
        # The rules for the ports must precede the rule for local addresses.
        link.ip("rule", "add", "preference", 20, "lookup", "local")
        link.ip("rule", "delete", "preference", 0)
        yield link
