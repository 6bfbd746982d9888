// One record in the list of a topic's messages: its row, and its details when expanded.

import { command } from "./api.js";
import { add, fill, h } from "./dom.js";
import { originalLink, resendForm } from "./resend.js";
import { bytes, moment, notice, table } from "./show.js";

/** The bytes that a hex dump shows at most. */
const DUMP_BYTES_MAX = 256 << 10;
/** Deeper JSON is not indented further, because the white space would grow quadratically. */
const INDENT_MAX = 40;

/** The labels of the API's decoders and encodings. @type {Record<string, string>} */
export const ENCODINGS = {
  auto: "Auto", string: "String", json: "JSON", hex: "Hex", base64: "Base64", short: "Short", int: "Int", long: "Long",
  float: "Float", double: "Double", uuid: "UUID", registry: "Schema registry",
  avro: "Avro", protobuf: "Protobuf", "json-schema": "JSON Schema", binary: "Hex",
};

/** The meanings of the marks of records that are not committed. @type {Record<string, string>} */
const MARKS = {
  aborted: "This record’s transaction was aborted, so read_committed consumers never receive it.",
  unstable: "This record’s transaction is open, or follows an open one, so read_committed consumers may never receive it.",
};

/** @param {string} base64 */
const decode = (base64) => Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0));

/** @param {Uint8Array} data */
const digits = (data) => [...data].map((byte) => byte.toString(16).padStart(2, "0")).join(" ");

/** @param {any} data */
const isBytes = (data) => data.encoding === "binary" || data.encoding === "hex";

/** @param {Uint8Array} data */
function dump(data) {
  const width = innerWidth < 720 ? 8 : 16;
  const lines = [];
  for (let at = 0; at < Math.min(data.length, DUMP_BYTES_MAX); at += width) {
    const row = data.slice(at, at + width);
    const letters = [...row].map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(4, "0")}: ${digits(row).padEnd(3 * width - 1)} ${letters}`);
  }
  if (data.length > DUMP_BYTES_MAX) lines.push(`Only the first ${bytes(DUMP_BYTES_MAX)} are shown.`);
  return lines.join("\n");
}

/** Shows the `\u` escapes in JSON, which may be truncated, as their characters where JSON allows that. @param {string} text */
const unescaped = (text) => (/^\s*[{["]/.test(text) ? text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"?/g, (string) =>
  string.replace(/((?:\\u[\da-fA-F]{4})+)|\\./g, (escape, run) => (run ? JSON.stringify(JSON.parse(`"${run}"`)).slice(1, -1) : escape))) : text);

/** Indents JSON token by token, so that long numbers keep their precision. Other text stays as it is. @param {string} text */
function indented(text) {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let [depth, last, lines] = [0, "", ""];
  for (const [token] of text.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/g)) {
    const [opened, closes] = ["{[".includes(last), "}]".includes(token)];
    if (closes) depth -= 1;
    if (last !== "" && (closes ? !opened : opened || last === ",")) lines += `\n${"  ".repeat(Math.min(depth, INDENT_MAX))}`;
    lines += token === ":" ? ": " : token;
    if ("{[".includes(token)) depth += 1;
    last = token;
  }
  return lines;
}

/**
 * A key or value on one line, after the label of any encoding but plain text.
 * @param {any} data @param {number} length @param {string} [decoder]
 */
function line(data, length, decoder) {
  if (data == null) return h("i", { class: "soft" }, "null");
  const text = isBytes(data) ? digits(decode(data.base64).slice(0, length))
    : (decoder === "string" ? data.text : unescaped(data.text)).slice(0, length).replace(/\s+/g, " ");
  const label = data.problem == null ? ENCODINGS[data.encoding] : "▲ Hex";
  return [data.encoding !== "string" && h("span", { class: data.problem == null ? "tag" : "tag warn", title: data.problem }, label),
    data.size === 0 && !text ? h("i", { class: "soft" }, "empty") : text];
}

/** A key or value in full, under a caption. @param {string} name @param {any} data @param {boolean} isIndented */
function field(name, data, isIndented) {
  if (data == null) return h("p", { class: "caption" }, h("b", null, name), " null");
  const schema = data.schema ?? data.schema_guid;
  const facts = [data.encoding === "binary" ? "Binary, shown as hex" : ENCODINGS[data.encoding],
    schema != null && data.problem == null && `schema ${schema}`, bytes(data.size), data.truncated && "truncated"];
  const problem = data.problem != null && `Failed to decode${schema == null ? "" : ` with schema ${schema}`}: ${data.problem}\n`;
  return [h("p", { class: "caption" }, h("b", null, name), ` ${facts.filter(Boolean).join(" · ")}`),
    h("pre", null, problem && h("span", { class: "warn" }, problem),
      isBytes(data) ? dump(decode(data.base64)) : isIndented ? indented(unescaped(data.text)) : data.text)];
}

/** @param {any} record */
const time = (record) => record.timestamp_text ?? moment(record.timestamp);

/**
 * What the rows of one search have in common. `whole` loads a record with less truncation.
 * @typedef {{topic: string, query: Record<string, any>, whole: (record: any) => Promise<any>}} Search
 */

/** @param {Element} place @param {any} record @param {Search} search @param {boolean} isWhole */
function details(place, record, search, isWhole) {
  const options = `--partition ${record.partition} --from ${record.offset} --count 1`
    + (search.query.isolation === "uncommitted" ? " --read-uncommitted" : "");
  const consume = command(`topic consume ${search.topic.startsWith("-") ? `${options} -- ${search.topic}` : `${search.topic} ${options}`}`);
  const copied = h("code", { role: "status" });
  // Also show the command: browsers offer no clipboard to a remote page without TLS.
  const copy = () => {
    fill(copied, consume);
    navigator.clipboard?.writeText(consume).catch(() => {});
  };
  const parts = [record.key, record.value, ...record.headers.flatMap((/** @type {any} */ row) => [row.key, row.value])];
  const showWhole = () => search.whole(record)
    .then((whole) => details(place, whole, search, true), (error) => add(place, notice(error.message, true)));
  const isTruncated = !isWhole && parts.some((data) => data?.truncated);
  const resend = () => (isTruncated ? search.whole(record) : Promise.resolve(record))
    .then((whole) => resendForm(search.topic, whole), (error) => add(place, notice(error.message, true)));
  fill(place, record.transaction != null && notice(`${MARKS[record.transaction]} It cannot be produced again.`),
  record.too_large_until != null
    ? h("p", null, "The batch decompresses to more than 32 MiB, so the console neither shows nor searches these records.")
    : [field("Value", record.value, search.query.value_decoder !== "string"),
      field("Key", record.key, search.query.key_decoder !== "string")],
  record.headers.length > 0 && table([
    { name: "Header", show: (row) => h("code", null, line(row.key, Infinity)) },
    { name: "Value", show: (row) => h("code", null, line(row.value, Infinity)) },
  ], record.headers),
  record.headers_omitted > 0 && h("p", { class: "soft" }, `${record.headers_omitted} more headers are not shown.`),
  h("p", { class: "caption" }, h("b", null, record.by_broker ? "Log append time" : "Create time"), ` ${time(record)} UTC`),
  h("div", { class: "bar" },
    record.too_large_until == null && record.transaction == null && h("button", { click: resend }, "Produce again…"),
    isTruncated && h("button", { click: showWhole }, "Show up to 4 MiB"),
    h("button", { title: consume, click: copy }, "Copy consume command"), originalLink(record), copied));
}

/** The column headings above the rows. */
export const headings = () => h("div", { class: "record-headings" }, h("span", null, "Partition:offset"),
  h("span", { class: "time" }, "Timestamp (UTC)"), h("span", null, "Key"), h("span", null, "Value"));

/** @param {any} record @param {Search} search */
export function row(record, search) {
  const place = h("div");
  const tooLarge = record.too_large_until != null
    && h("span", { class: "warn" }, `▲ Too large to display, up to offset ${record.too_large_until}`);
  const mark = record.transaction != null && h("span", { class: "tag warn", title: MARKS[record.transaction] }, record.transaction);
  const element = h("details", { class: "record" }, h("summary", null,
    h("span", { class: "soft" }, `${record.partition}:${record.offset}`), h("span", { class: "soft time" }, time(record)),
    h("code", null, !tooLarge && line(record.key, 100, search.query.key_decoder)),
    h("code", null, mark, tooLarge || line(record.value, 300, search.query.value_decoder))), place);
  // Render the details on demand: most records are never expanded.
  element.addEventListener("toggle", () => details(place, record, search, false), { once: true });
  return element;
}
