// The form that produces a record again. The node copies every part that the user does not edit, byte for byte.

import { ApiError, part, post } from "./api.js";
import { field, numberOf, openForm, parsePairs, textOf } from "./dialog.js";
import { h, plain } from "./dom.js";
import { notice, recordLink } from "./show.js";

/** The encodings whose text can be turned into bytes again. */
const EDITABLE = ["string", "json", "avro", "protobuf", "json-schema"];

/** @param {any} data */
const isEditable = (data) => data != null && data.text != null && !data.truncated && EDITABLE.includes(data.encoding);

/** Whether a header survives as one line of `name: value`. @param {any} header */
const isLine = ({ key, value }) => [key, value].every((data) => isEditable(data) && data.text === plain(data.text).trim() && !data.text.includes("\n"))
  && key.text !== "" && !key.text.includes(":");

/** A text area that knows whether the user has changed it. @param {Record<string, any>} attributes @param {string} text */
function editor(attributes, text) {
  const element = h("textarea", { spellcheck: "false", ...attributes });
  element.value = text;
  // The browser normalizes line ends.
  const initial = element.value;
  return { element, isChanged: () => element.value !== initial };
}

/** The controls for the key or the value. @param {string} label @param {any} data @param {string} topic the record's own */
function partEditor(label, data, topic) {
  const name = label.toLowerCase();
  const placeholder = data == null ? "null" : isEditable(data) ? null : "Binary or too large to edit; kept unless you enter text";
  const text = editor({ name, placeholder, class: name === "key" && "short" }, isEditable(data) ? data.text : "");
  const hasSchema = data != null && (data.schema ?? data.schema_guid) != null;
  const schema = field(`Schema for an edited ${name}`, { name: `${name}_schema`, value: hasSchema && `${topic}-${name}`,
    required: hasSchema, placeholder: "the topic’s subject, if any" });
  const fields = (/** @type {FormData} */ form) => text.isChanged()
    && { [name]: text.element.value, [`${name}_schema`]: textOf(form, `${name}_schema`) || null };
  return { controls: [h("label", null, label, text.element), hasSchema && schema], isChanged: text.isChanged, fields };
}

/** The record that an incomplete dead letter of a share group or of Kafka Streams names, if it is one. @param {any} record */
function originalOf(record) {
  for (const prefix of ["__dlq.errors.", "__streams.errors."]) {
    const [topic, partition, offset] = ["topic", "partition", "offset"]
      .map((name) => record.headers.findLast((/** @type {any} */ header) => header.key.text === prefix + name)?.value?.text);
    if (topic != null && [partition, offset].every((text) => /^\d+$/.test(text))) return { topic, partition, offset };
  }
  return null;
}

/** A link from such a dead letter to its original. @param {any} record */
export function originalLink(record) {
  const original = originalOf(record);
  return original && recordLink(original, `Show the original, offset ${original.offset} of ${original.topic}-${original.partition}`);
}

/** @param {string} topic @param {any} record */
export function resendForm(topic, record) {
  const [key, value] = [partEditor("Key", record.key, topic), partEditor("Value", record.value, topic)];
  /** @type {number[]} */
  const editable = [...record.headers.keys()].filter((at) => isLine(record.headers[at]));
  const headers = editor({ name: "headers", class: "short" },
    editable.map((at) => `${record.headers[at].key.text}: ${record.headers[at].value.text}`).join("\n"));
  const kept = record.headers.length + (record.headers_omitted ?? 0) - editable.length;
  const partition = field("Partition", { name: "partition", type: "number", min: 0, value: record.partition, placeholder: "by key" });
  // Another topic or key has its own partition, unless the user chooses one.
  const followKey = () => {
    const input = partition.querySelector("input");
    if (input.value === input.defaultValue) input.value = "";
  };
  key.controls[0].addEventListener("input", followKey);
  openForm({
    title: `Produce offset ${record.offset} of ${topic}-${record.partition} again`,
    content: [originalOf(record) && notice("This dead letter lacks the application’s headers, and possibly the key and the value. "
      + "To retry its task, produce the original again instead.", true),
    h("p", null, "The copy gets a new offset and timestamp, and every group of the topic receives it. "
      + "In a compacted topic, it replaces the key’s newer value."),
    h("div", { class: "pair" }, field("Topic", { name: "topic", required: true, value: topic, input: followKey }), partition),
    key.controls, value.controls,
    h("label", null, "Headers (one “name: value” per line)", headers.element, kept > 0 && h("small", null, `${kept} other header(s) are kept as they are.`))],
    action: "Produce",
    send: async (form) => {
      const target = textOf(form, "topic").trim();
      if (!target) throw new ApiError(0, "Enter a topic.");
      const original = { topic, partition: record.partition, offset: record.offset, replace_key: key.isChanged(),
        replace_value: value.isChanged(), remove_headers: headers.isChanged() ? editable : [] };
      const result = await post(`topics/${part(target)}/messages`, { original, partition: numberOf(form, "partition"),
        headers: headers.isChanged() ? parsePairs(headers.element.value, ":") : [], ...key.fields(form), ...value.fields(form) });
      return { message: `Record produced to ${target}${result.offset == null ? "" : `-${result.partition} at offset ${result.offset}`}.`
        + (result.unchecked ? ` Some checks of its schema were skipped (${result.unchecked.join("; ")}).` : "") };
    },
  });
}
