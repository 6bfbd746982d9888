"""The schema registry during outages, as a standby, beside another registry, and for web pages."""

import http.client
import json
import socket
import struct
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from harness.broker import free_ports, request
from harness.cluster import Cluster
from harness.schemas.registry import Client, RegistryBroker, cli, fixed, schema_record
from harness.waiting import until

pytestmark = pytest.mark.tier("system")

PRODUCERS = 500


def start_producers(registry):
    """Each sends a serializer's requests without retries, and keeps its connection. Counts the results."""
    together, body = threading.Barrier(PRODUCERS), json.dumps({"schema": fixed("order")})

    def start(_):
        with closing(http.client.HTTPConnection(registry.address, timeout=60)) as connection:
            together.wait()
            try:
                ids = set()
                for method, path, data in (("POST", "/versions", body), ("POST", "", body), ("GET", "/versions/latest", None)):
                    connection.request(method, f"/subjects/orders-value{path}", data, registry.headers)
                    response = json.load(connection.getresponse())
                    ids.add(response.get("id") or response["message"])
                return tuple(ids)
            except (OSError, http.client.HTTPException) as error:
                return repr(error)
            finally:
                together.wait()

    with ThreadPoolExecutor(PRODUCERS) as pool:
        return dict(Counter(pool.map(start, range(PRODUCERS))))


def test_producers_start_while_the_leader_is_frozen_and_while_two_nodes_are_down():
    cluster, registries = Cluster(["ottla"] * 3, (), {"broker.session.timeout.ms": "120000"}), {}
    for node, port in zip(cluster.nodes, free_ports(3)):
        node.settings["ottla.schema.registry.listener"] = f"127.0.0.1:{port}"
        registries[node.id] = Client(f"127.0.0.1:{port}")
    try:
        cluster.start()
        for registry in registries.values():
            until("the schema", lambda registry=registry: registry.register("orders-value", fixed("order"))[0] == 200, 60)
        leader = json.loads(cli("topic", "describe", "_schemas", "-o", "json", "-b", cluster.address))[0]["partitions"][0]["leader"]
        frozen, other, last = sorted(cluster.nodes, key=lambda node: node.id != leader)
        registry, new = registries[last.id], {"schema": fixed("new")}
        frozen.pause()
        unknown = [("POST", "/subjects/orders-value", new), ("GET", "/schemas/ids/2"), ("GET", "/subjects/other/versions/latest"),
                   ("POST", "/compatibility/subjects/orders-value/versions/latest", new)]
        with ThreadPoolExecutor(len(unknown)) as pool:
            statuses = pool.map(lambda call: registries[other.id].call(*call)[0], unknown)
            assert start_producers(registry) == {(1,): PRODUCERS}, "with a frozen leader"
            assert set(statuses) == {500}
        other.kill()
        frozen.kill()
        assert start_producers(registry) == {(1,): PRODUCERS}, "with two nodes down"
    finally:
        cluster.remove()


def test_a_standby_serves_mirrored_schemas_and_assigns_no_id():
    with RegistryBroker() as primary, RegistryBroker() as unaware, RegistryBroker({"ottla.schema.registry.read.only": "true"}) as standby:
        assert "read-only" in standby.registry.register("own", fixed("own"))[1].get("message", "")
        primary.registry.register("orders", fixed("order"))
        for broker, reason in ((unaware, "has written to it"), (standby, "read-only")):
            broker.cli("topic", "create", "_schemas", "-c", "cleanup.policy=compact")
            assert broker.registry.ok("GET", "/subjects") == []
            broker.cli("topic", "produce", "_schemas", "-i", "json", stdin=primary.cli("topic", "consume", "_schemas", "-o", "json"))
            assert broker.registry.register("orders", fixed("order"))[1]["id"] == 1
            for change in (("POST", "/subjects/own/versions", {"schema": fixed("own")}), ("DELETE", "/subjects/orders"),
                           ("PUT", "/config", {"compatibility": "NONE"})):
                assert reason in str(broker.registry.call(*change)[1])
        until("a health issue", lambda: "On a standby" in unaware.admin_page("/readyz"))


def join_election(broker, group):
    def string(text):
        return struct.pack(">h", len(text)) + text.encode()

    with socket.create_connection(("127.0.0.1", broker.port)) as connection:
        until("a coordinator", lambda: request(connection, 10, 0, string(group))[:2] == bytes(2))
        join = string(group) + struct.pack(">ii", 120_000, 120_000) + string("") + string("sr") + b"\0\0\0\1" + string("v0") + bytes(4)
        until("the member", lambda: request(connection, 11, 2, join)[4:6] == bytes(2))


def test_a_restored_topic_accepts_changes_until_another_registry_writes_to_it():
    with RegistryBroker() as old:
        old.cli("topic", "create", "_schemas", "-c", "cleanup.policy=compact")
        old.cli("topic", "produce", "_schemas", "-i", "json", stdin=schema_record("old", 41, fixed("old")))
        old.cli("topic", "backup", "--all", "--to", old.directory / "backup")
        with RegistryBroker() as broker:
            assert broker.registry.ok("GET", "/subjects") == []
            broker.cli("topic", "restore", "--from", old.directory / "backup")
            assert broker.registry.register("first", fixed("first"))[1].get("id") == 1_000_042
            broker.stop()
            broker.start()
            join_election(broker, "team-b")
            assert broker.registry.register("second", fixed("second"))[1].get("id") == 1_000_043
            broker.cli("topic", "produce", "_schemas", "-i", "json", stdin=schema_record("rival", 44, fixed("rival")))
            until("a health issue", lambda: "in group team-b" in broker.admin_page("/readyz"))
            assert "rival.groups" in broker.registry.register("third", fixed("third"))[1]["message"]


def test_only_the_allowed_origins_get_cors_headers():
    with RegistryBroker({"ottla.schema.registry.cors.allowed.origins": "https://ui.example"}) as broker:
        for method, origin, wanted in (("OPTIONS", "https://ui.example", (204, "https://ui.example", "authorization")),
                                       ("GET", "https://ui.example", (404, "https://ui.example", None)),
                                       ("OPTIONS", "https://ui.example.test", (405, None, None)), ("GET", "null", (404, None, None))):
            with closing(http.client.HTTPConnection(broker.registry.address, timeout=30)) as connection:
                connection.request(method, "/subjects/s/versions", None,
                                   {"Origin": origin, "Access-Control-Request-Headers": "authorization"})
                response = connection.getresponse()
                assert (response.status, *(response.getheader(f"Access-Control-Allow-{name}") for name in ("Origin", "Headers"))) == wanted
