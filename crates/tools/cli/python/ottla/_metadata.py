"""Reads the broker ids from a node's metadata."""

import socket
import struct

# Metadata version 1 without a client id and for no topics.
_REQUEST = struct.pack(">ihhihi", 14, 3, 1, 0, -1, 0)


def broker_ids(address: str, timeout: float) -> set[int] | None:
    """The brokers in the node's Metadata response; `None` if the node does not respond."""
    host, _, port = address.rpartition(":")
    try:
        with socket.create_connection((host, int(port)), timeout) as connection, connection.makefile("rb") as response:
            connection.sendall(_REQUEST)
            _size, _correlation_id, count = struct.unpack(">iii", response.read(12))
            ids = set()
            for _ in range(count):
                node_id, host_bytes = struct.unpack(">ih", response.read(6))
                response.read(host_bytes)
                _port, rack_bytes = struct.unpack(">ih", response.read(6))
                response.read(max(rack_bytes, 0))
                ids.add(node_id)
            return ids
    except (OSError, struct.error):
        return None
