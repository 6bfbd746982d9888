"""The CLI and the console decode and encode whatever the registry serves, with the schema of the record's context."""

import base64
import json
import re
import subprocess
import uuid
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

import pytest

from harness import install
from harness.schemas.registry import Client, RegistryBroker, schema_record
from harness.waiting import until
from harness.web import Service, serving

pytestmark = pytest.mark.tier("system")


def record(field: str, kind: Any = "long", name: str = "R") -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": [{"name": field, "type": kind}]}


def register(broker: RegistryBroker, subject: str, schema: Any, kind: str = "AVRO", **references: str) -> dict[str, Any]:
    listed = [{"name": name, "subject": other, "version": 1} for name, other in references.items()]
    status, response = broker.registry.register(subject, schema, kind, references=listed)
    assert status == 200, f"{subject}: {response}"
    return response


def binary(data: bytes) -> dict[str, str]:
    return {"base64": base64.b64encode(data).decode()}


def framed(schema_id: int, data: bytes = b"\x0e") -> dict[str, str]:
    return binary(schema_id.to_bytes(5, "big") + data)


def write(broker: RegistryBroker, topic: str, **fields: Any) -> None:
    broker.cli("topic", "create", topic, "-p", 1)
    broker.cli("topic", "produce", topic, "-i", "json", stdin=json.dumps(fields))


def decoded(broker: RegistryBroker, *words: str, part: str = "value") -> list[Any]:
    lines = broker.cli("topic", "consume", *words, "--decode", "-o", "json").splitlines()
    return [json.loads(json.loads(line)[part]) for line in lines]


def console(broker: RegistryBroker) -> Client:
    return Client(f"127.0.0.1:{broker.admin_port}")


def shown(broker: RegistryBroker, topic: str, part: str = "value") -> dict[str, Any]:
    return console(broker).ok("GET", f"/api/v1/topics/{topic}/messages")["records"][0][part]


def expect_value(broker: RegistryBroker, topic: str, want: Any, part: str = "value") -> None:
    assert decoded(broker, topic, part=part) == [want], f"the CLI's {part} of {topic}"
    assert json.loads(shown(broker, topic, part)["text"]) == want, f"the console's {part} of {topic}"


def test_an_id_is_resolved_in_the_context_of_its_topic_or_reported_as_ambiguous() -> None:
    with RegistryBroker() as broker:
        for subject, field in {"refunds-value": "refund", ":.shop:orders-value": "order", ":.keys:orders-key": "key",
                               ":.rail:trips-rail.R": "trip", "both-value": "refund", ":.shop:both-value": "order"}.items():
            assert register(broker, subject, record(field))["id"] == 1
        write(broker, "orders", key=framed(1), value=framed(1))
        for topic in ("refunds", "trips", "both", "neither"):
            write(broker, topic, value=framed(1))
        for field in ("refund", "order", "trip"):
            expect_value(broker, f"{field}s", {field: 7})
        expect_value(broker, "orders", {"key": 7}, "key")
        assert decoded(broker, "orders", "--where", "value.order = 7") == [{"order": 7}]
        for topic in ("both", "neither"):
            assert "ambiguous" in broker.cli("topic", "consume", topic, "--decode", code=1)
            assert "ambiguous" in shown(broker, topic)["problem"]
        for context, field in {".shop": "order", ".": "refund"}.items():
            assert decoded(broker, "both", "--registry", f"{broker.url}/contexts/{context}") == [{field: 7}]
        # Two contexts agree on id 2, and the third's schema does not fit the record.
        for context, kind in {".shop": "long", ".rail": "long", ".keys": "double"}.items():
            register(broker, f":{context}:R", record("named", kind))
        write(broker, "named", value=framed(2))
        expect_value(broker, "named", {"named": 7})


def test_references_are_resolved_in_the_context_of_their_referrer() -> None:
    with RegistryBroker() as broker:
        for context, topic in {"": "refunds", ":.shop:": "orders"}.items():
            register(broker, f"{context}money", record(topic, name="Money"))
            found = register(broker, f"{context}{topic}-value", record("f", "Money"), Money="money")
            register(broker, f"{context}{topic}-key", record("f", "Money"), Money="money")
            header = {"key": "__value_schema_id", "value": binary(b"\1" + uuid.UUID(found["guid"]).bytes)}
            write(broker, topic, key=framed(found["id"]), value="\x0e", headers=[header])
        for topic in ("refunds", "orders"):
            for part in ("key", "value"):
                expect_value(broker, topic, {"f": {topic: 7}}, part)
        write(broker, "mixed", value=framed(register(broker, ":.shop:mixed-value", record("g", "Money"), Money=":.:money")["id"]))
        for url in (broker.url, f"{broker.url}/contexts/.shop"):
            assert decoded(broker, "mixed", "--registry", url) == [{"g": {"refunds": 7}}]
        broker.registry.ok("PUT", "/config/renamed-value", {"alias": ":.shop:orders-value"})
        write(broker, "renamed", value=framed(found["id"]))
        expect_value(broker, "renamed", {"f": {"orders": 7}})


class Overloaded(Service):
    """Serves an id only to a client with the header and the hint, and is too busy for the schema's reference."""

    contexts: tuple[int, Any] = (404, {})

    def do_GET(self) -> None:
        if self.path == "/schemas/ids/1?subject=t%2Dvalue" and self.headers["Confluent-Accept-Unknown-Properties"] == "true":
            self.answer(200, {"schema": '"R"', "references": [{"name": "R", "subject": "r", "version": 1}]})
        elif self.path == "/contexts":
            self.answer(*self.contexts)
        else:
            self.answer(503 if self.path == "/subjects/r/versions/1" else 404, {})


def test_a_registry_without_contexts_gets_the_hint_and_its_overload_is_reported() -> None:
    with RegistryBroker() as broker, serving(Overloaded) as url:
        write(broker, "t", value=framed(1))
        for response in ((404, {}), (501, {}), (200, [":.:"])):
            Overloaded.contexts = response
            assert "versions/1: 503" in broker.cli("topic", "consume", "t", "--decode", "--registry", url, code=1)


def inherit(broker: RegistryBroker, schemas: list[dict[str, Any]]) -> None:
    """Stores the schemas without validation, as the subjects s1, s2 and so on."""
    lines = [schema_record(f"s{at}", at, "", value=json.dumps({"subject": f"s{at}", "version": 1, "id": at, **schema}))
             for at, schema in enumerate(schemas, 1)]
    broker.cli("topic", "create", "_schemas", "-p", 1, "-c", "cleanup.policy=compact")
    broker.cli("topic", "produce", "_schemas", "-i", "json", stdin="".join(lines))


def round_trip(broker: RegistryBroker, values: list[Any]) -> None:
    broker.cli("topic", "create", "all", "-p", 1)
    for at, value in enumerate(values, 1):
        broker.cli("topic", "produce", "all", "--value-schema", f"s{at}", stdin=json.dumps(value))
    assert repr(decoded(broker, "all")) == repr(values)


def test_inherited_and_large_avro_schemas_round_trip() -> None:
    large = {"type": "record", "name": "Leaf", "fields": [{"name": f"f{at}", "type": ["null", "string"]} for at in range(6000)]}
    for level in range(12):
        large = record("f", ["null", large], f"Level{level}")
    cases = [(record("f", "T119"), {"f": {"f": 7}}), (record("a-b", name="eu-west.R"), {"a-b": 7}), (large, {"f": None}),
             ({**record("f"), "type": "error"}, {"f": 7}), (record("f", {"type": "bytes", "logicalType": "decimal"}), {"f": "AAE="}),
             ({"type": "long", "logicalType": "timestamp-millis"}, "+10000-01-01T00:00:00Z"), ("double", -0.0),
             ({"type": "record", "name": "R", "fields": [{"name": "f", "type": {"type": ["null", "int"]}, "order": "up", "aliases": None}]},
              {"f": 7}), ({"type": "array", "items": {"type": "bytes", "logicalType": "uuid"}}, ["AAE=", "A" * 36])]
    parts = [record("f", name=f"T{at}") for at in range(120)]
    schemas: list[dict[str, Any]] = [{"schema": json.dumps(schema)} for schema in [schema for schema, _ in cases] + parts]
    schemas[0]["references"] = [{"name": f"T{at}", "subject": f"s{len(cases) + 1 + at}", "version": 1} for at in range(120)]
    with RegistryBroker() as broker:
        inherit(broker, schemas)
        round_trip(broker, [value for _, value in cases])


def test_protobuf_records_round_trip_even_if_their_file_does_not_compile() -> None:
    cases = [
        ("message M { int32 a = 1; int32 b = 2; bool c = 2; Gone d = 3; int32 e = 0; int32 f = 19000; bool a = 4; }", {"a": 1}),
        ("message M { A a = 1; B b = 2; B c = 3; } enum A { X = 0; Y = 1; } enum B { Y = 5; X = 6; } enum C {}",
         {"a": "Y", "b": "X", "c": 0}),
        ("message M { int32 a_b = 1; int32 aB = 2; int32 ab = 3; N N = 4; message N {} }", {"a_b": 1, "aB": 2, "ab": 3, "N": {}}),
        ("message M { int32 a = 1 [default = 'x']; extensions 1 to 2; } message M {} extend M { int32 b = 9; }", {"a": 1, "[b]": 2}),
        ("message M { map<float, bool> m = 1; repeated E e = 2; message E { option map_entry = true; } }",
         {"m": [{"key": 0.5, "value": True}], "e": [{}]}),
        ("package google.type; import 'gone.proto'; message M { DateTime at = 1; TimeZone zone = 2; } message TimeZone { bool own = 1; }",
         {"zone": {"own": True}}),
        ("import 'google/protobuf/empty.proto'; message M { repeated google.protobuf.Any any = 1; confluent.type.Decimal price = 2; }",
         {"any": [{"@type": "x/M", "any": []}, {"@type": "x/other", "@value_base64": "CAE="}], "price": "-1.50"}),
        ("message M { double d = 1; google.protobuf.Value v = 2; map<sint64, bytes> m = 3; }",
         {"d": 0.9023720847208021, "v": {"a": [0.9023720847208021, None, "x", True]}, "m": {"-1": "AAE=", "0": ""}}),
    ]
    with RegistryBroker() as broker:
        inherit(broker, [{"schemaType": "PROTOBUF", "schema": f"syntax = 'proto3'; {text}"} for text, _ in cases])
        round_trip(broker, [value for _, value in cases])
        write(broker, "unknown", value=framed(1, b"\0\x10\1"))
        expect_value(broker, "unknown", {"a": 0, "@unknown_fields_base64": "EAE="})


def test_produce_skips_blank_lines_and_validates_nested_numbers_and_schemas() -> None:
    meta = "http://json-schema.org/draft-07/schema#"
    properties = {"list": {"enum": [[1]]}, "schema": {"$ref": meta}, "count": {"$ref": f"{meta}/definitions/nonNegativeInteger"}}
    valid = [{"list": [1.0]}, {"schema": {"items": [True, {"type": "null"}]}, "count": 0}]
    with RegistryBroker() as broker:
        register(broker, "s", {"properties": properties}, "JSON")
        broker.cli("topic", "create", "t", "-p", 1)
        broker.cli("topic", "produce", "t", "--value-schema", "s", stdin="\n\n \r\n".join(map(json.dumps, valid)))
        for value in ({"list": [1.5]}, {"schema": 1}, {"schema": {"not": {"type": "text"}}}, {"count": -1}):
            assert "does not match" in broker.cli("topic", "produce", "t", "--value-schema", "s", json.dumps(value), code=1)
        assert decoded(broker, "t") == valid


def test_the_console_rejects_an_unknown_message_as_a_bad_request() -> None:
    with RegistryBroker() as broker:
        register(broker, "s", "message M {}", "PROTOBUF")
        broker.cli("topic", "create", "t", "-p", 1)
        client, token = console(broker), until("the console link", lambda: re.search(r"#token=(\w+)", broker.log.read_text()))[1]
        with closing(HTTPConnection(client.address, timeout=30)) as connection:
            connection.request("POST", "/api/v1/session", json.dumps({"token": token}))
            client.headers["Cookie"] = connection.getresponse().headers["Set-Cookie"].split(";")[0]
        status, response = client.call("POST", "/api/v1/topics/t/messages", {"value": "{}", "value_schema": "s#Other"})
        assert "has no message Other" in str(response)
        assert status == 400


def test_data_without_a_prefix_is_decoded_with_a_subject_or_a_file(tmp_path) -> None:
    common = 'syntax = "proto3"; package shop; message Money { int32 cents = 1; }'
    order = 'syntax = "proto3"; package shop; import "shop/money.proto"; message Other {} message Order { Money total = 1; }'
    (tmp_path / "shop").mkdir()
    for name, text in {"shop/money.proto": common, "shop/order.proto": order, "key.avsc": json.dumps(record("id"))}.items():
        (tmp_path / name).write_text("\ufeff" + text)
    with RegistryBroker() as broker:
        register(broker, "money", common, "PROTOBUF")
        register(broker, "order", order, "PROTOBUF", **{"shop/money.proto": "money"})
        key_id = register(broker, "key", record("id"))["id"]
        write(broker, "plain", key=binary(b"\x0e"), value=binary(b"\n\x02\x08\x63"))
        files = ["--key-schema-file", tmp_path / "key.avsc", "--value-schema-file", f"{tmp_path}/shop/order.proto#Order"]
        consume, want = ["topic", "consume", "plain", "--format", "%k %v\\n"], '{"id":7} {"total":{"cents":99}}\n'
        assert broker.cli(*consume, *files, "--registry", "http://127.0.0.1:1", "--where", "value.total.cents = 99") == want
        assert broker.cli(*consume, "--key-schema", "key@1", "--value-schema", "order#shop.Order") == want
        assert "shop.Other, shop.Order" in broker.cli(*consume, "--value-schema", "order", code=1)
        assert "shop/money.proto was not found" in broker.cli(*consume, *files, "--proto-path", tmp_path / "shop", code=1)
        broker.cli("topic", "produce", "plain", "-i", "json", stdin=json.dumps({"key": framed(key_id), "value": binary(b"\n\x02\x08\x63")}))
        assert "pass --decode" in broker.cli(*consume, *files, code=1)
        assert broker.cli(*consume, *files, "--decode") == 2 * want


def test_plain_values_in_a_topic_with_a_schema_and_a_mistyped_subject_are_named() -> None:
    with RegistryBroker() as broker:
        def errors(*words: str) -> str:
            command = [install.ottla(), "topic", *words, "-b", broker.address, "--registry", broker.url]
            return subprocess.run(command, capture_output=True, text=True, timeout=60).stderr

        register(broker, "orders-value", record("id"))
        broker.cli("topic", "create", "orders", "plain", "-p", 1)
        assert errors("produce", "orders", "--value-schema", "orders-value", '{"id":7}') == ""
        assert "--value-schema=orders-value" in errors("produce", "orders", '{"id":8}')
        assert errors("produce", "orders", "--plain", '{"id":8}') == ""
        assert re.findall(r"offset \d+ carries no schema ID", errors("consume", "orders", "--decode")) == ["offset 1 carries no schema ID"]
        assert errors("produce", "plain", '{"id":8}') + errors("consume", "plain", "--decode") == ""
        assert "Subject 'orders' not found" in errors("produce", "orders", "--value-schema", "orders", '{"id":7}')
