// The view of a topic's records: the newest, from an offset or time, filtered, or as a live tail.

import { get, part } from "./api.js";
import { add, fill, h, plain } from "./dom.js";
import { bytes, count, link, moment, notice, table } from "./show.js";

/** The most records on the page. */
const RECORDS_MAX = 1000;

/** @param {Uint8Array} data */
function hex(data) {
  const lines = [];
  for (let at = 0; at < data.length; at += 16) {
    const row = [...data.slice(at, at + 16)];
    const digits = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const letters = row.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(6, "0")}  ${digits.padEnd(47)}  ${letters}`);
  }
  return lines.join("\n");
}

/** Indents JSON without parsing it, so that long numbers keep their precision. @param {string} text */
function indented(text) {
  let [depth, last, lines] = [0, "", ""];
  for (const [token] of text.matchAll(/"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s{}[\],:"]+/g)) {
    const [opened, closes] = ["{[".includes(last), "}]".includes(token)];
    if (closes) depth -= 1;
    if (last !== "" && (closes ? !opened : opened || last === ",")) lines += `\n${"  ".repeat(depth)}`;
    lines += token === ":" ? ": " : token;
    if ("{[".includes(token)) depth += 1;
    last = token;
  }
  return lines;
}

/** Formats a key or value as JSON, text or hex. @param {any} data @param {string} form */
function shown(data, form) {
  if (data == null) return "null";
  const raw = () => Uint8Array.from(atob(data.base64), (letter) => letter.charCodeAt(0));
  if (form === "hex") return hex(data.base64 == null ? new TextEncoder().encode(data.text) : raw());
  if (data.text == null) {
    const all = raw();
    // The schema registry's wire format starts with a zero byte and the schema id.
    const schema = all.length > 5 && all[0] === 0 ? new DataView(all.buffer).getUint32(1) : null;
    const why = data.problem == null ? "" : `: ${data.problem}`;
    return `${schema == null ? "" : `schema ${schema}${why}\n`}${hex(all)}`;
  }
  if (form === "text") return data.text;
  try {
    JSON.parse(data.text);
    return indented(data.text);
  } catch {
    return data.text;
  }
}

/** The start of a key or value, on one line. @param {any} data */
const line = (data) => (data == null ? "null" : plain((data.text ?? `${data.base64}`).slice(0, 300).replace(/\s+/g, " ")));

/** @param {any} record @param {string} form @param {string} topic */
function one(record, form, topic) {
  const size = record.value?.size ?? 0;
  const isCut = size > (record.value?.text?.length ?? Infinity);
  const copy = `ottla topic consume ${topic} --partition ${record.partition} --from ${record.offset} --count 1`;
  const tooLarge = record.too_large_until != null && `Too large to display, up to offset ${record.too_large_until}`;
  const details = h("details", { class: "record" }, h("summary", null,
    h("span", { class: "soft" }, `${record.partition}:${record.offset}`),
    h("span", { class: "soft time" }, moment(record.timestamp)),
    h("code", { class: "key" }, line(record.key)), h("code", { class: "one" }, tooLarge || line(record.value))));
  // Render the details on demand: most records are never expanded.
  details.addEventListener("toggle", () => add(details,
    h("pre", null, tooLarge || plain(shown(record.value, form))),
    record.headers.length > 0 && table([
      { name: "Header", show: (row) => h("code", null, shown(row.key, "text")) },
      { name: "Value", show: (row) => h("code", null, shown(row.value, "text")) },
    ], record.headers),
    record.headers_omitted > 0 && h("p", { class: "soft" }, `${record.headers_omitted} more headers are not shown.`),
    h("p", { class: "soft" }, `${record.value?.schema == null ? "" : `Schema ${record.value.schema}, `}${bytes(size)}${isCut ? " (truncated)" : ""}. `,
      h("button", { title: copy, click: () => navigator.clipboard?.writeText(copy) }, "Copy consume command"))),
  { once: true });
  return details;
}

/** @type {import("./main.js").View} */
export async function messages(place, _session, topic) {
  const [list, status, bar] = [h("div", { class: "scroll" }), h("div"), h("progress", { max: 1, value: 0, hidden: true })];
  const more = h("button", { type: "button", hidden: true }, "Load more");
  /** @type {any[]} */
  let records = [];
  let [next, turn, total] = ["", 0, 0];
  const choose = (/** @type {string} */ name, /** @type {[string, string][]} */ options) =>
    h("select", { name }, options.map(([value, text]) => h("option", { value }, text)));
  const form = h("form", { class: "bar", submit: (/** @type {Event} */ event) => { event.preventDefault(); void begin(); } },
    h("label", null, "Start from", choose("from", [["newest", "Newest"], ["start", "Oldest"],
      ["offset", "Offset"], ["time", "Timestamp"], ["end", "Live tail"]])),
    h("label", null, "Offset or timestamp", h("input", { name: "at", placeholder: "42 or 2026-01-31 12:00", size: 20 })),
    h("label", null, "Partition", h("input", { name: "partition", type: "number", min: 0, placeholder: "all" })),
    h("label", null, "Filter", h("input", { name: "search", type: "search", autocomplete: "off" })),
    h("label", null, "Filter in", choose("in", [["everywhere", "All fields"], ["key", "Key"], ["value", "Value"],
      ["headers", "Headers"]])),
    h("label", null, "Format", choose("form", [["json", "JSON"], ["text", "Text"], ["hex", "Hex"]])),
    h("button", { class: "main" }, "Search"));

  const field = (/** @type {string} */ name) => String(new FormData(form).get(name) ?? "");
  const draw = () => fill(list, records.length === 0 ? h("p", { class: "empty" }, "No records found.")
    : records.map((record) => one(record, field("form"), topic)));

  function place_() {
    const [from, at] = [field("from"), field("at")];
    if (from === "offset") return `offset:${at || 0}`;
    if (from === "time") return `time:${Date.parse(at) || 0}`;
    return from;
  }

  /** Scans until a page is full or no records remain. @param {boolean} isFirst */
  async function go(isFirst) {
    const mine = ++turn;
    const want = records.length + 50;
    const isLive = field("from") === "end";
    do {
      const query = { partition: field("partition"), search: field("search"), in: field("in"), limit: 50,
        ...(isFirst ? { from: place_() } : { at: next }) };
      const page = await get(`topics/${part(topic)}/messages`, query);
      if (mine !== turn) return;
      records = isLive ? [...page.records.reverse(), ...records] : [...records, ...page.records];
      records = records.slice(0, RECORDS_MAX);
      next = page.next;
      total += page.scanned;
      isFirst = false;
      bar.hidden = page.left === 0;
      bar.value = total / Math.max(1, total + page.left);
      more.hidden = isLive || page.left === 0 || field("from") === "newest";
      fill(status, h("p", { class: "soft" }, `${count(records.length)} shown, ${count(total)} scanned`
        + (page.left > 0 ? `, ${count(page.left)} remaining` : "")));
      draw();
      if (page.left === 0) return;
    } while (!isLive && field("from") !== "newest" && records.length < want);
  }

  async function begin() {
    [records, next, total] = [[], "", 0];
    await go(true).catch((error) => fill(status, notice(error.message, true)));
  }

  more.addEventListener("click", () => void go(false));
  form.elements.form.addEventListener("change", draw);
  form.elements.from.addEventListener("change", () => void begin());
  place.append(h("h1", null, link(`topics/${part(topic)}`, topic), " ", h("small", null, "messages")), form, bar, status,
    list, h("div", { class: "pager" }, more));
  await begin();
  return async () => {
    if (field("from") === "end") await go(false);
  };
}
