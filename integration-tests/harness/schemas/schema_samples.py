"""Reads schema files and generates records for them, with fastavro, protobuf and jsonschema."""

import base64
import datetime
import io
import json
import tempfile
import uuid
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any

import fastavro
import jsonschema
import referencing
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from grpc_tools import protoc

DEPTH = 4
MESSAGES_PER_FILE = 3
TEXT = 'Žluť "\\\n'


@dataclass
class Sample:
    """`from_bytes` reads what follows the schema id, and `from_json` reads the CLI's output. Both must return `value`."""

    text: str
    value: Any
    from_bytes: Callable[[bytes], Any]
    from_json: Callable[[str], Any]
    message: str = ""


class Avro:
    """A type that a file does not define must be in FULL.NAME.avsc beside it."""

    KIND = "AVRO"

    def __init__(self, _root: Path, path: Path) -> None:
        self.path, self.random = path, Random(path.name)
        self.named: dict[str, Any] = {}

    def references(self) -> dict[str, Path]:
        found: dict[str, Path] = {}
        while True:
            try:
                fastavro.parse_schema(json.loads(self.path.read_bytes()), {name: {"type": "record"} for name in found})
            except fastavro.schema.UnknownType as error:
                other = self.path.with_name(f"{error.name}.avsc")
                if error.name not in found and other.exists():
                    found[error.name] = other
                    continue
            except (ValueError, fastavro.schema.SchemaParseException):
                pass
            return found

    def samples(self) -> Iterator[Sample]:
        schema = fastavro.schema.load_schema(str(self.path), _write_hint=False)
        schema = fastavro.parse_schema(schema, self.named)
        value, shown = self.generate(schema, 0)
        yield Sample(json.dumps(shown), value, lambda data: fastavro.schemaless_reader(io.BytesIO(data), schema),
                     lambda text: value if json.loads(text) == shown else text)

    def generate(self, schema: Any, depth: int) -> tuple[Any, Any]:
        """A value as fastavro reads it, and as the CLI prints it."""
        if isinstance(schema, list):
            others = [branch for branch in schema if branch not in ("null", {"type": "null"})]
            if others != schema and (not others or depth > DEPTH or self.random.random() < 0.2):
                return None, None
            branch = self.random.choice(others)
            value, shown = self.generate(branch, depth)
            is_named = isinstance(branch, dict) and branch["type"] in ("record", "error", "enum", "fixed")
            label = branch if isinstance(branch, str) else branch["name" if is_named else "type"]
            return value, {label: shown} if len(others) > 1 else shown
        if isinstance(schema, str):
            schema = self.named.get(schema, {"type": schema})
        if schema["type"] in ("record", "error"):
            parts = {field["name"]: field["type"] for field in schema["fields"]}
        elif schema["type"] in ("array", "map"):
            parts = dict.fromkeys(["a", TEXT] if depth < DEPTH else [], schema.get("items", schema.get("values")))
        else:
            return self.scalar(schema)
        pairs = {name: self.generate(part, depth + 1) for name, part in parts.items()}
        value, shown = ({name: pair[side] for name, pair in pairs.items()} for side in (0, 1))
        return (list(value.values()), list(shown.values())) if schema["type"] == "array" else (value, shown)

    def scalar(self, schema: dict[str, Any]) -> tuple[Any, Any]:
        time, guid = datetime.datetime(1969, 7, 20, 20, 17, 40), uuid.UUID(int=self.random.getrandbits(128))
        match schema["type"], schema.get("logicalType"):
            case "bytes" | "fixed", "decimal":
                number = Decimal(-7).scaleb(-schema.get("scale", 0))
                return number, f"{number:f}"
            case "bytes", "big-decimal":
                return b"\4\4\xd2\4", "12.34"  # fastavro reads the underlying bytes.
            case "string", "uuid":
                return guid, str(guid)
            case "fixed", "uuid":
                return guid.bytes, str(guid)
            case "int", "date":
                return time.date(), str(time.date())
            case ("int", "time-millis") | ("long", "time-micros"):
                return time.time(), str(time.time())
            case "long", "timestamp-millis" | "timestamp-micros":
                return time.replace(tzinfo=datetime.timezone.utc), f"{time.isoformat()}Z"
            case "long", "local-timestamp-millis" | "local-timestamp-micros":
                return time, time.isoformat()
            case "long", "timestamp-nanos" | "local-timestamp-nanos" as name:
                return 1, "1970-01-01T00:00:00.000000001" + ("" if name.startswith("local") else "Z")
            case "bytes" | "fixed", _:
                data = self.random.randbytes(schema.get("size", 5))
                return data, base64.b64encode(data).decode()
        bits = self.random.getrandbits
        value = {"null": None, "boolean": bool(bits(1)), "int": bits(32) - 2**31, "long": bits(64) - 2**63, "float": bits(10) / 4,
                 "double": self.random.random(), "string": TEXT, "enum": self.random.choice(schema.get("symbols", [""]))}[schema["type"]]
        return value, value


class Protobuf:
    """Imports are relative to the collection's directory. The messages with the most fields get a record."""

    KIND = "PROTOBUF"

    def __init__(self, root: Path, path: Path) -> None:
        self.root, self.random, self.selected = root, Random(path.name), ""
        with tempfile.NamedTemporaryFile() as out:
            standard = Path(protoc.__file__).with_name("_proto")
            protoc.main(["protoc", f"-I{root}", f"-I{standard}", "--include_imports", f"-o{out.name}", str(path)])
            self.files = descriptor_pb2.FileDescriptorSet.FromString(out.read()).file

    def references(self) -> dict[str, Path]:
        return {name: self.root / name for file in self.files[-1:] for name in file.dependency if (self.root / name).exists()}

    def samples(self) -> Iterator[Sample]:
        pool = descriptor_pool.DescriptorPool()
        for file in self.files:
            pool.Add(file)
        kinds = list(pool.FindFileByName(self.files[-1].name).message_types_by_name.values())
        for kind in kinds:
            kinds += [nested for nested in kind.nested_types if not nested.GetOptions().map_entry]
        for kind in sorted(kinds, key=lambda kind: (-len(kind.fields), kind.full_name))[:MESSAGES_PER_FILE]:
            yield self.sample(message_factory.GetMessageClass(kind), pool)

    def sample(self, kind: Any, pool: Any) -> Sample:
        def from_bytes(data: bytes) -> Any:
            stream, found = io.BytesIO(data), None
            indexes = [fastavro.schemaless_reader(stream, "int") for _ in range(fastavro.schemaless_reader(stream, "int"))]
            messages = self.files[-1].message_type
            for index in indexes or [0]:
                found = messages[index]
                messages = [nested for nested in found.nested_type if not nested.options.map_entry]
            return kind.FromString(stream.read()) if found.name == kind.DESCRIPTOR.name else f"the indexes {indexes}"

        value, self.selected = kind(), kind.DESCRIPTOR.full_name
        self.fill(value, 0)
        return Sample(json_format.MessageToJson(value, indent=None, descriptor_pool=pool), value, from_bytes,
                      lambda text: json_format.Parse(text, kind(), descriptor_pool=pool), kind.DESCRIPTOR.full_name)

    def fill(self, message: Any, depth: int) -> None:
        message.SetInParent()
        match message.DESCRIPTOR.full_name:
            case "google.protobuf.Timestamp" | "google.protobuf.Duration":
                return message.FromMilliseconds(self.random.getrandbits(40))
            case "google.protobuf.FieldMask":
                return message.paths.append("a.b_c")
            case "google.protobuf.Any":
                # Only the record's own type is certain to be in the schema.
                message.type_url = f"type.googleapis.com/{self.selected}"
                return None
        for field in self.random.sample(list(message.DESCRIPTOR.fields), len(message.DESCRIPTOR.fields)):
            inner, current = field.message_type, getattr(message, field.name)
            if inner and depth >= DEPTH - 1 and not field.is_required:
                continue
            if inner and inner.GetOptions().map_entry:
                key, value = inner.fields
                if value.message_type:
                    self.fill(current[self.scalar(key)], depth + 1)
                else:
                    current[self.scalar(key)] = self.scalar(value)
            elif inner:
                self.fill(current.add() if field.is_repeated else current, depth + 1)
            elif field.is_repeated:
                current.extend([self.scalar(field), self.scalar(field)])
            else:
                setattr(message, field.name, self.scalar(field))

    def scalar(self, field: Any) -> Any:
        if field.enum_type:
            return self.random.choice(field.enum_type.values).number
        bits = self.random.getrandbits
        return {field.CPPTYPE_INT32: bits(32) - 2**31, field.CPPTYPE_INT64: bits(64) - 2**63, field.CPPTYPE_UINT32: bits(32),
                field.CPPTYPE_UINT64: bits(64), field.CPPTYPE_DOUBLE: self.random.random(), field.CPPTYPE_FLOAT: self.random.random(),
                field.CPPTYPE_BOOL: bool(bits(1)),
                field.CPPTYPE_STRING: b"\xff\0" if field.type == field.TYPE_BYTES else TEXT}[field.cpp_type]


class JsonSchema:
    """Draws records that roughly follow the schema, and takes the largest valid one. No `$ref` is fetched."""

    KIND = "JSON"

    def __init__(self, _root: Path, path: Path) -> None:
        self.path, self.random = path, Random(path.name)
        self.schema: Any = None
        self.optional = 0

    def references(self) -> dict[str, Path]:
        return {}

    def samples(self) -> Iterator[Sample]:
        self.schema = json.loads(self.path.read_bytes())
        kind = jsonschema.validators.validator_for(self.schema, jsonschema.Draft7Validator)
        validator, drawn = kind(self.schema, registry=referencing.Registry()), []
        for attempt in range(300):
            self.optional = attempt % 5
            with suppress(LookupError, TypeError, RecursionError):
                drawn.append(json.dumps(self.generate(self.schema, 0)))
        for text in sorted(drawn, key=len, reverse=True):
            if validator.is_valid(json.loads(text)):
                yield Sample(text, json.loads(text), json.loads, json.loads)
                return
        raise ValueError("no generated record is valid")

    def flatten(self, schema: Any) -> dict[str, Any]:
        """Merges `$ref`, `allOf` and one branch of each choice into the schema."""
        merged = dict(schema) if isinstance(schema, dict) else {}
        parts = [*merged.get("allOf", []), *(self.random.choice(merged[key]) for key in ("oneOf", "anyOf") if key in merged)]
        if "if" in merged and self.random.random() < 0.3:
            parts += [merged["if"], merged.get("then")]
        if "$ref" in merged:
            parts.append(self.schema)
            for token in merged["$ref"].partition("#")[2].split("/")[1:]:
                parts[-1] = parts[-1][int(token) if isinstance(parts[-1], list) else token.replace("~1", "/")]
        for part in map(self.flatten, parts):
            own, added = merged.get("properties", {}), part.get("properties", {})
            shared = {name: {"allOf": [own[name], added[name]]} for name in own if name in added}
            required = part.get("required", []) + merged.get("required", [])
            merged = {**part, **merged, "required": required, "properties": own | added | shared}
        return merged

    def generate(self, schema: Any, depth: int) -> Any:
        schema = self.flatten(schema)
        examples = self.random.choice([schema.get("examples"), None])  # An example may be invalid.
        if given := [schema["const"]] if "const" in schema else schema.get("enum", examples):
            return self.random.choice(given)
        kind, properties = schema.get("type", "object"), schema.get("properties", {})
        kind = self.random.choice(kind) if isinstance(kind, list) else kind
        if kind == "array":
            return [self.generate(schema.get("items"), depth + 1) for _ in range(schema.get("minItems", int(depth < DEPTH)))]
        if kind == "object":
            names = schema.get("required", []) + self.random.sample(list(properties), min(len(properties), self.optional * (depth < DEPTH)))
            names += [f"name{number}" for number in range(len(names), schema.get("minProperties", 0))]
            other = next(iter(schema.get("patternProperties", {}).values()), schema.get("additionalProperties"))
            return {name: self.generate(properties.get(name, other), depth + 1) for name in names}
        text = self.random.choice(["abc", "1.0.0", schema.get("default", "1")]) if "pattern" in schema else TEXT
        return {"string": text, "boolean": True, "null": None}.get(kind, schema.get("minimum", 1))


FORMATS = {".avsc": Avro, ".proto": Protobuf, ".json": JsonSchema}
