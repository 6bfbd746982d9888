"""TCP proxies in front of a node's listeners, as in a service mesh."""

import select
import socket
import threading
from contextlib import suppress

from harness.cluster import Node

# The nodes listen here, and the proxies on the advertised addresses.
BACKEND_HOST = "127.0.0.2"


class Proxy:
    def __init__(self, host: str, port: int) -> None:
        self.host, self.port = host, port
        self.connections: set[socket.socket] = set()
        self.start()

    def start(self) -> None:
        self.listener = socket.create_server((self.host, self.port))
        self.acceptor = threading.Thread(target=self._accept, daemon=True)
        self.acceptor.start()

    def stop(self) -> int:
        """Closes the listener and the connections, and returns the number of connections."""
        self.listener.shutdown(socket.SHUT_RDWR)
        self.acceptor.join()
        connections = list(self.connections)
        for connection in connections:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
        return len(connections)

    def _accept(self) -> None:
        with suppress(OSError), self.listener:
            while True:
                client, _ = self.listener.accept()
                self.connections.add(client)
                threading.Thread(target=self._forward, args=[client], daemon=True).start()

    def _forward(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection((BACKEND_HOST, self.port)) as backend:
            peers = {client: backend, backend: client}
            for peer in peers:
                peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := (source := select.select(list(peers), [], [])[0][0]).recv(1 << 16):
                peers[source].sendall(data)
        self.connections.discard(client)


def add_proxies(node: Node) -> list[Proxy]:
    """Call it before the node starts."""
    node.settings["listeners"] = node.properties()["listeners"].replace(node.host, BACKEND_HOST)
    return [Proxy(node.host, port) for port in [node.port] * node.is_broker + [node.controller_port] * node.is_controller]
