// The views of the schema registry: its subjects, and one version with its differences from another.

import { get, part } from "./api.js";
import { diff } from "./diff.js";
import { add, fill, h } from "./dom.js";
import { exact, figures, link, listing, table } from "./show.js";

/** @type {import("./main.js").View} */
export async function schemas(place) {
  place.append(h("h1", null, "Schemas"));
  const refresh = listing(place, {
    load: (query) => get("schemas", query),
    search: "Search by subject",
    sorted: "",
    empty: "No subjects.",
    columns: [
      { name: "Subject", show: (row) => link(`schemas/${part(row.subject)}`, exact(row.subject)) },
      { name: "Topic", show: (row) => (row.topic ? link(`topics/${part(row.topic)}`, row.topic) : "–") },
    ],
  });
  await refresh();
  return refresh;
}

/** `range` is a version, or two as in "1..3". @type {import("./main.js").View} */
export async function oneSubject(place, _session, name, range) {
  const [number, base] = range.split("..").reverse();
  const load = (/** @type {string} */ version) => get(`schemas/${part(name)}/${part(version)}`);
  const shown = await load(number);
  const compared = base ?? shown.versions[shown.versions.indexOf(shown.version) - 1];
  const before = compared && await load(compared);
  /** @param {string} label @param {number | undefined} selected @param {(value: string) => string} target */
  const choice = (label, selected, target) => h("label", null, label, h("select", {
    change: (/** @type {any} */ event) => { location.hash = `#/schemas/${part(name)}/${target(event.target.value)}`; },
  }, !selected && h("option", null, "–"),
  shown.versions.map((/** @type {number} */ version) => h("option", { selected: version === selected }, version))));
  fill(place, h("h1", null, exact(shown.subject)),
    figures([["ID", shown.id], ["Format", shown.schema_type ?? "AVRO"], ["Compatibility", shown.compatibility ?? "–"]]),
    h("div", { class: "bar" }, choice("Version", shown.version, String),
      choice("Compare with", before?.version, (value) => `${value}..${shown.version}`)),
    before && [h("h2", null, `Changes from version ${before.version}`), changes(before, shown)],
    h("h2", null, "Schema"), h("pre", { class: "schema", tabindex: 0 }, text(shown)), references(shown),
    (shown.metadata || shown.rule_set) && [h("h2", null, "Metadata and rules"),
      h("pre", { class: "schema", tabindex: 0 }, attachments(shown, ["metadata", "rule_set"]).join("\n"))]);
}

/** @param {any} version */
function references(version) {
  const context = /^:\.[^:]*:/.exec(version.subject)?.[0] ?? "";
  const path = (/** @type {any} */ row) => `schemas/${part((row.subject.startsWith(":.") ? "" : context) + row.subject)}/${row.version}`;
  return version.references?.length > 0 && [h("h2", null, "References"), table([
    { name: "Name", show: (row) => row.name },
    { name: "Subject", show: (row) => link(path(row), row.subject) },
    { name: "Version", number: true, show: (row) => row.version },
  ], version.references)];
}

/** Shows the changed lines, with three lines around them. @param {any} before @param {any} after */
function changes(before, after) {
  const [a, b] = [before, after].map((version) =>
    [text(version), ...attachments(version, ["references", "metadata", "rule_set"])].join("\n").split("\n"));
  const lines = diff(a, b);
  const isShown = (/** @type {number} */ at) => lines.slice(Math.max(0, at - 3), at + 4).some((line) => line[0] !== " ");
  const block = h("pre", { class: "schema", tabindex: 0 });
  lines.forEach((line, at) => {
    if (line[0] !== " ") add(block, h(line[0] === "+" ? "ins" : "del", null, line));
    else if (isShown(at) || isShown(at - 1)) add(block, isShown(at) ? `${line}\n` : "…\n");
  });
  return block.hasChildNodes() ? block : h("p", null, "None.");
}

/** @param {any} version @param {string[]} names */
const attachments = (version, names) =>
  names.filter((name) => version[name]).map((name) => `${name}: ${JSON.stringify(version[name], null, 2)}`);

/** Indents JSON without parsing it, which would round numbers and reorder members. @param {any} version @returns {string} */
function text({ schema, schema_type: format }) {
  if (format === "PROTOBUF") return schema;
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(40, Math.max(0, depth)))}`;
  return schema.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\[]|{}|[[\]{},:]|\s+/g, (/** @type {string} */ token) => {
    const step = Number(token === "{" || token === "[") - Number(token === "}" || token === "]");
    depth += step;
    if (step < 0) return line() + token;
    if (step > 0 || token === ",") return token + line();
    return token === ":" ? ": " : token.trim();
  });
}
