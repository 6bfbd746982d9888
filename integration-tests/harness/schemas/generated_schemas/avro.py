"""Avro's types and logical types, with records in the JSON form that the console encodes."""

import base64
from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import partial

from harness.schemas.generated_schemas.draw import (
    BRANCHES, DEPTH, FIELDS, ITEMS, LENGTH, Dimension, Draw, Table, array, braces, members, nested, numbered, repeated,
)

SYMBOLS = Dimension("symbols", 4)
SCALE = Dimension("scale", 3, 1 << 31, (1000, 10_000))
FIXED_SIZE = Dimension("fixed size", 8, edges=(256, 10_000))
UUID = '"123e4567-e89b-12d3-a456-426614174000"'


@dataclass(frozen=True)
class Sample:
    """A schema may define a name only once, so later uses of the type take `reference`."""

    definition: str
    reference: str
    value: str


TABLE: Table[Sample] = Table("1.12")


class Avro(Draw[Sample]):
    KIND, TABLE = "AVRO", TABLE

    def root(self, marker: str) -> tuple[str, str]:
        body = self.body()
        fields = array([field("body", body.definition), field("marker", '"string"')])
        schema = f'{{"type":"record","name":"Root","namespace":"generated","fields":{fields}}}'
        return schema, f'{{"body":{body.value},"marker":"{marker}"}}'

    def branch(self) -> Sample:
        """A child that may stand beside null in a union."""
        child = self.child()
        if child.definition.startswith(("[", '"null"')):
            return record(self.name("R"), [field("f", child.definition)], f'{{"f":{child.value}}}')
        return child


def unnamed(schema: str, value: str) -> Sample:
    return Sample(schema, schema, value)


def named(kind: str, name: str, attributes: str, value: str) -> Sample:
    return Sample(f'{{"type":"{kind}","name":"{name}",{attributes}}}', f'"{name}"', value)


def record(name: str, fields: Iterable[str], value: str) -> Sample:
    return named("record", name, f'"fields":{array(fields)}', value)


def field(name: str, schema: str, default: str | None = None) -> str:
    return f'{{"name":"{name}","type":{schema}' + ("}" if default is None else f',"default":{default}}}')


def around(opening: str, inner: Sample, closing: str, value: str) -> Sample:
    return Sample(opening + inner.definition + closing, opening + inner.reference + closing, value)


def use(sample: Sample, is_first: bool) -> str:
    return sample.definition if is_first else sample.reference


def zeros(size: int) -> str:
    return f'"{base64.b64encode(bytes(size)).decode()}"'


def quoted_or_not(draw: Avro, number: str) -> str:
    return f'"{number}"' if draw.chance(0.7) else number


def temporal(kind: str, logical: str, text: str, draw: Avro) -> Sample:
    """`text` has a # where a fraction of a second may stand."""
    if draw.chance(0.4):
        value = draw.digits()
    else:
        value = '"' + text.replace("#", "." + "0" * len(draw.digits())) + '"'
    return unnamed(f'{{"type":"{kind}","logicalType":"{logical}"}}', value)


TABLE.add("null", lambda _: unnamed('"null"', "null"))
TABLE.add("boolean", lambda draw: unnamed('"boolean"', draw.pick(["true", "false"])))
TABLE.add("int", lambda draw: unnamed('"int"', draw.pick(["", "-"]) + draw.digits()))
TABLE.add("long", lambda draw: unnamed('"long"', draw.pick(["", "-"]) + draw.digits()))
TABLE.add("float", lambda draw: unnamed('"float"', draw.pick([draw.decimal, draw.decimal, lambda: '"NaN"'])()))
TABLE.add("double", lambda draw: unnamed('"double"', draw.pick([draw.decimal, draw.decimal, lambda: '"-Infinity"'])()))
TABLE.add("bytes", lambda draw: unnamed('"bytes"', draw.base64()))
TABLE.add("string", lambda draw: unnamed('"string"', draw.string()))
TABLE.add("uuid on string", lambda _: unnamed('{"type":"string","logicalType":"uuid"}', UUID))
TABLE.add("big-decimal", lambda draw: unnamed('{"type":"bytes","logicalType":"big-decimal"}', quoted_or_not(draw, draw.decimal())))
TABLE.add("unknown logical type", lambda draw: unnamed(f'{{"type":"long","logicalType":{draw.string()}}}', "1"))
TABLE.add("date", partial(temporal, "int", "date", "2024-02-29"))
TABLE.add("time-millis", partial(temporal, "int", "time-millis", "23:59:59#"))
TABLE.add("time-micros", partial(temporal, "long", "time-micros", "23:59:59#"))
for unit in ("millis", "micros", "nanos"):
    TABLE.add(f"timestamp-{unit}", partial(temporal, "long", f"timestamp-{unit}", "2024-02-29T23:59:59#+01:00"))
    TABLE.add(f"local-timestamp-{unit}", partial(temporal, "long", f"local-timestamp-{unit}", "1969-12-31T23:59:59#"))


def decimal_parts(draw: Avro) -> tuple[int, str, str]:
    """The precision, the attributes and a value."""
    digits, scale = draw.digits(), draw.size(SCALE)
    precision = len(digits) + scale
    attributes = f'"logicalType":"decimal","precision":{precision},"scale":{scale}'
    return precision, attributes, quoted_or_not(draw, draw.pick(["", "-"]) + digits + draw.pick(["", ".5"]))


@TABLE.leaf("decimal on bytes")
def _(draw: Avro) -> Sample:
    _, attributes, value = decimal_parts(draw)
    return unnamed(f'{{"type":"bytes",{attributes}}}', value)


def fixed_decimal(draw: Avro) -> Sample:
    precision, attributes, value = decimal_parts(draw)
    return named("fixed", draw.name("F"), f'"size":{precision // 2 + draw.size(FIXED_SIZE)},{attributes}', value)


def fixed(draw: Avro) -> Sample:
    size = draw.size(FIXED_SIZE)
    return named("fixed", draw.long_name("F"), f'"size":{size}', zeros(size))


def enum(draw: Avro) -> Sample:
    name, count = draw.long_name("s"), draw.size(SYMBOLS)
    symbols = array(f'"{name}{at}"' for at in range(count))
    return named("enum", draw.name("E"), f'"symbols":{symbols},"default":"{name}0"', f'"{name}{count - 1}"')


NAMED_SCALARS = {
    "enum": enum,
    "fixed": fixed,
    "decimal on fixed": fixed_decimal,
    "uuid on fixed": lambda draw: named("fixed", draw.name("F"), '"size":16,"logicalType":"uuid"', UUID),
    "duration": lambda draw: named("fixed", draw.name("F"), '"size":12,"logicalType":"duration"', zeros(12)),
}
for title, build in NAMED_SCALARS.items():
    TABLE.add(title, build)


@TABLE.leaf("union of named scalars")
def _(draw: Avro) -> Sample:
    scalar, count = draw.build(TABLE[draw.pick(list(NAMED_SCALARS))]), draw.size(BRANCHES)
    names = [f'{scalar.reference[:-1]}{at}"' for at in range(count)]
    value = f"{{{names[-1]}:{scalar.value}}}" if draw.violates() else scalar.value
    return Sample(array(scalar.definition.replace(scalar.reference, name, 1) for name in names), array(names), value)


@TABLE.leaf("defaults")
def _(draw: Avro) -> Sample:
    """Each level is a record whose fields default to the level below."""
    schema, default = draw.pick([
        lambda: ('"string"', draw.string()), lambda: ('"bytes"', '"' + r"\u00ff" * draw.size(LENGTH) + '"'),
        lambda: ('["null","int"]', "null"), lambda: ('"double"', draw.decimal()),
        lambda: ('{"type":"array","items":"long"}', array(repeated(["1"], draw.size(ITEMS)))),
        lambda: ('{"type":"map","values":"null"}', members("k", ["null"], draw.size(ITEMS))),
    ])()
    name, count, levels, below = draw.name("R"), draw.size(FIELDS), [], unnamed(schema, default)
    for level in range(draw.size(DEPTH)):
        below = record(f"{name}{level}", (field(f"f{at}", below.reference, below.value) for at in range(count)), "{}")
        levels.append(field(f"l{level}", below.definition, "{}"))
    return record(name, levels, "{}")


@TABLE.container("array")
def _(draw: Avro) -> Sample:
    child = draw.child()
    return around('{"type":"array","items":', child, "}", array(repeated([child.value], draw.size(ITEMS))))


@TABLE.container("map")
def _(draw: Avro) -> Sample:
    child = draw.child()
    return around('{"type":"map","values":', child, "}", members(draw.long_name("k"), [child.value], draw.size(ITEMS)))


@TABLE.container("nested collections")
def _(draw: Avro) -> Sample:
    child, depth = draw.child(), draw.size(DEPTH)
    schema, opening, closing = draw.pick([('{"type":"array","items":', "[", "]"), ('{"type":"map","values":', '{"k":', "}")])
    return around(schema * depth, child, "}" * depth, nested(opening, child.value, closing, depth))


@TABLE.container("record")
def _(draw: Avro) -> Sample:
    children, name = draw.children(), draw.long_name("f")
    count = max(draw.size(FIELDS), len(children))
    fields = (field(f"{name}{at}", use(child, at < len(children))) for at, child in numbered(children, count))
    return record(draw.long_name("R"), fields, members(name, [child.value for child in children], count))


@TABLE.container("aliases, doc and properties")
def _(draw: Avro) -> Sample:
    child, name = draw.child(), draw.name("R")
    aliases = array(f'"{name}{at}"' for at in range(draw.size(ITEMS)))
    attributes = [f'"aliases":{aliases}', f'"doc":{draw.string()}', f'"custom":{draw.json_value()}']
    only = braces(['"name":"f"', f'"type":{child.definition}', '"order":"descending"', *attributes])
    return named("record", name, ",".join([*attributes, f'"fields":[{only}]']), f'{{"f":{child.value}}}')


@TABLE.leaf("namespace")
def _(draw: Avro) -> Sample:
    namespace, name = ".".join([draw.long_name("n")] * draw.size(DEPTH)), draw.name("R")
    fields = array(field(f"f{at}", f'{{"type":"fixed","name":"F{at}","size":3}}', '"abc"') for at in range(draw.size(FIELDS)))
    return Sample(f'{{"type":"record","name":"{name}","namespace":"{namespace}","fields":{fields}}}', f'"{namespace}.{name}"', "{}")


@TABLE.container("optional")
def _(draw: Avro) -> Sample:
    child = draw.branch()
    return around('["null",', child, "]", child.value)


@TABLE.container("union of primitives")
def _(draw: Avro) -> Sample:
    child = draw.child()
    wrapped = record(draw.name("R"), [field("f", child.definition)], f'{{"f":{child.value}}}')
    value = draw.pick([lambda: wrapped.value, lambda: wrapped.value, draw.decimal, draw.string, lambda: '{"long":1}'])()
    return around('["null","boolean","int","long","float","double","bytes","string",', wrapped, "]", value)


def tag(name: str, number: int) -> str:
    """A field that tells similar records apart. It comes last, so the encoder must try each of them in full."""
    return field("tag", f'{{"type":"enum","name":"{name}t{number}","symbols":["t{number}"]}}')


@TABLE.container("union of records")
def _(draw: Avro) -> Sample:
    child, name, count = draw.child(), draw.name("R"), draw.size(BRANCHES)
    records = [record(f"{name}{at}", [field("f", use(child, at == 0)), tag(name, at)], "") for at in range(count)]
    value = f'{{"f":{child.value},"tag":"t{count if draw.violates() else count - 1}"}}'
    return Sample(array(it.definition for it in records), array(it.reference for it in records), value)


@TABLE.container("recursion")
def _(draw: Avro) -> Sample:
    child, name, depth = draw.child(), draw.name("R"), draw.size(DEPTH)
    link, opening, closing, end = draw.pick([
        (f'["null","{name}"]', "", "", "null"), (f'{{"type":"array","items":"{name}"}}', "[", "]", "[]"),
        (f'{{"type":"map","values":"{name}"}}', '{"k":', "}", "{}")])
    last = f'{{"f":{child.value},"next":{end}}}'
    value = nested(f'{{"f":{child.value},"next":{opening}', last, closing + "}", depth - 1)
    return record(name, [field("f", child.definition), field("next", link)], value)


@TABLE.container("mutual recursion")
def _(draw: Avro) -> Sample:
    child, name = draw.child(), draw.name("R")
    second = record(f"{name}1", [field("next", f'["null","{name}0","{name}1"]'), field("f", child.definition), tag(name, 1)], "")
    first = record(f"{name}0", [field("next", f'["null","{name}0",{second.definition}]'), field("f", child.reference), tag(name, 0)], "")
    return replace(first, value=nested('{"next":', "null", f',"f":{child.value},"tag":"t0"}}', draw.size(DEPTH)))
