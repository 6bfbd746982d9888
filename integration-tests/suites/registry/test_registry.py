"""The schema registry on one node: takeover, backup, limits, the CLI and the console."""

import json
import resource
import socket
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from urllib.parse import quote

import pytest

from harness.broker import request
from harness.clients.browser import Browser
from harness.schemas.registry import RegistryBroker, fixed, schema_record
from harness.waiting import until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("browser")]

MARKUP = "<img src=x onerror=document.title='run'></pre><b>"


def string(text):
    return struct.pack(">h", len(text)) + text.encode()


def rejection(broker):
    """Why a new schema is rejected; empty if it is not."""
    return broker.registry.register("probe", fixed(time.monotonic()))[1].get("message", "")


def test_an_existing_topic_is_taken_over_once_the_other_registry_has_stopped():
    with RegistryBroker({"ottla.schema.registry.rival.groups": "other"}) as broker:
        broker.cli("topic", "create", "_schemas")
        assert "cleanup.policy=compact" in rejection(broker)
        broker.cli("config", "set", "topic", "_schemas", "cleanup.policy=compact")
        broker.cli("topic", "produce", "_schemas", "-i", "json", stdin='{"key": "?"}\n' + schema_record("old", 41, fixed("old")))
        until("a rejection for the new records", lambda: "has written to it" in rejection(broker))
        broker.kill()
        broker.start()
        assert broker.registry.register("new", fixed("new"))[1]["id"] == 42
        until("a health issue", lambda: "skips records of topic _schemas, first at offset 0" in broker.admin_page("/readyz"))
        assert "\nottla_schema_registry_versions 2\n" in broker.admin_page("/metrics")
        with socket.create_connection(("127.0.0.1", broker.port)) as connection:
            until("a coordinator", lambda: request(connection, 10, 0, string("other"))[:2] == bytes(2))
            join = string("other") + struct.pack(">ii", 6000, 6000) + string("") + string("sr") + b"\0\0\0\1" + string("v0") + bytes(4)
            until("the other registry's member", lambda: request(connection, 11, 2, join)[4:6] == bytes(2))
        until("a rejection for the member", lambda: "runs at 127.0.0.1 in group other" in rejection(broker))
        assert broker.registry.register("old", fixed("old"))[1]["id"] == 41
        until("writes after the member has expired", lambda: not rejection(broker))


def test_a_deleted_topic_blocks_writes_until_its_backup_is_restored():
    with RegistryBroker() as broker:
        for subject in ("kept", "gone"):
            broker.registry.register(subject, fixed(subject))
        for flags in ([], ["--permanent"]):
            broker.cli("schema", "delete", "gone", *flags)
        before = broker.registry.ok("GET", "/schemas")
        broker.cli("topic", "backup", "--all", "--to", broker.directory / "backup")
        broker.cli("topic", "delete", "_schemas", "--allow-loss")
        assert "it was deleted" in broker.registry.call("POST", "/subjects/kept", {"schema": fixed("kept")})[1].get("message", "")
        assert broker.registry.ok("GET", "/schemas/ids/1")["schema"] == fixed("kept")
        broker.kill()
        broker.start()
        assert "it was deleted" in rejection(broker)
        broker.cli("topic", "restore", "--from", broker.directory / "backup")
        assert broker.registry.ok("GET", "/schemas") == before
        assert broker.registry.register("next", fixed("next"))[1]["id"] == 1_000_003


def test_excessive_schemas_get_a_result_on_a_node_with_512_mib():
    doubling = {str(at): {"items": [{"$ref": f"#/{at + 1}"}] * 2} for at in range(100)}
    cases = [
        ("AVRO", fixed("x" * 1_100_000), 42209), ("AVRO", fixed("x" * 20_000_000), 42209), ("AVRO", "[" * 900_000, 42201),
        ("AVRO", {"type": "record", "name": "R", "fields": [{"name": "f", "type": "R", "default": {}}]}, 42201),
        ("AVRO", {"type": "record", "name": "R", "fields": [{"name": f"f{at}", "type": "int"} for at in range(20_000)]}, None),
        ("JSON", {"$ref": "#/0", "100": {}, **doubling}, None), ("JSON", {"$ref": "#/a", "a": {"$ref": "#"}}, 42201),
        ("JSON", {"enum": [[]] * 900_000}, 42201), ("PROTOBUF", "message M {" * 90_000, 42201),
        ("PROTOBUF", "message M {}" * 300_000, 42201),
    ]
    broker = RegistryBroker()
    broker.process_options = {"preexec_fn": lambda: resource.setrlimit(resource.RLIMIT_DATA, (512 << 20,) * 2)}
    with broker, ThreadPoolExecutor(4) as pool, socket.create_server(("127.0.0.1", 0)) as server:
        cases.append(("JSON", {"$ref": f"http://127.0.0.1:{server.getsockname()[1]}/other.json"}, 42201))

        def register(number, case):
            # The second version is compared with the first.
            for tag in "ab":
                response = broker.registry.register(number, case[1], case[0], metadata={"properties": {"tag": tag}})[1]
                assert response.get("error_code") == case[2], f"case {number}: {response.get('message')}"

        list(pool.map(register, range(len(cases)), cases))
        with socket.create_connection(server.getsockname()) as own, server.accept()[0] as first:
            assert first.getpeername() == own.getsockname(), "the first connection to the $ref's server"
        peak_kib = int(Path(f"/proc/{broker.pid}/status").read_text().split("VmHWM:")[1].split()[0])
        print(f"peak: {peak_kib >> 10} MiB")
        assert peak_kib < 384 << 10, peak_kib


def test_the_cli_manages_a_subject():
    with RegistryBroker() as broker:
        file = broker.directory / "order.avsc"
        file.write_text(fixed("é") + "\r\n", "utf-16")
        for command in ("register", "lookup"):
            assert "version 1 of a/b, with id 1" in broker.cli("schema", command, "a/b", file)
        assert json.loads(broker.cli("schema", "get", "--id", 1)) == json.loads(fixed("é"))
        assert "TYPE_MISMATCH" in broker.cli("schema", "check", "a/b", "-", "-t", "avro", stdin='"int"', code=1)
        assert "=NONE" in broker.cli("schema", "config", "a/b", "--compatibility", "none")
        broker.cli("schema", "register", "a/b", "-", "-t", "avro", stdin='"int"')
        broker.cli("schema", "mode", "--set", "readonly")
        assert "read-only" in broker.cli("schema", "delete", "a/b", 1, code=1)
        broker.cli("schema", "mode", "--reset")
        broker.cli("schema", "delete", "a/b", 1)
        assert [row["deleted"] for row in json.loads(broker.cli("schema", "list", "a/b", "--deleted", "-o", "json"))] == [True, False]
        broker.cli("schema", "get", "a/b", 1, code=4)
        broker.cli("topic", "create", "orders")
        broker.cli("topic", "produce", "orders", "--plain", stdin="plain\n\0\0\0\0\2\6\n\0\0\0\0\7\6\n")
        assert "plain,3," in broker.cli("topic", "consume", "orders", "--decode", "--format", "%v,", code=1)


def test_the_cli_and_the_console_filter_on_decoded_fields():
    with RegistryBroker() as broker:
        broker.registry.register("pay-key", '"string"')
        broker.registry.register("pay-value", json.dumps({"type": "record", "name": "Pay", "fields": [{"name": "amount", "type": "int"}]}))
        for command in ("check", "register"):
            printed = broker.cli("schema", command, "pay-value", "-", "-t", "avro", stdin='"int"', code=1)
            assert "The conflict is with version 1." in printed and "errorType" not in printed, printed
        broker.cli("topic", "create", "pay")
        lines = '"alice"={"amount":9}\n"alice"={"amount":10}\n"bob"={"amount":11}\n'
        broker.cli("topic", "produce", "pay", "--key-schema", "pay-key", "--value-schema", "pay-value",
                   "-s", "=", "-H", "trace=xabc", stdin=lines)
        where = "key = alice and header.trace ~ abc and value.amount >= 10"
        consume = ("topic", "consume", "pay", "--where", where)
        assert "pass --decode" in broker.cli(*consume, code=1)
        assert json.loads(broker.cli(*consume, "--decode", "-o", "json", "--json-values"))["value"] == {"amount": 10}
        for more, offsets, undecoded in (("from=start", [1], 0), ("search=alice", [1], 0), ("search=bob", [], 0),
                                         ("value_decoder=long", [], 3)):
            page = json.loads(broker.admin_page(f"/api/v1/topics/pay/messages?where={quote(where)}&{more}"))
            assert ([record["offset"] for record in page["records"]], page.get("undecoded", 0)) == (offsets, undecoded), more


def test_the_console_shows_versions_and_differences_as_text():
    with RegistryBroker() as broker, closing(Browser()) as browser:
        for doc in ("first", MARKUP):
            broker.registry.register(quote(MARKUP, safe=""), fixed(doc), metadata={"properties": {MARKUP: MARKUP}})
        browser.open(f"127.0.0.1:{broker.admin_port}", "schemas").wait_for(MARKUP)
        browser.first("main td a").click()
        browser.wait_for("Changes from version 1")
        assert [line.text for line in browser.find("del, ins")] == ['-   "doc": "first",', f'+   "doc": "{MARKUP}",']
        assert (browser.find("main img, main b"), browser.complaints()) == ([], [])
        broker.registry.register("orders-value", '"string"')
        broker.cli("topic", "create", "orders")
        broker.cli("topic", "produce", "orders", "--value-schema", "orders-value", '"encoded"')
        assert '"avro"' in broker.admin_page("/api/v1/topics/orders/messages")
