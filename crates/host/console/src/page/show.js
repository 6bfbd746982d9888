// Formatting of numbers and times, and shared components such as tables.

import { h, patch } from "./dom.js";
import { UrlForm } from "./url.js";

/** @typedef {import("./dom.js").Child} Child */

const NONE = "–";
const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const tenths = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const short = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

/** @param {number | null | undefined} value */
export const count = (value) => (value == null ? NONE : whole.format(value));

/** @param {number | null | undefined} value */
export function bytes(value) {
  if (value == null) return NONE;
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const step = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${short.format(value / 1024 ** step)} ${units[step]}`;
}

/** @param {number | null | undefined} value @param {(value: number) => string} [form] */
export const rate = (value, form = (number) => (number < 10 ? tenths : whole).format(number)) => (value == null ? NONE : `${form(value)}/s`);

/** Formats a duration. @param {number | null | undefined} millis */
export function span(millis) {
  if (millis == null) return NONE;
  if (millis < 0) return "unlimited";
  /** @type {[number, string][]} */
  const units = [[86_400_000, "d"], [3_600_000, "h"], [60_000, "min"], [1000, "s"]];
  const [size, name] = units.find(([size]) => millis >= size * (size > 1000 ? 2 : 1)) ?? [1, "ms"];
  return `${whole.format(millis / size)} ${name}`;
}

/** Formats the time since a timestamp. @param {number | null | undefined} time */
export const ago = (time) => (time ? `${span(Math.max(0, Date.now() - time))} ago` : NONE);

/** Formats a timestamp in UTC. @param {number} time */
export function moment(time) {
  if (time < 0) return "no timestamp";
  const date = new Date(time);
  return Number.isNaN(date.getTime()) ? String(time) : date.toISOString().replace("T", " ").replace("Z", "");
}

/**
 * A status label with a symbol, so that it does not depend on colour alone.
 * @param {"good" | "warn" | "bad"} kind @param {Child} text
 */
export function sign(kind, text) {
  const shape = { good: "✓", warn: "▲", bad: "✕" }[kind];
  return h("span", { class: kind }, `${shape} `, text);
}

/** A link to another view. @param {string} path @param {Child} text */
export const link = (path, text) => h("a", { href: `#/${path}` }, text);

/** A name, in quotes if white space would make it look like another one. @param {string} name */
export const exact = (name) => (/^\s|\s$|\s\s|[^\S ]|^$/.test(name) ? h("span", { class: "exact" }, JSON.stringify(name)) : name);

/** A row of labelled values. @param {[string, Child][]} pairs */
export const figures = (pairs) =>
  h("dl", { class: "figures" }, pairs.map(([name, value]) => h("div", null, h("dt", null, name), h("dd", null, value))));

/** A notice or an error message. @param {Child} text @param {boolean} [isBad] */
export const notice = (text, isBad) => h("p", { class: isBad ? "notice bad" : "notice", role: "status" }, text);

/**
 * A table column: its heading, the renderer of its cells, its layout and its sort key.
 * @typedef {{name: string, show: (row: any) => Child, number?: boolean, wide?: boolean, sort?: string}} Column
 */

/**
 * @param {Column[]} columns
 * @param {any[]} rows
 * @param {{empty?: string, sorted?: string, sort?: (by: string) => void}} [options]
 */
export function table(columns, rows, options = {}) {
  if (rows.length === 0) return h("div", { class: "scroll" }, h("p", { class: "empty" }, options.empty ?? "None."));
  const kind = (/** @type {Column} */ column) =>
    [column.number && "number", column.wide && "wide"].filter(Boolean).join(" ") || null;
  const head = columns.map((column) => {
    const by = column.sort;
    const isSorted = by != null && by === options.sorted;
    const name = by && options.sort ? h("button", { click: () => options.sort?.(by) }, column.name) : column.name;
    return h("th", { scope: "col", class: kind(column), "aria-sort": isSorted && "descending" }, name);
  });
  const body = rows.map((row) => h("tr", null, columns.map((column) => h("td", { class: kind(column) }, column.show(row)))));
  return h("div", { class: "scroll" }, h("table", null, h("thead", null, h("tr", null, head)), h("tbody", null, body)));
}

/**
 * A list that the node searches, sorts and pages, with its state in the URL. Returns its refresh function.
 * @param {Element} place
 * @param {{load: (query: any) => Promise<any>, columns: Column[], sorted: string, search: string, empty: string,
 *   more?: Child, extra?: () => Record<string, any>, above?: (page: any) => Child, prefix?: string}} list
 */
export function listing(place, list) {
  const SIZE = 50;
  const search = h("input", { type: "search", name: "search", autocomplete: "off" });
  const order = h("input", { type: "hidden", name: "sort", value: list.sorted });
  const first = h("input", { type: "hidden", name: "from", value: 0 });
  const rows = h("div");
  const pager = h("div", { class: "pager" });
  const bar = h("form", { class: "bar", submit: (/** @type {Event} */ event) => event.preventDefault() },
    h("label", null, list.search, search), list.more, order, first);
  const url = new UrlForm(bar, list.prefix);
  if (!list.columns.some((column) => column.sort === order.value)) order.value = list.sorted;
  if (!/^\d{1,9}$/.test(first.value)) first.value = 0;
  let [timer, turn] = [0, 0];

  /** Shows the list from a row on, after a pause if the user is typing. @param {number} from @param {Event} [event] */
  function go(from, event) {
    first.value = from;
    url.save(event);
    clearTimeout(timer);
    timer = setTimeout(refresh, event?.target === search ? 150 : 0);
  }
  bar.addEventListener("input", (/** @type {Event} */ event) => go(0, event));

  /** @returns {Promise<void>} */
  async function refresh() {
    const [mine, from, sorted] = [++turn, Number(first.value), order.value];
    const query = { search: search.value, sort: sorted, from, limit: SIZE, ...list.extra?.() };
    const page = await list.load(query);
    // Discard a slow response if a newer request has been sent.
    if (mine !== turn) return;
    if (from > 0 && from >= page.total) {
      first.value = 0;
      return refresh();
    }
    const sort = (/** @type {string} */ by) => { order.value = by; go(0); };
    const empty = search.value ? `No results for “${search.value}”.` : list.empty;
    patch(rows, list.above?.(page), table(list.columns, page.rows, { empty, sorted, sort }));
    const last = Math.min(page.total, from + SIZE);
    patch(pager, (from > 0 || page.total > SIZE) && [
      h("button", { type: "button", disabled: from === 0, click: () => go(Math.max(0, from - SIZE)) }, "Previous"),
      `${count(from + 1)} to ${count(last)} of ${count(page.total)}`,
      h("button", { type: "button", disabled: last >= page.total, click: () => go(from + SIZE) }, "Next"),
    ]);
  }
  place.append(bar, rows, pager);
  return refresh;
}

/** A sum of lag, marked if it leaves out partitions. @param {{lag: number, unknown: number}} sum */
export const lag = ({ lag, unknown }) => (unknown > 0
  ? sign("warn", `${lag > 0 ? `at least ${count(lag)}; ` : ""}unknown for ${count(unknown)} ${unknown === 1 ? "partition" : "partitions"}`)
  : count(lag));

/** A warning above a list of groups that is incomplete. @param {{unavailable_coordinators: number}} data */
export const missingGroups = ({ unavailable_coordinators: missing }) => missing > 0 && h("p", null,
  sign("warn", `Groups and their lag may be missing: no coordinator reported on ${count(missing)} of the partitions of __consumer_offsets.`));

/** A link to a topic's records from one offset on. @param {{topic: string, partition: number, offset: number}} record @param {string} text */
export const recordLink = ({ topic, partition, offset }, text) =>
  link(`topics/${encodeURIComponent(topic)}/messages?from=offset&at=${offset}&partition=${partition}&isolation=uncommitted`, text);
