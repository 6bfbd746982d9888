"""If the registry matches two schemas, a record written with one has the same value with the other.

Each seed builds a schema from random choices, and a second one with some of them changed. A choice affects the spelling or
the meaning; fastavro, jsonschema and protoc decide which.
"""

import base64
import io
import json
import os
import random
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import fastavro
import jsonschema
import pytest
import referencing.jsonschema
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from grpc_tools import protoc

from harness.schemas.registry import RegistryBroker

pytestmark = pytest.mark.tier("system")

SEEDS = int(os.environ.get("MATCHING_SEEDS", "40"))
VARIANTS = 4
Body = dict[str, Any]


class Choices:
    """The variants of a seed differ from its variant 0 in a few choices."""

    def __init__(self, seed: int, variant: int) -> None:
        self.seed, self.variant = seed, variant

    def source(self, name: str) -> random.Random:
        own = random.Random(f"{self.seed} {self.variant} {name}")
        return own if self.variant and own.random() < 0.25 else random.Random(f"{self.seed} {name}")

    def pick(self, name: str, *values: Any) -> Any:
        return self.source(name).choice(values)

    def order(self, name: str, *values: Any) -> list[Any]:
        return self.source(name).sample(values, len(values))

    def members(self, label: str, **members: Any) -> Body:
        return dict(self.order(label, *members.items()))

    def references(self) -> list[Body]:
        versions = self.pick("references", [1], [1, 2], [2, 1])
        return [{"name": "Shared", "subject": "shared", "version": version} for version in versions]


class Avro:
    SHARED = tuple(json.dumps({"type": "enum", "name": "Shared", "symbols": list(symbols)}) for symbols in ("AB", "BA"))

    def __init__(self, choices: Choices, _: Path) -> None:
        pick, order, members, references = choices.pick, choices.order, choices.members, choices.references()
        is_inlined = pick("inlined", False, True)
        time = members("time", type="long", logicalType=pick("unit", "timestamp-millis", "timestamp-micros"))
        text = pick("text", "string", {"type": "string"}, {"type": "string", "avro.java.string": "String"})
        fields = [members("keys", name="time", type=time, aliases=order("aliases", "at", "when"), x=1, y=2),
                  {"name": "text", "type": order("union", "null", text)}]
        shared = {"name": "shared", "type": json.loads(self.SHARED[references[0]["version"] - 1]) if is_inlined else "Shared"}
        ratio = {"name": "ratio", "type": "double", "default": pick("default", 1, 1.0, 2)}
        # The default belongs to the second branch, and a double cannot hold it.
        exact = {"type": "record", "name": "Exact", "fields": [{"name": "n", "type": "long"}, {"name": "unit", "type": "string"}]}
        amount = {"name": "amount", "type": [{"type": "map", "values": "double"}, exact],
                  "default": {"n": 2**53 + pick("amount", 0, 1), "unit": "ns"}}
        schema = members("record", type="record", name="R", fields=[*order("fields", *fields), shared, amount, ratio])
        self.body = {"schemaType": "AVRO", "schema": json.dumps(schema), "references": [] if is_inlined else references}

    def parse(self, body: Body) -> Any:
        named: Body = {}
        for reference in body.get("references", [])[:1]:
            fastavro.parse_schema(json.loads(self.SHARED[reference["version"] - 1]), named)
        return fastavro.parse_schema(json.loads(body["schema"]), named)

    def values(self, found: Body, _: "Avro") -> Iterator[tuple[Any, ...]]:
        def convert(writer: Any, reader: Any) -> Any:
            written = io.BytesIO()
            fastavro.schemaless_writer(written, writer, {"time": 1234567, "text": "t", "shared": "A"})
            return fastavro.schemaless_reader(io.BytesIO(written.getvalue()), reader)

        # The record omits the fields with defaults, which the writer's schema supplies.
        own, other = self.parse(self.body), self.parse(found)
        yield convert(own, own), convert(own, other)
        yield convert(own, own), convert(other, own)


class Json:
    SHARED = ('{"type":"integer"}', '{"type":"string"}')

    def __init__(self, choices: Choices, _: Path) -> None:
        members = choices.members
        number = members("number", type="number", minimum=choices.pick("minimum", 1, 1.0, 2))
        pair = {"items": choices.order("tuple", {"type": "null"}, {"type": "integer"})}
        properties = members("properties", number=number, pair=pair, shared={"$ref": "Shared"})
        schema = members("root", type="object", properties=properties, additionalProperties=choices.pick("open", False, True))
        self.body = {"schemaType": "JSON", "schema": json.dumps(schema), "references": choices.references()}

    def accepts(self, body: Body, record: Body) -> bool:
        shared = referencing.jsonschema.DRAFT7.create_resource(json.loads(self.SHARED[body["references"][0]["version"] - 1]))
        registry = referencing.Registry().with_resource("Shared", shared)
        return jsonschema.Draft7Validator(json.loads(body["schema"]), registry=registry).is_valid(record)

    def values(self, found: Body, _: "Json") -> Iterator[tuple[Any, ...]]:
        """A JSON record decodes to itself, or is rejected."""
        for record in ({"number": 1}, {"pair": [None, 1]}, {"shared": 1}, {"shared": "s"}, {"other": 1}):
            yield tuple(self.accepts(body, record) and record for body in (self.body, found))


class Protobuf:
    SHARED = tuple(f"""syntax = "proto2"; import "google/protobuf/descriptor.proto"; message Shared {{ optional {kind} n = 1; }}
        message Rule {{ optional int32 max = 1; optional bool hide = 2; }}
        extend google.protobuf.FieldOptions {{ optional Rule rule = 50001; }}""" for kind in ("int32", "sint32"))

    def __init__(self, choices: Choices, home: Path) -> None:
        pick, order, self.home = choices.pick, choices.order, home
        self.max, self.is_descriptor = pick("max", 1, 1, 2), random.Random(f"{choices.seed} {choices.variant}").random() < 0.5
        rule = pick("rule", f"(rule) = {{ max: {self.max}, hide: false }}", f"(rule).hide = false, (rule).max = {self.max}")
        fields = order("fields", f"optional {pick('name', 'Shared', '.Shared')} shared = 1 [{rule}];", "optional Kind kind = 2;",
                       f"optional double ratio = 3 [default = {pick('default', '0', '0.0', '1')}];")
        nested = order("messages", *(f"message {name} {{ {' '.join(fields)} }}" for name in ("Deposit", "Withdrawal")))
        nested.insert(pick("map", 0, 1, 2, 2), "map<string, bool> labels = 1;")
        self.text = f"""syntax = "proto2"; import "Shared"; message Events {{ {' '.join(nested)} }}
            enum Kind {{ {' '.join(order('constants', 'A = 1;', 'B = 2;', 'C = 3;'))} }}"""
        self.body: Body = {"schemaType": "PROTOBUF", "schema": self.text, "references": choices.references()}
        if self.is_descriptor:
            self.body["schema"] = base64.b64encode(self.compile(self.body)[-1].SerializeToString()).decode()

    def compile(self, body: Body) -> list[Any]:
        (self.home / "Shared").write_text(self.SHARED[body["references"][0]["version"] - 1])
        return compile_protobuf(self.home, self.text)

    def values(self, found: Body, stored: "Protobuf") -> Iterator[tuple[Any, ...]]:
        def classes(files: list[Any], counts_entries: bool) -> list[Any]:
            pool = descriptor_pool.DescriptorPool()
            for file in files:
                pool.Add(file)
            return [message_factory.GetMessageClass(kind) for kind in pool.FindMessageTypeByName("Events").nested_types
                    if counts_entries or not kind.GetOptions().map_entry]

        served = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(found["schema"]))
        own = self.compile(self.body)
        imports = (own if found["references"] == self.body["references"] else self.compile(found))[:-1]
        for writer, reader in zip(classes(own, self.is_descriptor), classes([*imports, served], True), strict=False):
            if writer.__name__ != "LabelsEntry":
                yield writer.__name__, reader.__name__
                written = writer(shared={"n": 3})
                yield tuple((each.shared.n, each.kind, each.ratio) for each in (written, reader.FromString(written.SerializeToString())))
        if not stored.is_descriptor:
            yield f"(rule).max = {self.max}", f"(rule).max = {stored.max}"


def compile_protobuf(home: Path, text: str) -> list[Any]:
    """The descriptors of the imports, then that of the text."""
    (home / "root.proto").write_text(text)
    built_in = Path(protoc.__file__).with_name("_proto")
    assert protoc.main(["protoc", f"-I{home}", f"-I{built_in}", "--include_imports", f"-o{home}/set", "root.proto"]) == 0
    return list(descriptor_pb2.FileDescriptorSet.FromString((home / "set").read_bytes()).file)


@pytest.mark.parametrize("name", ["avro", "json", "protobuf"])
def test_matched_schemas_decode_alike_in(name: str) -> None:
    kind: Any = {"avro": Avro, "json": Json, "protobuf": Protobuf}[name]
    counts: Counter[str] = Counter()
    with RegistryBroker() as broker:
        registry = broker.registry
        registry.ok("PUT", "/config", {"compatibility": "NONE"})
        for text in kind.SHARED:
            assert registry.register("shared", text, name.upper())[0] == 200
        for seed in range(SEEDS):
            stored = kind(Choices(seed, 0), broker.directory)
            if registry.call("POST", f"/subjects/{seed}/versions?normalize={seed % 3 == 2}", stored.body)[0] != 200:
                counts["rejected"] += 1
                continue
            for variant in range(1, VARIANTS + 1):
                other = kind(Choices(seed, variant), broker.directory)
                status, found = registry.call("POST", f"/subjects/{seed}?format=serialized&normalize={variant % 2 == 0}", other.body)
                counts["identical" if other.body == stored.body else {200: "matched", 404: "missed"}[status]] += 1
                for written, read in other.values(found, stored) if status == 200 else ():
                    assert read == written, f"seed {seed}, variant {variant}"
    print(dict(counts))
    assert not counts["rejected"] and min(counts["matched"], counts["missed"]) > SEEDS / 2, counts


def test_a_descriptor_matches_a_text_with_its_custom_options_and_message_indexes() -> None:
    with RegistryBroker() as broker:
        def body(members: str, is_descriptor: bool = True) -> Body:
            text = f'syntax = "proto2"; import "Shared"; import "confluent/meta.proto"; message M {{ {members} }}'
            if is_descriptor:
                text = base64.b64encode(compile_protobuf(broker.directory, text)[-1].SerializeToString()).decode()
            return {"schemaType": "PROTOBUF", "schema": text, "references": [{"name": "Shared", "subject": "shared", "version": 1}]}

        (broker.directory / "Shared").write_text(Protobuf.SHARED[0])
        (broker.directory / "confluent").mkdir()
        (broker.directory / "confluent/meta.proto").write_text(
            'syntax = "proto3"; package confluent; import "google/protobuf/descriptor.proto"; '
            "message Meta { repeated string tags = 3; } extend google.protobuf.FieldOptions { Meta field_meta = 1088; }")
        broker.registry.register("shared", Protobuf.SHARED[0], "PROTOBUF")
        fields = [f"map<bool, M> m = 1 [(rule).max = {limit}, (rule).hide = false, (confluent.field_meta).tags = 'PII'];"
                  for limit in range(3)]
        for field in fields[:2]:
            broker.registry.ok("POST", "/subjects/a/versions", body(field, is_descriptor=False))
        assert [broker.registry.call("POST", "/subjects/a", body(field))[1].get("version") for field in fields] == [1, 2, None]
        broker.registry.ok("POST", "/subjects/b/versions", body("message N {} optional group G = 1 {}"))
        assert "follows a group" in str(broker.registry.call("POST", "/subjects/b", body("optional group G = 1 {} message N {}")))


def test_a_descriptor_matches_only_its_own_text_although_the_compiler_rewrites_option_values() -> None:
    shared = """syntax = "proto3"; import "google/protobuf/descriptor.proto"; enum E { A = 0; B = 1; }
        message Rule { bool b = 1; optional bool o = 2; float f = 3; E e = 4; repeated int32 l = 5; map<string, E> m = 6; Rule r = 7; }
        extend google.protobuf.MessageOptions { Rule rule = 50001; }"""
    values = [".b = false", ".o = false", ".r.e = A", ".f = 3.14159265358", ".l = 0", "= {b: True}", "= {e: 1, l: []}", "= {l: [0, 1]}",
              "= {l: [1, 0]}", "= {m {key: 'b' value: B} m {key: 'a' value: A}}", "= {m {key: 'b' value: A} m {key: 'a' value: B}}"]
    texts = [f'syntax = "proto3"; import "Shared"; message M {{ option (rule){value}; }}' for value in values]
    body = {"schemaType": "PROTOBUF", "references": [{"name": "Shared", "subject": "shared", "version": 1}]}
    with RegistryBroker() as broker:
        (broker.directory / "Shared").write_text(shared)
        broker.registry.register("shared", shared, "PROTOBUF")
        for text in texts:
            broker.registry.ok("POST", "/subjects/a/versions", {**body, "schema": text})
        for version, text in enumerate(texts, 1):
            descriptor = base64.b64encode(compile_protobuf(broker.directory, text)[-1].SerializeToString()).decode()
            assert broker.registry.call("POST", "/subjects/a", {**body, "schema": descriptor})[1].get("version") == version, text


def test_an_avro_schema_with_references_matches_a_version_that_inlines_them() -> None:
    with RegistryBroker() as broker:
        broker.registry.register("shared", Avro.SHARED[0])
        broker.registry.register("a", f"[{Avro.SHARED[0]}]")
        references = [{"name": "Shared", "subject": "shared", "version": 1}]
        broker.registry.ok("POST", "/subjects/a", {"schema": '["Shared"]', "references": references})
