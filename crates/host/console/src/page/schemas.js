// The views of the schema registry: its subjects, and one version with its differences from another.

import { ApiError, errorMessage, get, part, post } from "./api.js";
import { choice as formChoice, field, openForm, textOf } from "./dialog.js";
import { diff } from "./diff.js";
import { add, fill, h } from "./dom.js";
import { exact, figures, link, listing, notice, table } from "./show.js";

/** Checks the schema in a form, and registers it if `apply` is set. @param {FormData} form @param {boolean} apply */
function submitSchema(form, apply) {
  const imports = textOf(form, "references").split("\n").filter((line) => line.trim()).map((line) => {
    const [, name, subject, version] = /^([^=]+)=(.+)@(-?\d+)$/.exec(line.trim()) ?? [];
    if (!name) throw new ApiError(0, `Expected NAME=SUBJECT@VERSION, but found “${line}”.`);
    return { name, subject, version: Number(version) };
  });
  return post(`schemas/${part(textOf(form, "subject"))}`,
    { schema: textOf(form, "schema"), schema_type: textOf(form, "schema_type"), references: imports, apply });
}

/** Opens the form that registers a schema. @param {any} [base] the version to start from */
function register(base) {
  const result = h("div");
  const format = formChoice("Format", { name: "schema_type" }, [["AVRO", "Avro"], ["PROTOBUF", "Protobuf"], ["JSON", "JSON Schema"]]);
  const schema = h("textarea", { name: "schema", rows: 12, required: true, spellcheck: "false" });
  const imports = h("textarea", { name: "references", class: "short", spellcheck: "false" });
  format.control.value = base?.schema_type ?? "AVRO";
  schema.value = base ? text(base) : "";
  imports.value = (base?.references ?? []).map((/** @type {any} */ row) => `${row.name}=${row.subject}@${row.version}`).join("\n");
  const check = async () => {
    if (!schema.form.reportValidity()) return;
    // An edit removes this element, and with it a result that no longer applies.
    const place = h("div", null, h("p", { class: "soft" }, "Checking…"));
    fill(result, place);
    try {
      fill(place, notice((await submitSchema(new FormData(schema.form), false)).message));
    } catch (error) {
      fill(place, notice(errorMessage(error), true));
    }
  };
  openForm({
    title: base ? "Register a new version" : "Register a schema",
    content: h("div", { input: () => { fill(result); fill(schema.form.querySelector("[role=alert]")); } },
      h("div", { class: "pair" }, field("Subject", { name: "subject", required: true, value: base?.subject, readonly: base != null, placeholder: "TOPIC-value" }), format),
      h("label", null, "Schema", schema), h("label", null, "References (one NAME=SUBJECT@VERSION per line)", imports),
      h("button", { type: "button", click: check }, "Check compatibility"), result),
    action: "Register",
    send: (form) => { fill(result); return submitSchema(form, true); },
    next: (form) => `schemas/${part(textOf(form, "subject"))}`,
  });
}

/** @param {any} session @param {any} [base] */
const registerButton = (session, base) => session.registry === "built-in"
  && h("button", { type: "button", class: "last", click: () => register(base) }, base ? "Register a new version…" : "Register a schema…");

/** @type {import("./main.js").View} */
export async function schemas(place, session) {
  place.append(h("h1", null, "Schemas"));
  const refresh = listing(place, {
    load: (query) => get("schemas", query),
    search: "Search by subject",
    sorted: "",
    empty: "No subjects.",
    more: registerButton(session),
    columns: [
      { name: "Subject", show: (row) => link(`schemas/${part(row.subject)}`, exact(row.subject)) },
      { name: "Topic", show: (row) => (row.topic ? link(`topics/${part(row.topic)}`, row.topic) : "–") },
    ],
  });
  await refresh();
  return refresh;
}

/** `range` is a version, or two as in "1..3". @type {import("./main.js").View} */
export async function oneSubject(place, session, name, range) {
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
      choice("Compare with", before?.version, (value) => `${value}..${shown.version}`), registerButton(session, shown)),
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
