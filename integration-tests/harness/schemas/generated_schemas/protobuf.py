"""Protobuf's scalars, declarations and well-known types, with records in the standard JSON mapping."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial

from harness.schemas.generated_schemas.draw import (
    BRANCHES, DEPTH, FIELDS, ITEMS, Dimension, Draw, Table, array, braces, members, nested, numbered, repeated,
)

CONSTANTS = Dimension("constants", 4)
DECLARATIONS = Dimension("declarations", 3)
RESERVED_NUMBERS = range(19_000, 20_000)
TYPE_URL = "type.googleapis.com/"


@dataclass(frozen=True)
class Sample:
    """A type that a singular field can have."""

    type: str
    value: str


TABLE: Table[Sample] = Table("proto2", "proto3")


class Protobuf(Draw[Sample]):
    KIND, TABLE = "PROTOBUF", TABLE

    def __init__(self, seed: str, focus: str, sizes: Mapping[int, int]) -> None:
        super().__init__(seed, focus, sizes)
        self.imports: set[str] = set()
        self.declarations: list[str] = []
        self.label = "optional " if self.dialect == "proto2" or self.chance(0.3) else ""

    def root(self, marker: str) -> tuple[str, str]:
        body = self.body()
        # A record has the first message unless the request names another.
        first = block("message Root", [self.field(body.type, "body", 0), self.field("string", "marker", 1)])
        imports = [f'import "{name}.proto";' for name in sorted(self.imports)]
        schema = "\n".join([f'syntax = "{self.dialect}";', *imports, first, *self.declarations])
        return schema, f'{{"body":{body.value},"marker":"{marker}"}}'

    def field(self, kind: str, name: str, index: int, options: str = "") -> str:
        return f"{self.label}{kind} {name} = {number(index)}{options};"

    def message(self, lines: Iterable[str], value: str, name: str = "") -> Sample:
        name = name or self.name("M")
        self.declarations.append(block(f"message {name}", lines))
        return Sample(name, value)

    def imported(self, file: str, kind: str, value: str) -> Sample:
        self.imports.add(file)
        return Sample(f"{file.rpartition('/')[0].replace('/', '.')}.{kind}", value)

    def signed(self) -> str:
        return self.pick(["", "-"]) + self.digits()

    def floating(self) -> str:
        return self.pick([self.decimal, self.decimal, lambda: f'"{self.decimal()}"', lambda: '"NaN"'])()


def number(index: int) -> int:
    return index + 1 + len(RESERVED_NUMBERS) * (index + 1 >= RESERVED_NUMBERS.start)


def block(head: str, lines: Iterable[str]) -> str:
    """Has the layout of a stored schema, so that the size of the text predicts the stored size."""
    return f"{head} {{\n  " + "\n  ".join(lines) + "\n}"


SCALARS: dict[str, Callable[[Protobuf], str]] = {
    **dict.fromkeys(("double", "float"), Protobuf.floating),
    **dict.fromkeys(("int32", "sint32", "sfixed32"), Protobuf.signed),
    **dict.fromkeys(("uint32", "fixed32"), Protobuf.digits),
    **dict.fromkeys(("int64", "sint64", "sfixed64"), lambda draw: draw.pick(['"{}"', "{}"]).format(draw.signed())),
    **dict.fromkeys(("uint64", "fixed64"), lambda draw: draw.pick(['"{}"', "{}"]).format(draw.digits())),
    "bool": lambda draw: draw.pick(["true", "false"]),
    "string": Protobuf.string,
    "bytes": Protobuf.base64,
}
WRAPPERS = {"Double": "double", "Float": "float", "Int32": "int32", "Int64": "int64", "UInt32": "uint32", "UInt64": "uint64",
            "Bool": "bool", "String": "string", "Bytes": "bytes"}
# The file, and a value, of each type that a schema can import without a reference.
IMPORTED: dict[str, tuple[str, Callable[[Protobuf], str]]] = {
    **{f"{name}Value": ("google/protobuf/wrappers", SCALARS[scalar]) for name, scalar in WRAPPERS.items()},
    "Struct": ("google/protobuf/struct", Protobuf.json_object),
    "ListValue": ("google/protobuf/struct", Protobuf.json_array),
    "Value": ("google/protobuf/struct", Protobuf.json_value),
    "NullValue": ("google/protobuf/struct", lambda _: "null"),
    "Empty": ("google/protobuf/empty", lambda _: "{}"),
    "Timestamp": ("google/protobuf/timestamp", lambda draw: f'"2024-02-29T23:59:59.{draw.digits()}Z"'),
    "Duration": ("google/protobuf/duration", lambda draw: f'"{draw.signed()}.{draw.digits()}s"'),
    "FieldMask": ("google/protobuf/field_mask", lambda draw: '"' + ",".join([f"{draw.long_name('f')}.aB"] * draw.size(ITEMS)) + '"'),
    "Money": ("google/type/money", lambda draw: f'{{"currencyCode":{draw.string()},"units":"{draw.signed()}"}}'),
    "Decimal": ("confluent/type/decimal", lambda draw: draw.pick(['"{}"', '"-{}"', "{}"]).format(draw.decimal())),
}


def scalar(kind: str, draw: Protobuf) -> Sample:
    return Sample(kind, SCALARS[kind](draw))


def imported(kind: str, draw: Protobuf) -> Sample:
    file, value = IMPORTED[kind]
    return draw.imported(file, kind, value(draw))


for title in SCALARS:
    TABLE.add(title, partial(scalar, title))
for title in IMPORTED:
    TABLE.add(title, partial(imported, title))


@TABLE.leaf("enum")
def _(draw: Protobuf) -> Sample:
    name, constant, count = draw.name("E"), draw.long_name("C"), draw.size(CONSTANTS)
    alias = ["option allow_alias = true;", f"{constant}a = 0;"] if draw.chance(0.3) else []
    draw.declarations.append(block(f"enum {name}", [*alias, *(f"{constant}{at} = {at};" for at in range(count))]))
    return Sample(name, draw.pick([f'"{constant}{count - 1}"', str(count - 1)]))


@TABLE.leaf("packed")
def _(draw: Protobuf) -> Sample:
    item = scalar(draw.pick([kind for kind in SCALARS if kind not in ("string", "bytes")]), draw)
    line = f"repeated {item.type} f = 1 [packed = {draw.pick(['true', 'false'])}];"
    return draw.message([line], f'{{"f":{array(repeated([item.value], draw.size(ITEMS)))}}}')


@TABLE.leaf("default", "proto2")
def _(draw: Protobuf) -> Sample:
    kind, default = draw.pick([lambda: ("string", draw.base64()), lambda: ("bytes", draw.base64()),
                               lambda: ("double", draw.decimal()), lambda: ("sint64", draw.signed())])()
    return draw.message((draw.field(kind, f"f{at}", at, f" [default = {default}]") for at in range(draw.size(FIELDS))), "{}")


@TABLE.container("message")
def _(draw: Protobuf) -> Sample:
    children, name, count = draw.children(), draw.long_name("f"), draw.size(FIELDS)
    lines = (draw.field(child.type, f"{name}{at}", at) for at, child in numbered(children, count))
    value = members(name, [child.value for child in children], draw.pick([count, count, 1]))
    return draw.message(lines, value, draw.long_name("M"))


@TABLE.container("repeated")
def _(draw: Protobuf) -> Sample:
    child = draw.child()
    return draw.message([f"repeated {child.type} f = 1;"], f'{{"f":{array(repeated([child.value], draw.size(ITEMS)))}}}')


@TABLE.container("map")
def _(draw: Protobuf) -> Sample:
    child, key = draw.child(), draw.pick([kind for kind in SCALARS if kind not in ("double", "float", "bytes")])
    if key == "bool":
        entries = f'{{"true":{child.value},"false":{child.value}}}'
    else:
        entries = members(draw.long_name("k") if key == "string" else "", [child.value], draw.size(ITEMS))
    return draw.message([f"map<{key}, {child.type}> f = 1;"], f'{{"f":{entries}}}')


@TABLE.container("oneof")
def _(draw: Protobuf) -> Sample:
    child, count = draw.child(), draw.size(BRANCHES)
    choice = block("oneof choice", (f"  {child.type} f{at} = {number(at)};" for at in range(count)))
    return draw.message([choice], members("f", [child.value], count) if draw.violates() else f'{{"f{count - 1}":{child.value}}}')


@TABLE.container("required", "proto2")
def _(draw: Protobuf) -> Sample:
    child, count = draw.child(), draw.size(FIELDS)
    lines = (f"required {child.type} f{at} = {number(at)};" for at in range(count))
    return draw.message(lines, members("f", [child.value], count - draw.violates()))


@TABLE.container("group", "proto2")
def _(draw: Protobuf) -> Sample:
    child, depth = draw.child(), draw.size(DEPTH)
    groups = nested("repeated group G = 1 {\n", draw.field(child.type, "f", 0), "\n}", depth)
    items = ",".join(repeated([f'{{"f":{child.value}}}'], draw.size(ITEMS)))
    return draw.message([groups], nested('{"g":[', items, "]}", depth))


@TABLE.container("extension", "proto2")
def _(draw: Protobuf) -> Sample:
    child, name, count = draw.child(), draw.long_name("e"), draw.size(FIELDS)
    owner = draw.message(["extensions 1 to max;"], braces([f'"[{name}{at}]":{child.value}' for at in range(count)]))
    draw.declarations.append(block(f"extend {owner.type}", (draw.field(child.type, f"{name}{at}", at) for at in range(count))))
    return owner


@TABLE.container("recursion")
def _(draw: Protobuf) -> Sample:
    child, name = draw.child(), draw.name("M")
    link, opening, closing = draw.pick([
        (draw.field(name, "next", 1), "", ""), (f"repeated {name} next = 2;", "[", "]"), (f"map<string, {name}> next = 2;", '{"k":', "}")])
    value = nested(f'{{"f":{child.value},"next":{opening}', "{}", closing + "}", draw.size(DEPTH))
    return draw.message([draw.field(child.type, "f", 0), link], value, name)


@TABLE.container("chain of messages")
def _(draw: Protobuf) -> Sample:
    child, name, count = draw.child(), draw.name("M"), draw.size(DEPTH)
    for at in range(count):
        draw.message([draw.field(f"{name}{at - 1}" if at else child.type, "f", 0)], "", f"{name}{at}")
    return Sample(f"{name}{count - 1}", nested('{"f":', child.value, "}", count))


@TABLE.container("nested declarations")
def _(draw: Protobuf) -> Sample:
    child, name, depth = draw.child(), draw.long_name("N"), draw.size(DEPTH)
    siblings = "".join(f"message S{at} {{}}\n" for at in range(draw.size(DECLARATIONS)))
    outer = draw.message([nested(f"message {name} {{\n", siblings + draw.field(child.type, "f", 0), "\n}", depth)], "")
    return Sample(outer.type + f".{name}" * depth, f'{{"f":{child.value}}}')


@TABLE.container("Any")
def _(draw: Protobuf) -> Sample:
    child = draw.child()
    if child.type.startswith("google.protobuf.") and not child.type.endswith("NullValue"):
        value = f'{{"@type":"{TYPE_URL}{child.type}","value":{child.value}}}'
    else:
        value = f'{{"@type":"{TYPE_URL}{draw.message([draw.field(child.type, "f", 0)], "").type}","f":{child.value}}}'
    outer = f'{{"@type":"{TYPE_URL}google.protobuf.Any","value":'
    return draw.imported("google/protobuf/any", "Any", nested(outer, value, "}", draw.size(DEPTH) - 1))


@TABLE.container("options, reserved and service")
def _(draw: Protobuf) -> Sample:
    child, json_name, count = draw.child(), draw.long_name("j"), draw.size(DECLARATIONS)
    draw.imports.add("confluent/meta")
    tags = array(repeated(['"t"'], draw.size(ITEMS)))
    meta = f"(confluent.field_meta) = {{doc: {draw.base64()}, tags: {tags}}}"
    lines = [*(f'reserved {number(at + 1)};\n  reserved "r{at}";' for at in range(count)),
             draw.field(child.type, "f", 0, f' [json_name = "{json_name}", deprecated = true, {meta}]')]
    owner = draw.message(lines, f'{{"{json_name}":{child.value}}}')
    methods = (f"rpc m{at} ({owner.type}) returns (stream {owner.type});" for at in range(draw.size(DECLARATIONS)))
    draw.declarations.append(block(f"service {draw.name('V')}", methods))
    return owner
