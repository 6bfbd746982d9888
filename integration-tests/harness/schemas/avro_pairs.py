"""Generates Avro schemas, and evolves them in ways that may be incompatible or invalid."""

import copy

DEFAULTS = {"null": None, "boolean": True, "int": -3, "long": 2**40, "float": 0.25, "double": 1.5e20, "bytes": "b", "string": "s\n"}


class Generator:
    def __init__(self, random):
        self.random, self.names = random, []

    def pair(self):
        """A valid writer's schema, and a reader's."""
        writer = self.named("record", 3)
        reader = copy.deepcopy(writer)
        for _ in range(self.random.randint(1, 3)):
            self.mutate(self.random.choice(list(objects(reader))))
        return writer, reader

    def kind(self, depth):
        choice = self.random.choice(["primitive"] * 3 + ["known"] + ["array", "map", "union", "record", "enum", "fixed"] * (depth > 0))
        if choice in ("primitive", "known"):
            return self.random.choice(self.names if choice == "known" else list(DEFAULTS))
        if choice in ("array", "map"):
            return {"type": choice, "items" if choice == "array" else "values": self.kind(depth - 1)}
        if choice == "union":
            other = self.named(self.random.choice(["record", "enum"]), depth) if self.random.random() < 0.7 else self.names[0]
            return [*self.random.sample(list(DEFAULTS), self.random.randint(1, 3)), other]
        return self.named(choice, depth)

    def named(self, keyword, depth):
        self.names.append(f"{self.random.choice(['a', 'a', 'b.c'])}.T{len(self.names)}")
        found = {"name": self.names[-1], "type": keyword, **self.random.choice([{}, {"x": [1e-5, {}], "doc": "d", "aliases": ["Old"]}])}
        if keyword == "record":
            return {**found, "fields": [self.field(depth - 1) for _ in range(self.random.randint(1, 4))]}
        return {**found, "size": 2} if keyword == "fixed" else {**found, "symbols": self.random.sample("ABCD", 2)}

    def field(self, depth):
        field = {"name": f"f{self.random.getrandbits(40)}", "type": self.kind(depth)}
        first = str(field["type"][0] if isinstance(field["type"], list) else field["type"])
        return {**field, "default": DEFAULTS[first]} if first in DEFAULTS and self.random.random() < 0.6 else field

    def mutate(self, node):
        draw, choose = self.random.random(), self.random.choice
        if "name" in node and draw < 0.3:
            old = node["name"]
            node.update(name=choose([old + "x", "z" + old]), aliases=choose([[], [old], [old.split(".")[-1]]]))
        elif "fields" in node:
            node["fields"] = choose([node["fields"][:-1], node["fields"][::-1], [*node["fields"], self.field(1)]])
        elif "symbols" in node:
            node.update(symbols=self.random.sample("ABCD", 3), **choose([{}, {"default": "A"}]))
        elif "size" in node:
            node["size"] += 1
        else:
            key = next(key for key in ("items", "values", "type") if key in node)
            old, other = node[key], choose(list(DEFAULTS))
            node[key] = choose([old[1:], [other, *old], other]) if isinstance(old, list) else choose([other, [other, old], self.kind(1)])


def objects(node):
    """The types and fields of a schema."""
    if isinstance(node, list):
        for item in node:
            yield from objects(item)
    elif isinstance(node, dict):
        yield node
        yield from objects([node.get(key) for key in ("type", "fields", "items", "values")])
