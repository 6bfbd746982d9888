"""What the schema registry, the console and `cluster health` do with a mirror topic."""

import json
from collections.abc import Callable

import pytest

from harness.broker import free_ports
from harness.mirror import checks, commands
from harness.mirror.commands import Mirror, between
from harness.mirror.side import SECONDS, Side
from harness.schemas.registry import Client, cli, fixed, schema_record
from harness.waiting import until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("ottla")]


def test_the_registry_is_read_only_until_the_promotion(source: Side, new_side: Callable[..., Side],
                                                       new_mirror: Callable[..., Mirror]) -> None:
    registry = Client(f"127.0.0.1:{free_ports(1)[0]}")
    destination = new_side("destination", settings={"ottla.schema.registry.listener": registry.address}).start()
    assert registry.ok("GET", "/subjects") == []
    assert "_schemas" not in destination.topics()
    source.create("_schemas", config={"cleanup.policy": "compact"})
    new_mirror("--all", *between(source, destination)).launch()
    # The aborted records and the markers become gaps and empty batches, the first at offset 0.
    producer = source.begin("registry")
    for schema_id in (7, 9):
        source.write("_schemas", producer=producer)
        producer.abort_transaction(SECONDS)
        producer.begin_transaction()
        record = json.loads(schema_record(f"s{schema_id}", schema_id, fixed(schema_id)))
        producer.produce("_schemas", record["value"], record["key"])
        producer.commit_transaction(SECONDS)
        producer.begin_transaction()
        until_copied(source, destination, record["key"])
        assert registry.ok("GET", f"/schemas/ids/{schema_id}")["schema"] == fixed(schema_id)
    # A record without a gap causes no reload, and looks like the write of a running registry.
    line = schema_record("s10", 10, fixed(10))
    cli("topic", "produce", "_schemas", "-i", "json", "-b", source.address, stdin=line)
    until_copied(source, destination, json.loads(line)["key"])
    assert registry.register("s7", fixed(7))[1]["id"] == 7
    status, response = registry.register("new", fixed("new"))
    assert status == 422
    assert "_schemas is a mirror topic" in response["message"]

    commands.promote(source, destination, "_schemas")
    assert registry.ok("POST", "/subjects/new/versions", {"schema": fixed("new")})["id"] == 11


def until_copied(source: Side, destination: Side, key: str) -> None:
    """A commit returns before its marker is written, so the source's end may still be before the record."""
    until(f"{key} is committed", lambda: key.encode() in [record.key for record in source.read(["_schemas"])], SECONDS)
    checks.wait_for_ends(source, destination, ["_schemas"])


def test_the_console_and_health_show_mirror_topics(source: Side, new_side: Callable[..., Side],
                                                   new_mirror: Callable[..., Mirror]) -> None:
    console = Client(f"127.0.0.1:{free_ports(1)[0]}")
    destination = new_side("destination", settings={"ottla.admin.listener": console.address}).start()

    def shown() -> tuple[object, object, int]:
        [row] = console.ok("GET", "/api/v1/topics?search=orders")["rows"]
        health = json.loads(cli("cluster", "health", "--wait=1m", "-b", destination.address, "-o", "json"))
        return row["mirror"], console.ok("GET", "/api/v1/topics/orders")["mirror"], health["mirror_topics"]

    source.create("orders")
    source.write("orders")
    new_mirror("--all", *between(source, destination)).launch()
    checks.wait_for_ends(source, destination, ["orders"])
    mirror = {"state": "active", "source_cluster_id": source.node.cluster_id}
    assert shown() == (mirror, mirror, 1)
    commands.force(destination, "orders")
    assert shown() == (None, None, 0)
