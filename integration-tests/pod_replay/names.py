"""The stand-in for the cluster's DNS server: A records for Services and for the pods behind headless Services."""

import socket
import struct

from pod_replay import network
from pod_replay.api import Api, Object

EXTERNAL_NAME = "external-dns.alpha.kubernetes.io/hostname"
TYPE_A = 1
RESPONSE, NO_SUCH_NAME = 0x8580, 3


def endpoints(api: Api, service: Object) -> list[Object]:
    """The ready endpoints of a Service, each with `ports`, its port numbers by name."""
    name, namespace = service["metadata"]["name"], service["metadata"]["namespace"]
    return [endpoint | {"ports": {port["name"]: port["port"] for port in part["ports"] or []}}
            for part in api.cached("endpointslices", namespace) if part["metadata"]["labels"]["kubernetes.io/service-name"] == name
            for endpoint in part["endpoints"] or [] if endpoint["conditions"]["ready"]]


class NameServer:
    """Also publishes load balancers as ExternalDNS does. `others` holds the addresses of servers that are no pods."""

    def __init__(self, api: Api) -> None:
        self.api = api
        self.others: dict[str, str] = {}
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((network.NAME_SERVER, 53))

    def resolve(self, name: str) -> list[str]:
        if name in self.others:
            return [self.others[name]]
        for service in self.api.cached("services"):
            if service["metadata"].get("annotations", {}).get(EXTERNAL_NAME) == name:
                return [ingress["ip"] for ingress in service["status"]["loadBalancer"].get("ingress", [])]
            own = f"{service['metadata']['name']}.{service['metadata']['namespace']}.svc.{network.DOMAIN}"
            if service["spec"]["clusterIP"] != "None":
                if name == own:
                    return [service["spec"]["clusterIP"]]
            elif own in (name, name.partition(".")[2]):
                return [one["addresses"][0] for one in endpoints(self.api, service) if name in (own, f"{one.get('hostname')}.{own}")]
        return []

    def respond(self, query: bytes) -> bytes:
        labels, end = [], 12
        while length := query[end]:
            labels.append(query[end + 1:end + 1 + length].decode().lower())
            end += 1 + length
        addresses = self.resolve(".".join(labels))
        records = addresses if struct.unpack_from(">H", query, end + 1) == (TYPE_A,) else []
        header = query[:2] + struct.pack(">5H", RESPONSE | (0 if addresses else NO_SUCH_NAME), 1, len(records), 0, 0)
        # 0xC00C points to the name in the question.
        answers = [struct.pack(">HHHIH", 0xC00C, TYPE_A, 1, 0, 4) + socket.inet_aton(address) for address in records]
        return b"".join([header, query[12:end + 5], *answers])

    def serve(self) -> None:
        while True:
            query, client = self.socket.recvfrom(1500)
            self.socket.sendto(self.respond(query), client)
