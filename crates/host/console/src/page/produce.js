// The form that produces one record, as plain text or encoded with a schema.

import { ApiError, errorMessage, get, part, post } from "./api.js";
import { checkbox, choice, field, numberOf, parsePairs, textOf } from "./dialog.js";
import { fill, h } from "./dom.js";
import { notice, recordLink } from "./show.js";

/** The controls that select the schema of the key or the value. @param {string} topic @param {string} label */
function schemaChoice(topic, label) {
  const name = label.toLowerCase();
  const subject = `${topic}-${name}`;
  const other = h("span");
  const change = (/** @type {any} */ event) => fill(other, event.target.value === "other"
    && field(`${label} schema (SUBJECT[@VERSION][#MESSAGE])`, { name: `${name}_schema`, required: true, value: subject, size: 30 }));
  const format = choice(`${label} format`, { name: `${name}_format`, change },
    [["auto", "The topic’s schema, if any"], ["plain", "Plain text"], ["other", "JSON with another schema"]]);
  // If the lookup fails, the general label stays, and producing reports the cause.
  const describe = () => get("schemas", { search: subject, limit: 500 }).then(({ rows, total }) => {
    if (rows.some((/** @type {any} */ row) => row.subject === subject)) fill(format.querySelector("option"), `JSON with schema ${subject}`);
    else if (total === rows.length) fill(format.querySelector("option"), "Automatic (no schema found)");
  }, () => null);
  return { controls: [format, other], describe };
}

/** The API's schema parameter. @param {FormData} form @param {string} name */
const schemaOf = (form, name) => (form.get(`${name}_format`) === "plain" ? "" : form.get(`${name}_schema`));

/** @param {string} topic @param {any} result */
const produced = (topic, result) => notice(["Record produced.", result.offset != null && [" It is at ",
  recordLink({ ...result, topic }, `partition ${result.partition}, offset ${result.offset}`), "."],
["key", "value"].map((name) => result[`${name}_schema`] && ` The ${name} is encoded with ${result[`${name}_schema`]}.`),
result.unchecked && ` Some checks were skipped, so the record may not match its schema (${result.unchecked.join("; ")}).`]);

/** @param {string} topic @param {any} session */
export function produceForm(topic, session) {
  if (!session.may_change) return h("p", { class: "soft" }, "Log in to produce a record.");
  const [status, button] = [h("div"), h("button", { class: "main" }, "Produce")];
  const schemas = session.registry ? ["Key", "Value"].map((label) => schemaChoice(topic, label)) : [];
  const submit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const value = form.get("none") ? null : textOf(form, "value");
    button.disabled = true;
    fill(status);
    try {
      if (value == null && textOf(form, "value")) throw new ApiError(0, "A tombstone has no value; clear the value or the checkbox.");
      fill(status, produced(topic, await post(`topics/${part(topic)}/messages`, {
        partition: numberOf(form, "partition"), key: textOf(form, "key") || null, value, headers: parsePairs(textOf(form, "headers"), ":"),
        key_schema: schemaOf(form, "key"), value_schema: schemaOf(form, "value") })));
    } catch (error) {
      fill(status, notice(errorMessage(error), true));
    }
    button.disabled = false;
  };
  const toggle = (/** @type {any} */ event) => event.target.open && schemas.forEach(({ describe }) => void describe());
  return h("details", { class: "produce", toggle }, h("summary", null, "Produce a record"), h("form", { submit },
    schemas.length > 0 && h("div", { class: "bar" }, schemas.map(({ controls }) => controls)),
    h("div", { class: "bar" }, field("Key", { name: "key" }),
      field("Partition", { name: "partition", type: "number", min: 0, placeholder: "by key" })),
    h("label", null, "Value", h("textarea", { name: "value" })),
    h("label", null, "Headers (one “name: value” per line)", h("textarea", { name: "headers", rows: 2 })),
    checkbox("Tombstone (null value; deletes the key in a compacted topic)", { name: "none" }), button, status));
}
