"""Lists the public Rust items of a workspace from rustdoc's JSON.

A type or trait is listed once, under a released path if it has one, and its other paths refer to that. So moving it
behind a re-export, even into another crate, changes no fact.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from .listing import EXHAUSTIVE, REQUIRES, Listing, Surface
from .signatures import Formatter, tagged

TYPES = ("struct", "enum", "trait")
# Stable code cannot name these traits, and they differ between toolchains.
UNSTABLE_TRAITS = {"Freeze", "UnsafeUnpin", "StructuralPartialEq", "TrivialClone"}
# The standard library moves its items between private modules, so only ambiguous names keep their top-level module.
AMBIGUOUS = {"Error", "Result", "Write", "Ordering", "Iter", "IntoIter"}


@dataclass(eq=False)
class Item:
    crate: Any
    json: Any

    def __post_init__(self) -> None:
        self.kind, self.inner = tagged(self.json["inner"])
        self.name: str = self.json["name"]
        self.is_hidden = {"other": "#[doc(hidden)]"} in self.json["attrs"]
        self.is_open = "non_exhaustive" in self.json["attrs"]

    def children(self, ids: Any) -> list["Item"]:
        return [Item(self.crate, self.crate["index"][str(one)]) for one in ids if one is not None]


def definition(crate: Any, item_id: int) -> tuple[str, ...]:
    """Identifies an item across crates by its kind and the path of its definition."""
    summary = crate["paths"].get(str(item_id))
    return (summary["kind"], *summary["path"]) if summary else ()


def foreign_name(path: tuple[str, ...]) -> str:
    if path[0] not in ("std", "core", "alloc"):
        return f"{path[0].replace('serde_core', 'serde')}::{path[-1]}"
    return f"{path[1]}::{path[-1]}" if path[-1] in AMBIGUOUS else path[-1]


class Workspace:
    def __init__(self, crates: list[Any], released: Listing) -> None:
        self.released, self.surface = released, Surface()
        self.items = {key: Item(crate, item) for crate in crates for item in crate["index"].values()
                      if item["crate_id"] == 0 and (key := definition(crate, item["id"]))}
        # Whether each public path of an item is hidden.
        self.paths: dict[Item, dict[str, bool]] = {}
        for crate in crates:
            root = self.items[definition(crate, crate["root"])]
            self.walk(root, root.name, False, ())
        # A signature can expose a type that has no public path.
        for key, item in self.items.items():
            path = f"{key[1]}::(unexported {item.name})"
            if item.kind in TYPES and (item not in self.paths or path in released):
                self.paths.setdefault(item, {})[path] = True
        self.names = {item: self.listed_path(item) for item in self.paths}
        self.impls = [Item(crate, json) for crate in crates for json in crate["index"].values()
                      if "impl" in json["inner"] and json["crate_id"] == 0 and not json["inner"]["impl"]["blanket_impl"]]
        self.narrower = dict(filter(None, map(self.implied_trait, self.impls)))

    def resolve(self, crate: Any, item_id: int) -> Item | None:
        """Finds a workspace item. An alias is as good as a re-export only for a struct without a constructor function."""
        item = self.items.get(definition(crate, item_id))
        if item and item.kind == "type_alias" and (path := item.inner["type"].get("resolved_path")) and not path["args"]:
            target = self.resolve(item.crate, path["id"])
            if target and target.kind == "struct" and "plain" in target.inner["kind"] and not target.inner["generics"]["params"]:
                return target
        return item

    def exports(self, module: Item, seen: tuple[Item, ...] = ()) -> Iterator[tuple[str, Item | str, bool]]:
        """The name of each export, its item or foreign name, and whether it is hidden."""
        children = module.children(module.inner["variants" if module.kind == "enum" else "items"])
        own = {child.inner["name"] if child.kind == "use" and not child.inner["is_glob"] else child.name for child in children}
        for child in children:
            if child.kind != "use":
                yield child.name, self.resolve(child.crate, child.json["id"]) or child, child.is_hidden
                continue
            target = self.resolve(child.crate, child.inner["id"])
            if not target and str(child.inner["id"]) in child.crate["index"]:  # A private module has no path.
                [target] = child.children([child.inner["id"]])
            if not target:
                path = definition(child.crate, child.inner["id"])[1:]
                yield child.inner["name"], foreign_name(path) if path else child.inner["source"], child.is_hidden
            elif not child.inner["is_glob"]:
                yield child.inner["name"], target, child.is_hidden or target.is_hidden
            elif all(target.json is not other.json for other in seen):
                globbed = self.exports(target, (*seen, module))
                yield from ((name, item, hidden or child.is_hidden) for name, item, hidden in globbed if name not in own)

    def walk(self, module: Item, path: str, hidden: bool, parents: tuple[Item, ...]) -> None:
        self.surface.add(path, "mod", hidden=hidden)
        for name, item, is_hidden in self.exports(module):
            if isinstance(item, str):
                self.surface.add(path, f"use {name} = {item}", hidden=hidden or is_hidden)
            elif item.kind != "module":
                self.paths.setdefault(item, {})[f"{path}::{name}"] = hidden or is_hidden
            elif item not in parents:
                self.walk(item, f"{path}::{name}", hidden or is_hidden, (*parents, module))

    def listed_path(self, item: Item) -> str:
        paths, crate = self.paths[item], definition(item.crate, item.crate["root"])[1]
        return min(paths, key=lambda path: (path not in self.released, paths[path], not path.startswith(f"{crate}::"), len(path), path))

    def is_hidden(self, item: Item) -> bool:
        return all(self.paths[item].values())

    def formatter(self, crate: Any, owner: Item | None = None, mentioned: list[Item] | None = None) -> Formatter:
        """Writes `owner` as Self, and appends the public items that it names to `mentioned`."""
        def name(path: Any) -> str:
            item = self.resolve(crate, path["id"])
            if item is None or item not in self.names:
                defined = definition(crate, path["id"])[1:]
                return foreign_name(defined) if defined else str(path["path"]).rpartition("::")[2]
            if mentioned is not None:
                mentioned.append(item)
            return "Self" if item is owner else self.names[item].removeprefix("ottla_")
        return Formatter(name)

    def list_items(self) -> Surface:
        for item, paths in self.paths.items():
            # Signatures name type aliases too, so those also need one listed path.
            is_named = item.kind in (*TYPES, "type_alias")
            for path, hidden in paths.items():
                module, _, name = path.rpartition("::")
                if not is_named:
                    self.add_declaration(module, self.formatter(item.crate).declaration(name, item.json), hidden)
                elif path != self.names[item]:
                    self.surface.add(module, f"use {name} = {self.names[item]}", hidden=hidden)
                elif item.kind == "type_alias":
                    self.surface.add(path, *self.formatter(item.crate).declaration(name, item.json), hidden=self.is_hidden(item))
                else:
                    for fact, is_hidden in self.trait_facts(item) if item.kind == "trait" else self.type_facts(item):
                        self.surface.add(path, fact, hidden=is_hidden or self.is_hidden(item))
        for block in self.impls:
            self.add_impl(block)
        return self.surface

    def trait_facts(self, item: Item) -> Iterator[tuple[str, bool]]:
        formatter, inner = self.formatter(item.crate), item.inner
        parameters, where = formatter.generics(inner["generics"])
        bounds = f": {formatter.bounds(inner['bounds'])}" if inner["bounds"] else ""
        yield f"{'unsafe ' * inner['is_unsafe']}trait{parameters}{bounds}{where}", False
        if inner["is_dyn_compatible"]:
            yield "dyn compatible", False
        for member in item.children(inner["items"]):
            is_required = not member.inner[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[member.kind]]
            yield from ((fact, member.is_hidden and not is_required) for fact in formatter.declaration(member.name, member.json))
            if is_required:
                yield REQUIRES + member.name, False

    def type_facts(self, item: Item) -> Iterator[tuple[str, bool]]:
        formatter = self.formatter(item.crate, item)
        yield item.kind + "".join(formatter.generics(item.inner["generics"])), False
        if item.kind == "struct":
            shape, fields, is_exhaustive = fields_of(item)
            yield from ((f"field {field.name}: {formatter.type(field.inner)}", field.is_hidden) for field in fields)
            if is_exhaustive:
                yield EXHAUSTIVE, False
                if shape != "plain":
                    yield f"{shape} constructor", False
            return
        if not item.is_open:
            yield EXHAUSTIVE, False
        for variant in item.children(item.inner["variants"]):
            shape, fields, is_exhaustive = fields_of(variant)
            named = sorted(f"{field.name}: {formatter.type(field.inner)}" for field in fields)
            if is_exhaustive:
                body = {"plain": "", "tuple": f"({formatter.types(field.inner for field in fields)})", "struct": f" {{{', '.join(named)}}}"}
                value = f" = {variant.inner['discriminant']['value']}" if variant.inner["discriminant"] else ""
                yield f"variant {variant.name}{body[shape]}{value}", variant.is_hidden
            else:
                yield f"variant {variant.name} {{..}}", variant.is_hidden
                yield from ((f"{variant.name}.{field}", variant.is_hidden) for field in named)

    def add_impl(self, block: Item) -> None:
        """Lists an impl under the first public item that its header names."""
        inner, trait = block.inner, block.inner["trait"]
        mentioned: list[Item] = []
        probe = self.formatter(block.crate, mentioned=mentioned)
        probe.type(inner["for"])
        if (trait and probe.path(trait) in UNSTABLE_TRAITS) or inner["is_negative"] or not mentioned:
            return
        subject, formatter = self.names[mentioned[0]], self.formatter(block.crate, mentioned[0])
        hidden = block.is_hidden or any(map(self.is_hidden, mentioned))
        target, where = formatter.type(inner["for"]), formatter.generics(inner["generics"])[1]
        scope = ("" if target in ("Self", "Self<'a>", "Self<'_>") else f" for {target}") + where
        members = block.children(inner["items"])
        if trait:
            types = sorted(f"; {member.name} = {formatter.type(member.inner['type'])}" for member in members if member.kind == "assoc_type")
            self.surface.add(subject, f"impl {formatter.path(trait)}{scope}{''.join(types)}", hidden=hidden)
            return
        for member in members:
            facts = [fact + scope for fact in formatter.declaration(member.name, member.json)]
            self.add_declaration(subject, facts, hidden or member.is_hidden)

    def implied_trait(self, block: Item) -> tuple[str, str] | None:
        """Returns `Wide` and `Narrow` for an `impl<T: Narrow> Wide for T` that forwards its associated types."""
        inner, formatter = block.inner, self.formatter(block.crate)
        if not (parameter := inner["for"].get("generic")):
            return None
        bound = re.fullmatch(rf" where {parameter}: ([\w:]+)", formatter.generics(inner["generics"])[1])
        types = (member for member in block.children(inner["items"]) if member.kind == "assoc_type")
        forwards = all(formatter.type(member.inner["type"]) == f"{parameter}::{member.name}" for member in types)
        return (formatter.path(inner["trait"]), bound[1]) if bound and forwards else None

    def add_declaration(self, subject: str, facts: list[str], hidden: bool) -> None:
        """Adds an item outside a trait. If its only bound is `Wide`, it also keeps a promise with the bound `Narrow`."""
        self.surface.add(subject, *facts, hidden=hidden)
        for fact in facts:
            if (match := re.fullmatch(r"(.* where \w+: )([\w:]+)", fact)) and match[2] in self.narrower:
                self.surface.add(subject, match[1] + self.narrower[match[2]], hidden=True)


def fields_of(item: Item) -> tuple[str, list[Item], bool]:
    """The shape of a struct or variant, its public fields, and whether other crates can construct it."""
    shape, inner = tagged(item.inner["kind"])
    ids = inner["fields"] if isinstance(inner, dict) else inner or []
    has_private = inner["has_stripped_fields"] if isinstance(inner, dict) else None in ids
    return shape, item.children(ids), not (has_private or item.is_open)


def surface(crates: list[Any], packages: list[Any], released: Listing) -> Surface:
    found = Workspace(crates, released).list_items()
    for package in packages:
        features = package["features"]
        found.add(f"package {package['name']}", *(f"feature {name}" for name in features),
                  *(f"default feature {name}" for name in features.get("default", [])))
    return found
