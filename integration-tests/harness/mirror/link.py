"""A distant network link in front of one listener. It forwards bytes, so it also carries TLS."""

import socket
import threading
import time
from contextlib import suppress
from queue import SimpleQueue

from harness.broker import free_ports


class Link:
    """Forwards from `port` to `backend_port`. It adds latency, and does not limit the bandwidth."""

    def __init__(self, round_trip_seconds: float) -> None:
        self.round_trip_seconds = round_trip_seconds
        self.port, self.backend_port = free_ports(2)
        self.is_up = True
        self.clients: set[socket.socket] = set()
        self.listener = socket.create_server(("127.0.0.1", self.port))
        threading.Thread(target=self._accept, daemon=True).start()

    def disconnect(self) -> None:
        """Ends all connections, and also new ones until `reconnect`."""
        self.is_up = False
        for client in list(self.clients):
            shut_down(client)

    def reconnect(self) -> None:
        self.is_up = True

    def close(self) -> None:
        shut_down(self.listener)
        self.disconnect()

    def _accept(self) -> None:
        with suppress(OSError), self.listener:
            while True:
                threading.Thread(target=self._serve, args=[self.listener.accept()[0]], daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        self.clients.add(client)
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", self.backend_port)) as backend:
            time.sleep(self.round_trip_seconds)  # TCP's handshake.
            if self.is_up:
                responses = threading.Thread(target=self._forward, args=[backend, client], daemon=True)
                responses.start()
                self._forward(client, backend)
                responses.join()
        self.clients.discard(client)

    def _forward(self, sender: socket.socket, receiver: socket.socket) -> None:
        in_flight: SimpleQueue[tuple[float, bytes]] = SimpleQueue()
        delivery = threading.Thread(target=deliver, args=[in_flight, receiver], daemon=True)
        delivery.start()
        with suppress(OSError):
            while data := sender.recv(1 << 18):
                in_flight.put((time.monotonic() + self.round_trip_seconds / 2, data))
        in_flight.put((0, b""))
        delivery.join()


def deliver(in_flight: SimpleQueue[tuple[float, bytes]], receiver: socket.socket) -> None:
    """Sends each chunk when it is due. An empty one ends the connection."""
    with suppress(OSError):
        receiver.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for due, data in iter(in_flight.get, (0, b"")):
            time.sleep(max(due - time.monotonic(), 0))
            receiver.sendall(data)
    shut_down(receiver)


def shut_down(connection: socket.socket) -> None:
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
