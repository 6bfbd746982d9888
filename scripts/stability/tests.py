"""Tests of the stability check."""

import tempfile
import unittest
from pathlib import Path

from . import listing, node, source


class Case(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def write(self, name: str, text: str) -> None:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)


class Recording(Case):
    def check(self, subjects: listing.Listing, record: bool = False, area: str = "commands") -> str:
        (self.root / f"{area}.txt").touch()
        return "\n".join(listing.check(self.root, {area: listing.Surface(subjects)}, record))

    def test_an_addition_must_be_recorded_and_is_then_protected(self) -> None:
        added = {"A": {"--force", "--output"}}
        self.assertIn("A: not recorded", self.check(added))
        self.assertEqual(self.check(added, record=True) + self.check(added), "")
        self.assertIn("A: removed", self.check({"B": {"--force"}}, record=True))
        self.assertEqual(listing.read(self.root / "commands.txt"), added)

    def test_a_new_default_cannot_be_taken_back(self) -> None:
        listing.write(self.root / "commands.txt", {"A": {"--force", "requires NAME"}})
        self.assertEqual(self.check({"A": {"--force"}}, record=True), "")
        self.assertIn("now requires NAME", self.check({"A": {"--force", "requires NAME"}}))

    def test_json_fields_may_move_but_not_vanish(self) -> None:
        self.check({"old": {"a", "b"}, "other": {"a", "b"}}, True, "json-fields")
        self.assertIn("old: removed", self.check({"new": {"a"}, "other": {"a", "b"}}, True, "json-fields"))
        self.assertEqual(self.check({"new": {"a", "b"}, "other": {"a", "b"}}, True, "json-fields"), "")

    def test_a_missing_listing_is_an_error(self) -> None:
        self.assertRaises(listing.CheckError, listing.check, self.root, {"commands": listing.Surface()}, True)


class Extraction(Case):
    def test_json_fields_have_their_serialized_names(self) -> None:
        self.write("crates/tools/commands/src/a.rs", '''
            #[derive(Serialize)] struct A { #[serde(rename = "x")] pub(crate) a: Map<u8, u8>, #[serde(skip)] b: u8, r#type: u8 }
            #[cfg(test)] mod tests { fn f() { json!({"test": '}'}) } }
            fn f() { let v = json!({"a": {"b": g(1, '"')}, /* "no": 1 */ "c": "//"}); v["d"] = 1; m.insert("e".into(), 1); }''')
        expected = {"commands/src/a.rs A": {"x", "type"}, "commands/src/a.rs f": {"a", "a.b", "c", "d", "e"}}
        self.assertEqual(source.json_fields(self.root).subjects, expected)

    def test_routes_have_methods_and_no_variable_names(self) -> None:
        self.write("crates/host/console/src/a.rs", 'r.route("/x", post(x)); match m { ("GET", [kind @ ("a" | "b"), name]) => f() }')
        self.assertEqual(source.routes(self.root).subjects, {"/x": {"POST"}, "/api/v1/a/{}": {"GET"}, "/api/v1/b/{}": {"GET"}})

    def test_only_a_metric_without_samples_gets_its_declared_labels(self) -> None:
        path = self.root / "crates/host/server/src/metrics/declared.rs"
        path.parent.mkdir(parents=True)
        path.write_text('A: Gauge "empty" ["a", "b"] "A."; B: Gauge "sampled" ["a"] "B."; C: Gauge "absent" ["a"] "C.";')
        found = node.metrics("# TYPE empty gauge\n# TYPE sampled gauge\nsampled 1\n")
        source.add_metric_labels(self.root, found)
        self.assertEqual(found.subjects, {"empty": {"gauge", "label a", "label b"}, "sampled": {"gauge", "unlabeled"}})

    def test_metrics_have_types_and_label_names(self) -> None:
        page = '# HELP m Help.\n# TYPE m summary\nm{a="x=\\"y\\"",b="1"} 1\nm_sum 2\n'
        self.assertEqual(node.metrics(page).subjects, {"m": {"summary", "label a", "label b", "_sum unlabeled"}})
