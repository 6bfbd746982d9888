"""Lists the interfaces that a running node cannot enumerate, from the tokens of the source."""

import re
from collections.abc import Iterator
from itertools import product
from pathlib import Path

from .listing import CheckError, Surface

TOKEN = re.compile(r'''//[^\n]*|/\*.*?\*/|b?r(#*)".*?"\1|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])'|(?:r#)?\w+|::|=>|\S''', re.DOTALL)
JSON_CRATES = ("console", "health", "mirror", "registry", "schema", "server", "commands")
TEST_ONLY = "# [ cfg ( test ) ]".split()
METHOD = "GET|POST|PUT|PATCH|DELETE"
DEPTH = {"(": 1, "[": 1, "{": 1, ")": -1, "]": -1, "}": -1}


def end_of(tokens: list[str], start: int, last: tuple[str, ...] = ("}", ";")) -> int:
    """The index after the first of the `last` tokens outside nested brackets, or that of the enclosing bracket."""
    depth = 0
    for at in range(start, len(tokens)):
        depth += DEPTH.get(tokens[at], 0)
        if depth < 0:
            return at
        if depth == 0 and tokens[at] in last:
            return at + 1
    return len(tokens)


def tokenize(text: str) -> list[str]:
    """Leaves out comments and test code."""
    tokens = [found[0] for found in TOKEN.finditer(text) if not found[0].startswith(("//", "/*"))]
    for at in reversed(range(len(tokens))):
        if tokens[at:at + len(TEST_ONLY)] == TEST_ONLY:
            del tokens[at:end_of(tokens, at)]
    return tokens


def files(root: Path, pattern: str) -> Iterator[tuple[Path, list[str]]]:
    """`pattern` and the resulting paths begin with a crate's folder, without its group."""
    for group in sorted((root / "crates").iterdir()):
        for path in sorted(group.glob(pattern)):
            if not {"tests", "tests.rs"} & set((relative := path.relative_to(group)).parts):
                yield relative, tokenize(path.read_text())


def literal_keys(tokens: list[str], prefix: str = "") -> Iterator[str]:
    """The keys of `json!` objects; a nested key follows its parent and a period."""
    at = 0
    while at < len(tokens) - 1:
        if tokens[at].startswith('"') and tokens[at + 1] == ":":
            key, end = prefix + tokens[at].strip('"'), end_of(tokens, at, (",",))
            yield key
            yield from literal_keys(tokens[at + 2:end], f"{key}.")
            at = end
        else:
            at += 1


def serde_names(body: list[str], attributes: str) -> Iterator[str]:
    """The serialized names of the fields or variants in the body of a type."""
    rule = "".join(f" ({found})" for found in re.findall(r'\b(?:rename_all\w*|tag|content) = "[^"]*"|untagged|transparent', attributes))
    start = 0
    while start < len(body):
        at = start
        while body[at] == "#":
            at = end_of(body, at, ("]",))
        end = end_of(body, at, (",",))
        while end < len(body) and body[at:end].count("<") > body[at:end].count(">"):
            end = end_of(body, end, (",",))
        own, member, start = " ".join(body[start:at]), body[at:end], end
        if re.search(r"\bskip(_serializing|_deserializing)?\b", own):
            continue
        name = re.sub(r"^pub (\( .*? \) )?", "", " ".join(member)).split()[0].removeprefix("r#")
        name = next(iter(re.findall(r'(?:rename|serialize) = "([^"]*)"', own)), name)
        yield f"{name} (flattened)" if "flatten" in own else name + rule
        yield from (alias + rule for alias in re.findall(r'alias = "([^"]*)"', own))
        if "{" in member:
            opening = member.index("{")
            yield from (f"{name}.{inner}" for inner in serde_names(member[opening + 1:end_of(member, opening) - 1], own))


def json_fields(root: Path) -> Surface:
    """The JSON fields of each function and each serde type."""
    found = Surface()
    for crate in JSON_CRATES:
        for path, tokens in files(root, f"{crate}/src/**/*.rs"):
            for at, token in enumerate(tokens):
                if token == "fn" and tokens[at + 1] != "(":
                    item = tokens[at:end_of(tokens, at)]
                    added = re.findall(r'insert \( "(\w+)" \. \w+ \( \) ,|\[ "(\w+)" \] = (?!=)', " ".join(item))
                    found.add(f"{path} {item[1]}", *literal_keys(item), *map("".join, added))
                elif token == "derive" and "{" in (item := tokens[at - 2:end_of(tokens, at - 2)]):
                    head = " ".join(item[:item.index("{")])
                    if named := re.search(r"(?:Serialize|Deserialize).* (?:struct|enum) (\w+)", head):
                        found.add(f"{path} {named[1]}", *serde_names(item[item.index("{") + 1:-1], head))
    return found


def routes(root: Path) -> Surface:
    found = Surface()
    for crate in ("console", "server"):
        for path, tokens in files(root, f"{crate}/src/**/*.rs"):
            text = " ".join(tokens)
            for route, handler in re.findall(r'\. route \( "([^"]+)" , (\w+)', text):
                found.add(route, handler.upper() if re.fullmatch(f"{METHOD}|ANY", handler.upper()) else "GET")
            for route in re.findall(r'\( "(/[^"]*)" , "text/html', text):
                found.add(route, "GET")
            for methods, pattern in re.findall(rf'\( ((?:"(?:{METHOD})" (?:\| )?)+), \[ ([^]]*) \] \) (?:=>|if|\|)', text):
                for segments in product(*(re.findall(r'"([^"]+)"', part) or ["{}"] for part in pattern.split(" , "))):
                    found.add("/api/v1/" + "/".join(segments), *re.findall(METHOD, methods))
            if path.match("handlers/session.rs"):
                found.add("/api/v1/session", *re.findall(rf'"({METHOD})" =>', text))
    return found


def query_parameters(root: Path) -> Surface:
    found = Surface()
    for path, tokens in files(root, "console/src/**/*.rs"):
        found.add(str(path), *re.findall(r'\. (?:param|number|flag|choice) (?::: < \w+ > )?\( "(\w+)"', " ".join(tokens)))
    return found


def add_tool_aliases(root: Path, found: Surface) -> None:
    """Adds the flags that the kafka-* tools replace before they parse their arguments."""
    texts = {path.stem: " ".join(tokens) for path, tokens in files(root, "commands/src/kafka_tools/*.rs")}
    for tool, module in re.findall(r'"(kafka-[\w-]+)" , & (\w+) :: SPEC', texts["mod"]):
        if module not in texts:
            raise CheckError(f"failed to list the short flags of {tool}: kafka_tools/{module}.rs does not exist")
        pairs = re.findall(r'\( "(-[\w-]+)" , "(--[\w-]+)" \)|"(-[\w-]+)" => "(--[\w-]+)"', texts[module])
        found.add(tool, *(" = ".join(filter(None, pair)) for pair in pairs))


def add_metric_labels(root: Path, found: Surface) -> None:
    """Adds the declared labels of the metrics that the node listed with a type, but without a sample."""
    for _, tokens in files(root, "server/src/metrics/declared.rs"):
        for kind, name, labels in re.findall(r': (\w+) "(\w+)" \[([^]]*)\]', " ".join(tokens)):
            if found.facts(name) == {kind.lower()}:
                found.add(name, *(f"label {label}" for label in re.findall(r"\w+", labels)))
