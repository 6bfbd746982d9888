"""Formats the types and signatures of rustdoc's JSON, without parameter names."""

from collections.abc import Callable, Iterable
from typing import Any

from .listing import CheckError


def tagged(value: Any) -> tuple[str, Any]:
    """The variant and the content of a serialized Rust enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


class Formatter:
    def __init__(self, name: Callable[[Any], str]) -> None:
        """`name` returns the name of the item that a path refers to."""
        self.name = name

    def type(self, value: Any) -> str:
        kind, inner = tagged(value)
        match kind:
            case "resolved_path":
                return self.path(inner)
            case "generic" | "primitive" | "lifetime" | "outlives" | "param":
                return str(inner)
            case "type":
                return self.type(inner)
            case "const" | "constant":
                return str(inner["expr"])
            case "tuple":
                return f"({self.types(inner)}{',' * (len(inner) == 1)})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                return f"&{inner['lifetime'] + ' ' if inner['lifetime'] else ''}{'mut ' * inner['is_mutable']}{self.type(inner['type'])}"
            case "raw_pointer":
                return f"*{'mut' if inner['is_mutable'] else 'const'} {self.type(inner['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(inner)}"
            case "dyn_trait":
                traits = sorted(self.path(bound["trait"]) for bound in inner["traits"])
                return "dyn " + " + ".join(filter(None, [*traits, inner["lifetime"]]))
            case "function_pointer":
                return f"{'unsafe ' * inner['header']['is_unsafe']}fn{self.signature(inner['sig'])}"
            case "qualified_path":
                return f"{self.type(inner['self_type'])}::{inner['name']}{self.arguments(inner['args'])}"
            case "trait_bound":
                return ("?" if inner["modifier"] == "maybe" else "") + self.path(inner["trait"])
            case "use":
                return f"use<{self.types(inner)}>"
        raise CheckError(f"failed to read rustdoc's JSON: unknown kind of type {kind}; extend {__file__}")

    def types(self, values: Any) -> str:
        return ", ".join(map(self.type, values))

    def bounds(self, values: Any) -> str:
        return " + ".join(sorted(map(self.type, values)))

    def path(self, path: Any) -> str:
        return self.name(path) + self.arguments(path["args"])

    def arguments(self, value: Any) -> str:
        if not value:
            return ""
        kind, inner = tagged(value)
        if kind == "parenthesized":
            return f"({self.types(inner['inputs'])}){self.output(inner)}"
        parts = list(map(self.type, inner["args"]))
        for constraint in inner["constraints"]:
            kind, bound = tagged(constraint["binding"])
            parts.append(constraint["name"] + (f" = {self.type(bound)}" if kind == "equality" else f": {self.bounds(bound)}"))
        return angled(parts)

    def output(self, signature: Any) -> str:
        return f" -> {self.type(signature['output'])}" if signature["output"] else ""

    def signature(self, signature: Any) -> str:
        inputs = (("self: " * (name == "self")) + self.type(value) for name, value in signature["inputs"])
        short = {"self: Self": "self", "self: &Self": "&self", "self: &mut Self": "&mut self"}
        return f"({', '.join(short.get(text, text) for text in inputs)}){self.output(signature)}"

    def generics(self, generics: Any) -> tuple[str, str]:
        """The parameter list, and one `where` clause with all bounds."""
        names, bounds = [], []
        for parameter in generics["params"]:
            name, (kind, inner) = parameter["name"], tagged(parameter["kind"])
            if kind == "lifetime":
                names.append(name)
                bounds += [f"{name}: {other}" for other in inner["outlives"]]
            elif kind == "const":
                names.append(f"const {name}: {self.type(inner['type'])}" + (f" = {inner['default']}" if inner["default"] else ""))
            elif not inner["is_synthetic"]:
                names.append(name + (f" = {self.type(inner['default'])}" if inner["default"] else ""))
                bounds += [f"{name}: {self.type(bound)}" for bound in inner["bounds"]]
        for kind, inner in map(tagged, generics["where_predicates"]):
            if kind == "lifetime_predicate":
                bounds += [f"{inner['lifetime']}: {other}" for other in inner["outlives"]]
            else:
                bounds += [f"{self.type(inner['type'])}: {self.type(bound)}" for bound in inner["bounds"]]
        return angled(names), f" where {', '.join(sorted(set(bounds)))}" if bounds else ""

    def declaration(self, name: str, item: Any) -> list[str]:
        """The facts about an item that has no members."""
        kind, inner = tagged(item["inner"])
        match kind:
            case "function":
                header, (parameters, where) = inner["header"], self.generics(inner["generics"])
                prefix = "async " * header["is_async"] + "unsafe " * header["is_unsafe"]
                text = f"{prefix}fn {name}{parameters}{self.signature(inner['sig'])}{where}"
                return [text, f"const fn {name}"] if header["is_const"] else [text]
            case "constant" | "assoc_const":
                return [f"const {name}: {self.type(inner['type'])}"]
            case "static":
                return [f"static {'mut ' * inner['is_mutable']}{name}: {self.type(inner['type'])}"]
            case "type_alias" | "assoc_type":
                parameters, where = self.generics(inner["generics"])
                bounds = f": {self.bounds(inner['bounds'])}" if inner.get("bounds") else ""
                return [f"type {name}{parameters}{bounds}{' = ' + self.type(inner['type']) if inner['type'] else ''}{where}"]
            case "macro" | "proc_macro" | "variant":
                return [f"{kind} {name}"]
        raise CheckError(f"failed to read rustdoc's JSON: unknown kind of item {kind}; extend {__file__}")
