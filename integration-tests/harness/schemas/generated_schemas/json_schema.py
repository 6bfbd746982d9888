"""The keywords of JSON Schema's drafts 4 to 2020-12."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial

from harness.schemas.generated_schemas.draw import (
    BRANCHES, DEPTH, FIELDS, ITEMS, Draw, Table, array, braces, members, nested, repeated,
)
from harness.schemas.generated_schemas.patterns import CONSTRUCTS, pattern_and_text

DRAFTS = {"4": "http://json-schema.org/draft-04/schema#", "6": "http://json-schema.org/draft-06/schema#",
          "7": "http://json-schema.org/draft-07/schema#", "2019": "https://json-schema.org/draft/2019-09/schema",
          "2020": "https://json-schema.org/draft/2020-12/schema"}
SINCE_6, SINCE_7, SINCE_2019 = list(DRAFTS)[1:], list(DRAFTS)[2:], list(DRAFTS)[3:]
UNTIL_7, UNTIL_2019 = list(DRAFTS)[:3], list(DRAFTS)[:4]
# A # stands for letters.
FORMATS = {
    "date-time": "2024-02-29T23:59:59Z", "date": "2024-02-29", "time": "23:59:59Z", "duration": "P1DT2H", "email": "#@example.com",
    "idn-email": "é#@example.com", "hostname": "#.example", "idn-hostname": "é#.example", "ipv4": "192.0.2.1", "ipv6": "2001:db8::1",
    "uri": "urn:example:#", "uri-reference": "/#", "iri": "urn:example:é#", "iri-reference": "/é#", "uri-template": "/{#}",
    "uuid": "123e4567-e89b-12d3-a456-426614174000", "json-pointer": "/#", "relative-json-pointer": "1/#", "regex": "(#)+",
}


@dataclass(frozen=True)
class Sample:
    schema: str
    value: str


TABLE: Table[Sample] = Table(*DRAFTS)


class JsonSchema(Draw[Sample]):
    KIND, TABLE = "JSON", TABLE

    def __init__(self, seed: str, focus: str, sizes: Mapping[int, int]) -> None:
        super().__init__(seed, focus, sizes)
        self.definitions: list[str] = []
        self.section = "$defs" if self.dialect in SINCE_2019 else "definitions"

    def root(self, marker: str) -> tuple[str, str]:
        body = self.body()
        schema = braces([f'"$schema":"{DRAFTS[self.dialect]}"', '"type":"object"', f'"{self.section}":{braces(self.definitions)}',
                         f'"properties":{{"body":{body.schema},"marker":{{"type":"string"}}}}'])
        return schema, f'{{"body":{body.value},"marker":"{marker}"}}'

    def reference(self, name: str) -> str:
        return f'{{"$ref":"#/{self.section}/{name}"}}'

    def define(self, name: str, schema: str) -> str:
        self.definitions.append(f'"{name}":{schema}')
        return self.reference(name)

    def shared(self) -> Sample:
        """A child for many uses, which either repeat its schema or refer to it."""
        child = self.child()
        return Sample(self.define(self.name("d"), child.schema), child.value) if self.chance(0.6) else child


def names(name: str, count: int) -> str:
    return array(f'"{name}{at}"' for at in range(count))


def distinct(schema: str, count: int) -> str:
    """Subschemas that differ in their text, but accept the same values."""
    return array(f'{{"title":"{at}","allOf":[{schema}]}}' for at in range(count))


def other(number: int) -> str:
    """A schema that no drawn value matches."""
    return f'{{"enum":["other {number}"]}}'


TABLE.add("null", lambda _: Sample('{"type":"null"}', "null"))
TABLE.add("boolean", lambda draw: Sample('{"type":"boolean"}', draw.pick(["true", "false"])))
TABLE.add("integer", lambda draw: Sample('{"type":"integer"}', draw.digits()))
TABLE.add("minLength, maxLength", lambda draw: Sample('{"type":"string","minLength":1,"maxLength":1500000}', draw.string()))
TABLE.add("minimum, maximum", lambda draw: Sample(f'{{"type":"number","minimum":-{draw.decimal()},"maximum":1e300}}', draw.decimal()))
TABLE.add("list of types", lambda draw: Sample('{"type":["null","boolean","number","string","array","object"]}', draw.json_value()))
TABLE.add("true", lambda draw: Sample("true", draw.json_value()), *SINCE_6)


@TABLE.leaf("exclusiveMinimum, exclusiveMaximum")
def _(draw: JsonSchema) -> Sample:
    low, high = f"-{draw.decimal()}", "1e300"
    if draw.dialect == "4":
        return Sample(f'{{"minimum":{low},"exclusiveMinimum":true,"maximum":{high},"exclusiveMaximum":true}}', draw.decimal())
    return Sample(f'{{"exclusiveMinimum":{low},"exclusiveMaximum":{high}}}', draw.decimal())


@TABLE.leaf("multipleOf")
def _(draw: JsonSchema) -> Sample:
    divisor = draw.decimal()
    return Sample(f'{{"type":"number","multipleOf":{divisor}}}', draw.pick([lambda: divisor, lambda: "0"])())


@TABLE.leaf("const", *SINCE_6)
def _(draw: JsonSchema) -> Sample:
    value = draw.json_value()
    return Sample(f'{{"const":{value}}}', value)


@TABLE.leaf("enum")
def _(draw: JsonSchema) -> Sample:
    value, count = draw.json_value(0.4), draw.size(ITEMS)
    return Sample(f'{{"enum":{array(f"[{at},{value}]" for at in range(count))}}}', f"[{count - 1 + draw.violates()},{value}]")


@TABLE.leaf("uniqueItems")
def _(draw: JsonSchema) -> Sample:
    opening, closing = draw.pick([lambda: ("", ""), lambda: ('"', '"'), lambda: (f'{{"a":{draw.json_value(0.4)},"b":', "}")])()
    items = [f"{opening}{at}{closing}" for at in range(draw.size(ITEMS))]
    return Sample('{"type":"array","uniqueItems":true}', array(items + items[:draw.violates()]))


@TABLE.leaf("format")
def _(draw: JsonSchema) -> Sample:
    letters = draw.long_name("a")
    schemas = braces(f'"{name}":{{"type":"string","format":"{name}"}}' for name in FORMATS)
    return Sample(f'{{"properties":{schemas}}}', braces(f'"{name}":"{text.replace("#", letters)}"' for name, text in FORMATS.items()))


@TABLE.leaf("contentEncoding, contentMediaType, contentSchema", *SINCE_2019)
def _(draw: JsonSchema) -> Sample:
    return Sample('{"contentEncoding":"base64","contentMediaType":"application/json","contentSchema":{"type":"array"}}', draw.base64())


@TABLE.leaf("meta-schema")
def _(draw: JsonSchema) -> Sample:
    opening, closing = draw.pick([('{"not":', "}"), ('{"items":', "}"), ('{"allOf":[', "]}"), ('{"additionalProperties":', "}")])
    inner = f'{{"type":"object","required":{names("p", draw.size(ITEMS))},"properties":{members("p", ["{}"], draw.size(FIELDS))}}}'
    return Sample(f'{{"$ref":"{draw.pick(list(DRAFTS.values()))}"}}', nested(opening, inner, closing, draw.size(DEPTH)))


def pattern(construct: str, draw: JsonSchema) -> Sample:
    source, text = pattern_and_text(draw, construct)
    return Sample(f'{{"type":"string","pattern":{json.dumps(source)}}}', f'"{text}"')


for title in CONSTRUCTS:
    TABLE.add(f"pattern with {title}", partial(pattern, title))


@TABLE.container("patternProperties")
def _(draw: JsonSchema) -> Sample:
    child, (source, text) = draw.shared(), pattern_and_text(draw, draw.pick(list(CONSTRUCTS)))
    patterns = members(json.dumps(source)[1:-1] + "|,", [child.schema], draw.size(FIELDS))
    return Sample(f'{{"patternProperties":{patterns},"additionalProperties":false}}', members(text, [child.value], draw.size(ITEMS)))


@TABLE.leaf("propertyNames", *SINCE_6)
def _(draw: JsonSchema) -> Sample:
    source, text = pattern_and_text(draw, draw.pick(list(CONSTRUCTS)))
    return Sample(f'{{"propertyNames":{{"minLength":1,"pattern":{json.dumps(source)}}}}}', members(text, ["0"], draw.size(ITEMS)))


@TABLE.container("properties, required")
def _(draw: JsonSchema) -> Sample:
    children, name, count = draw.children(), draw.long_name("p"), draw.size(FIELDS)
    properties = members(name, [child.schema for child in children], count)
    value = members(name, [child.value for child in children], count - draw.violates())
    return Sample(f'{{"type":"object","properties":{properties},"required":{names(name, count)},"additionalProperties":false}}', value)


def remaining_properties(keyword: str, draw: JsonSchema) -> Sample:
    child, count = draw.child(), draw.size(ITEMS)
    schema = f'{{"{keyword}":{child.schema},"minProperties":1,"maxProperties":{count}}}'
    return Sample(schema, members(draw.long_name("k"), [child.value], count))


def items(keyword: str, draw: JsonSchema) -> Sample:
    child, count = draw.child(), draw.size(ITEMS)
    return Sample(f'{{"type":"array","{keyword}":{child.schema},"minItems":1,"maxItems":{count}}}', array(repeated([child.value], count)))


def tuple_items(first: str, rest: str, draw: JsonSchema) -> Sample:
    child, count = draw.shared(), draw.size(FIELDS)
    schema = f'{{"{first}":{array(repeated([child.schema], count))},"{rest}":{child.schema}}}'
    return Sample(schema, array(repeated([child.value], count + draw.size(ITEMS))))


def dependent_names(keyword: str, draw: JsonSchema) -> Sample:
    keys, required = draw.size(FIELDS), draw.size(ITEMS)
    return Sample(f'{{"{keyword}":{members("p", [names("p", required)], keys)}}}', members("p", ["0"], max(keys, required)))


def dependent_schemas(keyword: str, draw: JsonSchema) -> Sample:
    child, count = draw.child(), draw.size(FIELDS)
    whole = draw.define(draw.name("d"), f'{{"additionalProperties":{child.schema}}}')
    return Sample(f'{{"{keyword}":{members("p", [whole], count)}}}', members("p", [child.value], count))


TABLE.add("dependencies on names", partial(dependent_names, "dependencies"), *UNTIL_7)
TABLE.add("dependentRequired", partial(dependent_names, "dependentRequired"), *SINCE_2019)
for title, build, drafts in [
    ("additionalProperties, minProperties, maxProperties", partial(remaining_properties, "additionalProperties"), DRAFTS),
    ("unevaluatedProperties", partial(remaining_properties, "unevaluatedProperties"), SINCE_2019),
    ("items, minItems, maxItems", partial(items, "items"), DRAFTS),
    ("unevaluatedItems", partial(items, "unevaluatedItems"), SINCE_2019),
    ("additionalItems", partial(tuple_items, "items", "additionalItems"), UNTIL_2019),
    ("prefixItems", partial(tuple_items, "prefixItems", "items"), ["2020"]),
    ("dependencies on schemas", partial(dependent_schemas, "dependencies"), UNTIL_7),
    ("dependentSchemas", partial(dependent_schemas, "dependentSchemas"), SINCE_2019),
]:
    TABLE.add(title, build, *drafts, is_container=True)


@TABLE.container("contains, minContains, maxContains", *SINCE_2019)
def _(draw: JsonSchema) -> Sample:
    child, count = draw.child(), draw.size(ITEMS)
    wanted = f'{{"properties":{{"f":{child.schema},"last":{{"const":true}}}}}}'
    value = array([*repeated([f'{{"f":{child.value},"last":false}}'], count - 1), f'{{"f":{child.value},"last":true}}'])
    return Sample(f'{{"contains":{wanted},"minContains":1,"maxContains":1}}', value)


@TABLE.container("allOf")
def _(draw: JsonSchema) -> Sample:
    child = draw.shared()
    return Sample(f'{{"allOf":{distinct(child.schema, draw.size(BRANCHES))}}}', child.value)


@TABLE.container("anyOf")
def _(draw: JsonSchema) -> Sample:
    child = draw.shared()
    return Sample(f'{{"anyOf":{distinct(child.schema, draw.size(BRANCHES))}}}', child.value)


@TABLE.container("oneOf")
def _(draw: JsonSchema) -> Sample:
    child = draw.child()
    return Sample(f'{{"oneOf":{array([*map(other, range(draw.size(BRANCHES))), child.schema])}}}', child.value)


@TABLE.container("not")
def _(draw: JsonSchema) -> Sample:
    child = draw.child()
    return Sample(nested('{"not":', child.schema, "}", 2 * draw.size(DEPTH)), child.value)


@TABLE.container("if, then, else", *SINCE_7)
def _(draw: JsonSchema) -> Sample:
    child, depth = draw.shared(), draw.size(DEPTH)
    opening = draw.pick([f'{{"if":{other(0)},"then":false,"else":', f'{{"if":{child.schema},"else":false,"then":'])
    return Sample(nested(opening, child.schema, "}", depth), child.value)


@TABLE.container("annotations", *SINCE_2019)
def _(draw: JsonSchema) -> Sample:
    child, text = draw.child(), draw.string()
    examples = array(repeated([child.value], draw.size(ITEMS)))
    keywords = [*(f'"{name}":{text}' for name in ("title", "description", "$comment")), f'"default":{child.value}',
                f'"examples":{examples}', *(f'"{name}":false' for name in ("readOnly", "writeOnly", "deprecated"))]
    return Sample(braces([*keywords, f'"allOf":[{child.schema}]']), child.value)


@TABLE.container("$ref")
def _(draw: JsonSchema) -> Sample:
    """Each definition refers to the previous one, directly or from each branch of a combinator."""
    child, name, keyword = draw.child(), draw.long_name("d"), draw.pick(["", "allOf", "anyOf"])
    schema, count = draw.define(name, child.schema), draw.size(BRANCHES) if keyword else 1
    for level in range(draw.size(DEPTH)):
        schema = draw.define(f"{name}{level}", f'{{"{keyword}":{distinct(schema, count)}}}' if keyword else schema)
    return Sample(schema, child.value)


@TABLE.container("$id, $anchor", *SINCE_2019)
def _(draw: JsonSchema) -> Sample:
    child, name, count = draw.child(), draw.long_name("d"), draw.size(FIELDS)
    anchors = braces(f'"a{at}":{{"$anchor":"a{at}"}}' for at in range(count))
    draw.define(name, f'{{"$id":"urn:example:{name}","$defs":{anchors}}}')
    return Sample(f'{{"$ref":"urn:example:{name}#a{count - 1}","allOf":[{child.schema}]}}', child.value)


def recursion(anchor: str, link: str, draw: JsonSchema) -> Sample:
    """NAME in `anchor` and `link` stands for the name of the definition."""
    child, name = draw.child(), draw.name("d")
    link = link.replace("NAME", name) or draw.reference(name)
    schema = draw.define(name, f'{{{anchor.replace("NAME", name)}"properties":{{"f":{child.schema},"next":{link}}}}}')
    return Sample(schema, nested(f'{{"f":{child.value},"next":', "{}", "}", draw.size(DEPTH)))


TABLE.add("recursion", partial(recursion, "", ""), is_container=True)
TABLE.add("$recursiveRef", partial(recursion, '"$recursiveAnchor":true,', '{"$recursiveRef":"#"}'), "2019", is_container=True)
TABLE.add("$dynamicRef", partial(recursion, '"$dynamicAnchor":"NAME",', '{"$dynamicRef":"#NAME"}'), "2020", is_container=True)
