"""Encodes requests and decodes responses by the protocol's schema, as dictionaries. Only flexible versions are supported."""

import io
import re
import socket
import struct
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any

from harness.clients.wire import request_frame

SCHEMA = Path(__file__).parents[3] / "crates/core/protocol/schemas/rpc.schema"
NUMBERS = {"bool": "?", "int8": "b", "int16": ">h", "uint16": ">H", "int32": ">i", "int64": ">q", "float64": ">d", "uuid": "16s"}
Message = dict[str, Any]


@dataclass
class Field:
    name: str
    type: str
    versions: range
    children: list["Field"] = field(default_factory=list)


def parse_versions(text: str) -> range:
    first, _, last = text.rstrip("+").partition("-")
    return range(int(first), 1000 if text.endswith("+") else int(last or first) + 1)


@cache
def definition(name: str) -> tuple[int, Field]:
    """The API key and the fields of a message, without its tagged fields."""
    found = re.search(rf"^\w+ {name} \| key (\d+).*\n((?: .*\n)*)", SCHEMA.read_text(), re.MULTILINE)
    if not found:
        raise KeyError(name)
    parents = [Field(name, name, range(1000))]
    structs: dict[str, list[Field]] = {}
    for line in found[2].splitlines():
        head, versions, *options = line.strip().split(" | ")
        field_name, _, type_name = head.removeprefix("struct ").partition(": ")
        children = structs.setdefault((type_name or field_name).strip("[]"), [])
        parsed = Field(field_name, type_name, parse_versions(versions), children)
        del parents[(len(line) - len(line.lstrip())) // 2:]
        if type_name and not any(option.startswith("tag ") for option in options):
            parents[-1].children.append(parsed)
        parents.append(parsed)
    return int(found[1]), parents[0]


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def encode(type_name: str, children: list[Field], version: int, value: Any) -> bytes:
    """A missing number is zero, and any other missing value is null."""
    if type_name in NUMBERS:
        return struct.pack(NUMBERS[type_name], value or (b"" if type_name == "uuid" else 0))
    if value is None:
        return b"\0"
    if type_name in ("string", "bytes"):
        data: bytes = value.encode() if isinstance(value, str) else value
        return varint(len(data) + 1) + data
    if type_name.startswith("["):
        return varint(len(value) + 1) + b"".join(encode(type_name[1:-1], children, version, item) for item in value)
    return b"".join(encode(it.type, it.children, version, value.get(it.name)) for it in children if version in it.versions) + b"\0"


def read_varint(stream: io.BytesIO) -> int:
    byte = stream.read(1)[0]
    return byte if byte < 128 else byte & 127 | read_varint(stream) << 7


def decode(type_name: str, children: list[Field], version: int, stream: io.BytesIO) -> Any:
    if type_name in NUMBERS:
        return struct.unpack(NUMBERS[type_name], stream.read(struct.calcsize(NUMBERS[type_name])))[0]
    if type_name in ("string", "bytes"):
        return stream.read(max(read_varint(stream) - 1, 0))
    if type_name.startswith("["):
        return [decode(type_name[1:-1], children, version, stream) for _ in range(read_varint(stream) - 1)]
    message = {it.name: decode(it.type, it.children, version, stream) for it in children if version in it.versions}
    for _ in range(read_varint(stream)):
        read_varint(stream)
        stream.read(read_varint(stream))
    return message


def encode_request(api: str, version: int, request: Message) -> bytes:
    key, root = definition(f"{api}Request")
    return request_frame(key, version, b"\0" + encode(root.type, root.children, version, request))


def decode_response(api: str, version: int, frame: bytes) -> Message:
    _, root = definition(f"{api}Response")
    response: Message = decode(root.type, root.children, version, io.BytesIO(frame[5:]))
    return response


class Connection:
    def __init__(self, host: str, port: int) -> None:
        self.socket = socket.create_connection((host, port), timeout=300)
        self.stream = self.socket.makefile("rb")

    def exchange(self, frame: bytes) -> bytes:
        self.socket.sendall(frame)
        size = self.stream.read(4)
        if not size:
            raise ConnectionError("the node closed the connection")
        return self.stream.read(int.from_bytes(size, "big"))

    def call(self, api: str, version: int, request: Message) -> Message:
        return decode_response(api, version, self.exchange(encode_request(api, version, request)))
