"""Forwards IP packets between the TUN devices of nodes, with a delay: router.py DELAYS ADDRESS=DESCRIPTOR...

DELAYS is a JSON object with the seconds by source and target address.
Each line of stdin replaces the routes that lose their packets: a JSON list of `network.Route`. The program ends with
its input. It works on packets, so a dead node refuses connections, and it needs no netem in the kernel.
"""

import bisect
import json
import os
import select
import socket
import struct
import sys
import time
from collections import deque

PACKETS_MAX = 10_000


def forward(delays: dict[str, dict[str, float]], devices: dict[str, int]) -> None:
    queue: deque[tuple[float, int, bytes]] = deque()
    dropped: set[tuple[str, str, int | None]] = set()
    commands = open(0, "rb", buffering=0)
    while True:
        wait = max(queue[0][0] - time.monotonic(), 0) if queue else None
        for ready in select.select([0, *devices.values()], [], [], wait)[0]:
            if ready == 0:
                if not (line := commands.readline()):
                    return
                dropped = set(map(tuple, json.loads(line)))
                continue
            packet = os.read(ready, 1 << 16)
            if packet[0] != 0x45:  # Not IPv4 with a header of 20 bytes.
                continue
            source, target = socket.inet_ntoa(packet[12:16]), socket.inet_ntoa(packet[16:20])
            port, = struct.unpack_from(">H", packet, 22)
            if dropped.isdisjoint([(source, target, None), (source, target, port)]) and len(queue) < PACKETS_MAX:
                bisect.insort(queue, (time.monotonic() + delays[source][target], devices[target], packet), key=lambda entry: entry[0])
        while queue and queue[0][0] <= time.monotonic():
            os.write(*queue.popleft()[1:])


if __name__ == "__main__":
    forward(json.loads(sys.argv[1]), {host: int(device) for host, device in (word.split("=") for word in sys.argv[2:])})
