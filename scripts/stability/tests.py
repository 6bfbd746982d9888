"""Tests of the stability check. The Rust cases run Cargo and rustdoc, so they also detect a change of the JSON format."""

import os
import tempfile
import unittest
from pathlib import Path
from unittest.mock import patch

from . import cargo, listing, node, rust, source

TRAITS = "pub trait Narrow { type A; } pub trait Wide { type A; }"
IMPLIED = TRAITS + "impl<T: Narrow> Wide for T { type A = T::A; }"
NARROW, WIDE = "fn f<T: Narrow>(_: T::A) {}", "fn f<T: Wide>(_: T::A) {}"

# Each case is a module before and after a change, and a part of the expected error, or None if the change is compatible.
RUST = {
    "removed": ("pub struct A;", "", "A: removed"),
    "reexport_removed": ("pub struct A; pub use A as B;", "pub struct A;", "use B"),
    "parameter": ("pub fn f(_: u8) {}", "pub fn f(_: u16) {}", "fn f(u8)"),
    "bound": ("pub fn f<T>(_: T) {}", "pub fn f<T: Send>(_: T) {}", "fn f<T>(T)"),
    "wider_bound": (f"{TRAITS} pub {NARROW}", f"{IMPLIED} pub {WIDE}", None),
    "narrower_bound": (f"{IMPLIED} pub {WIDE}", f"{IMPLIED} pub {NARROW}", "fn f<T>"),
    "unrelated_bound": (f"{TRAITS} pub {NARROW}", f"{TRAITS} pub {WIDE}", "fn f<T>"),
    "other_associated_type": (f"{TRAITS} pub {NARROW}", f"{IMPLIED.replace('T::A', 'u8')} pub {WIDE}", "fn f<T>"),
    "wider_bound_in_trait": (f"{TRAITS} pub trait B {{ {NARROW} }}", f"{IMPLIED} pub trait B {{ {WIDE} }}", "fn f<T>"),
    "not_const": ("pub const fn f() {}", "pub fn f() {}", "const fn f"),
    "receiver": ("pub struct A; impl A { pub fn f(&self) {} }", "pub struct A; impl A { pub fn f(&mut self) {} }", "fn f(&self)"),
    "field_type": ("pub struct A { pub a: u8 }", "pub struct A { pub a: Box<u8> }", "field a: u8"),
    "field": ("pub struct A {}", "pub struct A { pub a: u8 }", "gained `field a"),
    "private_field": ("pub struct A {}", "pub struct A { a: u8 }", "`exhaustive`"),
    "variant": ("pub enum A { X }", "pub enum A { X, Y }", "gained `variant Y`"),
    "hidden_variant": ("pub enum A { X }", "pub enum A { X, #[doc(hidden)] Y }", "gained `variant Y`"),
    "variant_field": ("#[non_exhaustive] pub enum A { X {} }", "#[non_exhaustive] pub enum A { X { a: u8 } }", "variant X"),
    "opened": ("pub enum A { X }", "#[non_exhaustive] pub enum A { X }", "`exhaustive`"),
    "required": ("pub trait A {}", "pub trait A { fn f(&self); }", "now requires f"),
    "default_removed": ("pub trait A { fn f() {} }", "pub trait A { fn f(); }", "now requires f"),
    "supertrait": ("pub trait A {}", "pub trait A: Send {}", "`trait`"),
    "not_dyn": ("pub trait A {}", "pub trait A { fn f<T>(&self) {} }", "dyn compatible"),
    "derived": ("#[derive(Clone)] pub struct A;", "pub struct A;", "impl Clone"),
    "foreign_impl": ("pub struct A; impl From<A> for u8 { fn from(_: A) -> u8 { 0 } }", "pub struct A;", "From<Self> for u8"),
    "blanket": ("pub trait A {} impl<T: Send> A for T {}", "pub trait A {}", "impl Self for T"),
    "auto_trait": ("pub struct A(u8);", "pub struct A(std::rc::Rc<u8>);", "impl Send"),
    "generated": ("macro_rules! m { () => { pub fn f() {} } } m!();", "", "fn f()"),
    "hidden_and_changed": ("pub enum A { X }", "#[doc(hidden)] pub enum A { X, Y }", "gained `variant Y`"),
    "new_exhaustive": ("", "pub struct A { pub a: u8 }", "must be #[non_exhaustive]"),
    "constructor_lost": ("pub struct A(pub u8);", "#[doc(hidden)] pub struct B(pub u8); pub type A = B;", "tuple constructor"),
    "unexported": ("mod m { pub enum U { X } } pub fn f(_: m::U) {}", "mod m { pub enum U {} } pub fn f(_: m::U) {}", "variant X"),
    # Rustdoc omits the auto traits of a type that is hidden itself, so the check fails closed.
    "hidden_type": ("pub struct A;", "#[doc(hidden)] pub struct A;", "impl Send"),
    "hidden_module": ("pub mod m { pub struct A; }", "#[doc(hidden)] pub mod m { pub struct A; }", None),
    "hidden_function": ("pub fn f() {}", "#[doc(hidden)] pub fn f() {}", None),
    "new_types": ("", "#[non_exhaustive] pub enum A {} #[doc(hidden)] pub mod m { pub enum B {} } pub struct C(u8);", None),
    "open_variant": ("#[non_exhaustive] pub enum A { X }", "#[non_exhaustive] pub enum A { X, Y }", None),
    "provided": ("pub trait A { fn f(&self); }", "pub trait A { fn f(&self) {} fn g(&self) {} }", None),
    "respelled": ("pub fn f<T: Send>(a: T) {}", "pub const fn f<T>(b: T) where T: Send { std::mem::forget(b) }", None),
    "moved": ("pub struct A; pub fn f(_: A) {}", "mod m { pub struct A; pub fn f(_: A) {} } pub use m::*;", None),
    "renamed": ("pub struct Old {} pub fn f(_: Old) {}", "pub struct A {} pub type Old = A; pub fn f(_: A) {}", None),
    "other_crate": ("pub enum A { X } pub fn f(_: A) {}", "pub use lower::Moved as A; pub fn f(_: lower::Moved) {}", None),
}


class Case(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def write(self, name: str, text: str) -> None:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)


class RustItems(Case):
    def surface(self, side: int, lower: str, released: listing.Listing) -> listing.Surface:
        self.write(f"{side}/Cargo.toml", '[workspace]\nresolver = "3"\nmembers = ["upper", "lower"]')
        for name, dependencies in (("lower", ""), ("upper", 'lower.path = "../lower"')):
            self.write(f"{side}/{name}/Cargo.toml", f'[package]\nname = "{name}"\nedition = "2024"\n[dependencies]\n{dependencies}')
        self.write(f"{side}/lower/src/lib.rs", lower)
        modules = "".join(f"pub mod {name} {{ {case[side]} }}\n" for name, case in RUST.items())
        self.write(f"{side}/upper/src/lib.rs", f"#![allow(unused)]\n{modules}")
        target = str(self.root / f"{side}/target")
        with patch.dict(os.environ, CARGO_TARGET_DIR=target, CARGO_BUILD_BUILD_DIR=target):
            return rust.surface(cargo.documents(self.root / str(side)), [], released)

    def test_only_breaking_changes_are_rejected(self) -> None:
        before = self.surface(0, "", {})
        released = before.hidden | before.visible
        errors = listing.violations(released, self.surface(1, "mod m { pub enum Moved { X } } pub use m::Moved;", released))
        self.assertEqual([error for error in errors if not error.startswith("upper::")], [])
        for name, (_, _, expected) in RUST.items():
            with self.subTest(name):
                own = "\n".join(error for error in errors if error.startswith((f"upper::{name}:", f"upper::({name} ")))
                if expected:
                    self.assertIn(expected, own)
                else:
                    self.assertEqual(own, "")


class Recording(Case):
    def check(self, visible: listing.Listing, record: bool = False, area: str = "rust") -> str:
        (self.root / f"{area}.txt").touch()
        return "\n".join(listing.check(self.root, {area: listing.Surface(visible, {"internal": {"enum"}})}, record))

    def test_an_addition_must_be_recorded_and_is_then_protected(self) -> None:
        added = {"A": {"impl Send", "impl fmt::Write", "impl From<u8>"}}
        self.assertIn("A: not recorded", self.check(added))
        self.assertEqual(self.check(added, record=True) + self.check(added), "")
        self.assertIn("A: removed", self.check({"B": {"mod"}}, record=True))
        self.assertEqual(listing.read(self.root / "rust.txt"), added)

    def test_a_new_default_cannot_be_taken_back(self) -> None:
        listing.write(self.root / "rust.txt", {"A": {"trait", "requires f"}})
        self.assertEqual(self.check({"A": {"trait"}}, record=True), "")
        self.assertIn("now requires f", self.check({"A": {"trait", "requires f"}}))

    def test_json_fields_may_move_but_not_vanish(self) -> None:
        self.check({"old": {"a", "b"}, "other": {"a", "b"}}, True, "json-fields")
        self.assertIn("old: removed", self.check({"new": {"a"}, "other": {"a", "b"}}, True, "json-fields"))
        self.assertEqual(self.check({"new": {"a", "b"}, "other": {"a", "b"}}, True, "json-fields"), "")

    def test_a_missing_listing_is_an_error(self) -> None:
        self.assertRaises(listing.CheckError, listing.check, self.root, {"rust": listing.Surface()}, True)


class Extraction(Case):
    def test_json_fields_have_their_serialized_names(self) -> None:
        self.write("crates/tools/src/a.rs", '''
            #[derive(Serialize)] struct A { #[serde(rename = "x")] pub(crate) a: Map<u8, u8>, #[serde(skip)] b: u8, r#type: u8 }
            #[cfg(test)] mod tests { fn f() { json!({"test": '}'}) } }
            fn f() { let v = json!({"a": {"b": g(1, '"')}, /* "no": 1 */ "c": "//"}); v["d"] = 1; m.insert("e".into(), 1); }''')
        expected = {"tools/src/a.rs A": {"x", "type"}, "tools/src/a.rs f": {"a", "a.b", "c", "d", "e"}}
        self.assertEqual(source.json_fields(self.root).visible, expected)

    def test_routes_have_methods_and_no_variable_names(self) -> None:
        self.write("crates/console/src/a.rs", 'r.route("/x", post(x)); match m { ("GET", [kind @ ("a" | "b"), name]) => f() }')
        self.assertEqual(source.routes(self.root).visible, {"/x": {"POST"}, "/api/v1/a/{}": {"GET"}, "/api/v1/b/{}": {"GET"}})

    def test_only_a_metric_without_samples_gets_its_declared_labels(self) -> None:
        path = self.root / "crates/server/src/metrics/declared.rs"
        path.parent.mkdir(parents=True)
        path.write_text('A: Gauge "empty" ["a", "b"] "A."; B: Gauge "sampled" ["a"] "B."; C: Gauge "absent" ["a"] "C.";')
        found = node.metrics("# TYPE empty gauge\n# TYPE sampled gauge\nsampled 1\n")
        source.add_metric_labels(self.root, found)
        self.assertEqual(found.visible, {"empty": {"gauge", "label a", "label b"}, "sampled": {"gauge", "unlabeled"}})

    def test_metrics_have_types_and_label_names(self) -> None:
        page = '# HELP m Help.\n# TYPE m summary\nm{a="x=\\"y\\"",b="1"} 1\nm_sum 2\n'
        self.assertEqual(node.metrics(page).visible, {"m": {"summary", "label a", "label b", "_sum unlabeled"}})
