"""A member of a streams group that only sends heartbeats, for tests that need such a group without a JVM."""

import socket
import struct

from harness.clients.wire import request_header

STREAMS_GROUP_HEARTBEAT = 88
NULL, NO_TAGS = b"\0", b"\0"


def array(*items):
    """A compact array of fewer than 127 items."""
    return bytes([len(items) + 1]) + b"".join(items)


def string(text):
    """A compact string of fewer than 127 bytes."""
    return bytes([len(text) + 1]) + text.encode()


class StreamsMember:
    """Joins with one subtopology, which reads `topic` and has one changelog topic."""

    def __init__(self, broker, group, topic, changelog):
        self.address, self.group, self.epoch = (broker.host, broker.port), group, 0
        store = string(changelog) + struct.pack(">ih", 0, 0) + array() + NO_TAGS
        subtopology = string("0") + array(string(topic)) + array() + array(store) + array() * 3 + NO_TAGS
        self.topology = b"\1" + struct.pack(">i", 0) + array(subtopology) + NO_TAGS

    def heartbeat(self):
        """Returns the error code."""
        joins = self.epoch == 0
        request = b"".join([
            request_header(STREAMS_GROUP_HEARTBEAT, 0, b"app"), NO_TAGS,
            string(self.group), string("member-1"), struct.pack(">ii", self.epoch, 0), NULL, NULL,
            struct.pack(">i", 30000 if joins else -1),
            self.topology + array() * 3 + string("process-1") if joins else b"\xff" + NULL * 4,
            b"\xff", NULL * 3, b"\0", NO_TAGS])
        with socket.create_connection(self.address, timeout=30) as connection, connection.makefile("rb") as stream:
            connection.sendall(struct.pack(">i", len(request)) + request)
            response = stream.read(struct.unpack(">i", stream.read(4))[0])
        code, = struct.unpack_from(">h", response, 9)
        if code == 0:  # A null error message and the member id precede the epoch.
            self.epoch, = struct.unpack_from(">i", response, 12 + response[12])
        return code

    def leave(self):
        self.epoch = -1
        return self.heartbeat()
