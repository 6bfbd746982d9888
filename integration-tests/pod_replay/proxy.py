"""The stand-in for kube-proxy and a load balancer: forwards cluster addresses, node ports and ingress addresses to ready pods."""

import itertools
import random
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from pod_replay.api import Api, Object, path_of
from pod_replay.names import endpoints

Address = tuple[str, int]


class Forwarder:
    """Accepts connections on an address, and forwards each to one of the current targets."""

    def __init__(self, address: Address, targets: Callable[[], list[Address]]) -> None:
        self.targets = targets
        self.listener = socket.create_server(address)
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with self.listener, suppress(OSError):
            while True:
                threading.Thread(target=self.forward, args=[self.listener.accept()[0]], daemon=True).start()

    def forward(self, client: socket.socket) -> None:
        with client, suppress(OSError):
            if targets := self.targets():
                with socket.create_connection(random.choice(targets), 5) as server:
                    server.settimeout(None)
                    back = threading.Thread(target=copy, args=[server, client], daemon=True)
                    back.start()
                    copy(client, server)
                    back.join()

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)


def copy(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


class Proxy:
    """`nodes` holds the address of each node."""

    def __init__(self, api: Api, nodes: dict[str, str]) -> None:
        self.api, self.nodes = api, nodes
        self.forwarders: dict[tuple[str, Address], Forwarder] = {}
        self.balancers: dict[str, str] = {}
        self.numbers = itertools.count(100)

    def reconcile(self) -> None:
        wanted = {(service["metadata"]["uid"], address): partial(self.targets, service, port.get("name", ""), node)
                  for service in self.api.cached("services") if service["spec"]["clusterIP"] != "None"
                  for port in service["spec"]["ports"] for address, node in self.addresses(service, port)}
        for key in self.forwarders.keys() - wanted.keys():
            self.forwarders.pop(key).close()
        for key in wanted.keys() - self.forwarders.keys():
            self.forwarders[key] = Forwarder(key[1], wanted[key])

    def addresses(self, service: Object, port: Object) -> list[tuple[Address, str | None]]:
        """Where a port of a Service listens, and the node whose pods alone get that traffic."""
        spec = service["spec"]
        found: list[tuple[Address, str | None]] = [((spec["clusterIP"], port["port"]), None)]
        if "nodePort" in port:
            is_local = spec["externalTrafficPolicy"] == "Local"
            found += [((address, port["nodePort"]), node if is_local else None) for node, address in self.nodes.items()]
        if spec["type"] == "LoadBalancer":
            found.append(((self.balancer(service), port["port"]), None))
        return found

    def balancer(self, service: Object) -> str:
        uid = service["metadata"]["uid"]
        if uid not in self.balancers:
            self.balancers[uid] = f"10.0.0.{next(self.numbers)}"
            status = {"status": {"loadBalancer": {"ingress": [{"ip": self.balancers[uid]}]}}}
            self.api.change("PATCH", f"{path_of('services', service)}/status", status)
        return self.balancers[uid]

    def targets(self, service: Object, port: str, node: str | None) -> list[Address]:
        return [(one["addresses"][0], one["ports"][port]) for one in endpoints(self.api, service)
                if port in one["ports"] and node in (None, one.get("nodeName"))]
