// The view of a topic's records: searched backward from the newest or forward from a position, as a live tail,
// or as a file.

import { ApiError, part, post } from "./api.js";
import { fill, h } from "./dom.js";
import { ENCODINGS, headings, row } from "./record.js";
import { bytes, count, link, notice } from "./show.js";
import { UrlForm } from "./url.js";

/** The records that one click adds to the page, and the most on the page. */
const PAGE_RECORDS = 50;
const RECORDS_MAX = 1000;
/** The limits of a download, which the browser holds in memory. The last request may exceed the size. */
const DOWNLOAD_RECORDS_MAX = 100_000;
const DOWNLOAD_BYTES_MAX = 100 << 20;
const DECODERS = ["auto", "string", "json", "hex", "base64", "short", "int", "long", "float", "double", "uuid", "registry"];

/** A search of one topic, which takes as many requests as it needs. */
class Scan {
  /** @param {string} topic @param {Record<string, any>} query */
  constructor(topic, query) {
    this.topic = topic;
    this.query = query;
    this.isBackward = query.from === "newest";
    /** The parameter that continues the scan. @type {Record<string, string>} */
    this.cursor = {};
    /** Whether the scan has yet to advance. */
    this.isNew = true;
    this.scanned = 0;
    this.undecoded = 0;
    /** The offsets that are left in the available partitions, now and at most. */
    this.left = Infinity;
    this.total = 0;
    /** @type {{partition: number, error: string}[]} */
    this.unavailable = [];
    /** The transactions that hide records from this scan. @type {{partition: number, offset: number, hidden_offsets: number}[]} */
    this.open = [];
    /** Those of the last response, as `PARTITION:OFFSET`. @type {Set<string>} */
    this.lastOpen = new Set();
  }

  /** @param {Record<string, any>} query */
  send(query) {
    return post(`topics/${part(this.topic)}/messages/search`, { ...this.query, ...query });
  }

  /** Requests the next records, without advancing. @param {number} limit */
  peek(limit) {
    return this.send({ ...this.cursor, limit });
  }

  /** Advances past a response of `peek`. @param {any} page */
  advance(page) {
    this.cursor = this.isBackward ? { before: page.older } : { at: page.next };
    this.left = this.isBackward ? page.older_left : page.left;
    this.total = Math.max(this.total, this.left + page.scanned);
    this.scanned += page.scanned;
    this.undecoded += page.undecoded;
    this.unavailable = page.unavailable;
    this.noteOpen(page.open_transactions);
  }

  /** @param {Scan["open"]} open the open transactions of a response */
  noteOpen(open) {
    const place = (/** @type {any} */ { partition, offset }) => `${partition}:${offset}`;
    // A busy topic always has a short transaction, which does not hold up a live tail.
    const isTail = this.query.from === "end" && this.query.export == null;
    if (isTail) this.open = open.filter((it) => this.lastOpen.has(place(it)));
    // A backward scan never returns to the end offsets of its first response.
    else if (!this.isBackward || this.isNew) this.open = open;
    this.lastOpen = new Set(open.map(place));
    this.isNew = false;
  }

  /** Whether the scan has covered all records of all partitions. */
  get isComplete() {
    return this.left === 0 && this.unavailable.length === 0;
  }

  /** Loads one record with less truncation. @param {any} record */
  async whole({ partition, offset }) {
    const page = await this.send({ partition, from: `offset:${offset}`, at: null, search: null, where: null, limit: 1, whole: true });
    if (page.records[0]?.offset !== offset) throw new ApiError(404, page.unavailable[0]?.error ?? "The record has been deleted.");
    return page.records[0];
  }

  /** The warnings about records that the scan did not search, or did not search fully. */
  warnings() {
    /** @type {Map<string, number[]>} */
    const byError = new Map();
    for (const { partition, error } of this.unavailable) byError.set(error, [...byError.get(error) ?? [], partition]);
    return [[...byError].map(([error, all]) => notice(`Not searched: ${all.length > 1 ? "partitions" : "partition"} `
      + `${all.slice(0, 50).join(", ")}${all.length > 50 ? ` and ${count(all.length - 50)} more` : ""} (${error}).`, true)),
    this.open.length > 0 && notice("Open transactions hide the newest records: "
      + this.open.slice(0, 10).map((it) => `${count(it.hidden_offsets)} offset(s) from ${it.partition}:${it.offset} on`).join(", ")
      + `${this.open.length > 10 ? ` and in ${count(this.open.length - 10)} more partition(s)` : ""}. `
      + "The isolation Uncommitted shows them, and ottla txn list names the transactions."),
    this.undecoded > 0 && notice("Some keys or values failed to decode, so the filter saw only their bytes. "
      + "Search without a filter to see the reason.")];
  }

  /** What an empty list means. @param {boolean} isRunning */
  emptyText(isRunning) {
    if (this.query.from === "end") return "Waiting for new records…";
    if (isRunning) return "Searching…";
    if (this.left > 0) return "Nothing found so far. The search is not finished.";
    if (!this.isComplete) return "Nothing found in the available partitions.";
    if (this.open.length > 0) return "Nothing found before the open transactions.";
    if (!this.query.search && !this.query.where) return "No records.";
    return `No match. The search reached the ${this.isBackward ? "oldest" : "newest"} record.`;
  }
}

/** Collects the lines of a download, and saves them oldest first, so that producing them keeps their order. */
class Download {
  /** @param {Scan} scan */
  constructor(scan) {
    this.scan = scan;
    /** @type {Blob[]} */
    this.parts = [];
    this.heading = "";
    this.records = 0;
    this.bytes = 0;
    /** The records and batches that were too large, as `PARTITION:OFFSET`. @type {string[]} */
    this.skipped = [];
  }

  /** @param {any} page */
  add(page) {
    const lines = (page.lines ?? []).map((/** @type {string} */ line) => `${line}\n`);
    const blob = new Blob(this.scan.isBackward ? lines.reverse() : lines);
    if (this.scan.isBackward) this.parts.unshift(blob);
    else this.parts.push(blob);
    // Excel needs the byte order mark to read a CSV file as UTF-8.
    this.heading = page.heading ? `\ufeff${page.heading}\n` : "";
    this.records += lines.length;
    this.bytes += blob.size;
    this.skipped.push(...page.records.map((/** @type {any} */ record) => `${record.partition}:${record.offset}`));
  }

  /** The number of records that the file can still take. */
  get space() {
    return this.bytes >= DOWNLOAD_BYTES_MAX ? 0 : DOWNLOAD_RECORDS_MAX - this.records;
  }

  /** Saves the file, and returns the notices about it. */
  save() {
    const { scan, skipped } = this;
    const isPartial = !scan.isComplete || skipped.length > 0 || scan.open.length > 0;
    const stamp = new Date().toISOString().replace(/[-:]|\.\d+/g, "");
    const name = `${scan.topic.replace(/[^\w.-]|^[.-]/g, "_").slice(0, 100)}-${stamp}${isPartial ? "-partial" : ""}.${scan.query.export}`;
    const href = URL.createObjectURL(new Blob([this.heading, ...this.parts], { type: "application/octet-stream" }));
    h("a", { href, download: name }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
    const limit = `${count(DOWNLOAD_RECORDS_MAX)} records or ${bytes(DOWNLOAD_BYTES_MAX)}`;
    return [notice(`Saved ${count(this.records)} ${this.records === 1 ? "record" : "records"} as ${name}.`),
      scan.left > 0 && notice(`The download reached its limit of ${limit}, with ${count(scan.left)} offsets left. `
        + "Narrow the search, or use ottla topic consume.", true),
      skipped.length > 0 && notice(`The file lacks ${count(skipped.length)} record(s) or batch(es) that are too large for the console, `
        + `at ${skipped.slice(0, 10).join(", ")}. Read them with ottla topic consume.`, true),
      scan.warnings()];
  }
}

/** @param {unknown} from */
const isPosition = (from) => from === "offset" || from === "time";

/** Makes "Start from" agree with an entered offset or time. @param {HTMLFormElement} form */
function selectPosition({ from, at }) {
  // A number of 12 or more digits is most likely a time in milliseconds, unless the user chose "Offset".
  const text = at.value.trim();
  if (text && !(isPosition(from.value) && /^\d+$/.test(text))) from.value = /^\d{1,11}$/.test(text) ? "offset" : "time";
}

/** @param {() => void} search */
function searchForm(search) {
  /** @param {string} name @param {string[][]} options @param {boolean} [isImmediate] */
  const choose = (name, options, isImmediate) =>
    h("select", { name, change: isImmediate && search }, options.map(([value, text]) => h("option", { value }, text)));
  const decoders = DECODERS.map((name) => [name, ENCODINGS[name]]);
  const from = choose("from", [["newest", "Newest"], ["start", "Oldest"], ["offset", "Offset"], ["time", "Timestamp"], ["end", "Live tail"]]);
  const at = h("input", { name: "at", placeholder: "42 or 2026-01-31 12:00", size: 20 });
  from.addEventListener("change", () => {
    if (!isPosition(from.value)) at.value = "";
    search();
  });
  return h("form", { class: "record-search", submit: (/** @type {Event} */ event) => { event.preventDefault(); search(); } },
    h("div", { class: "bar" },
      h("label", null, "Start from", from),
      h("label", null, "Offset or time (UTC)", at),
      h("label", null, "Partition", h("input", { name: "partition", type: "number", min: 0, placeholder: "all" })),
      h("label", null, "Isolation", choose("isolation", [["committed", "Committed"], ["uncommitted", "Uncommitted"]], true)),
      h("label", null, "Key decoder", choose("key_decoder", decoders, true)),
      h("label", null, "Value decoder", choose("value_decoder", decoders, true))),
    h("div", { class: "bar" },
      h("label", { class: "filter" }, "Filter", h("input", { name: "search", type: "search", autocomplete: "off" })),
      h("label", null, "Filter in", choose("in", [["everywhere", "All fields"], ["key", "Key"], ["value", "Value"],
        ["headers", "Headers"]])),
      h("label", { class: "filter where" }, "Where", h("input", { name: "where", type: "search", autocomplete: "off", spellcheck: "false",
        autocapitalize: "off", placeholder: "key = alice and header.trace ~ abc and value.amount >= 10" })),
      h("button", { class: "main" }, "Search")));
}

/** The API's parameters for the form's fields. @param {HTMLFormElement} form */
function queryOf(form) {
  const { at, ...query } = Object.fromEntries(new FormData(form));
  return { ...query, where: String(query.where).trim() || null, from: isPosition(query.from) ? `${query.from}:${String(at).trim() || 0}` : query.from };
}

/** The page's elements, and the search or download that is running. */
class View {
  /** @param {string} topic */
  constructor(topic) {
    this.topic = topic;
    this.hash = location.hash;
    this.form = searchForm(() => {
      selectPosition(this.form);
      this.url.save();
      this.hash = location.hash;
      void this.search();
    });
    this.url = new UrlForm(this.form);
    selectPosition(this.form);
    this.scan = new Scan(topic, {});
    /** Identifies the running job, which ends when this changes; `null` if none runs. @type {object | null} */
    this.job = null;
    this.found = 0;
    const button = (/** @type {string} */ text, /** @type {() => unknown} */ click) => h("button", { type: "button", click }, text);
    this.stop = button("Stop", () => { this.job = null; this.draw(); });
    this.more = button("", () => this.load());
    this.downloads = [button("Download JSON lines", () => this.download("jsonl")), button("Download CSV", () => this.download("csv"))];
    for (const element of this.downloads) {
      element.title = `All results of this search, up to ${count(DOWNLOAD_RECORDS_MAX)} records or ${bytes(DOWNLOAD_BYTES_MAX)}`;
    }
    this.status = h("span", { class: "soft", role: "status" });
    this.progress = h("progress", { max: 1, "aria-label": "Progress" });
    this.notices = h("div");
    this.rows = h("div");
    this.empty = h("p", { class: "empty" });
  }

  get isLive() {
    return this.scan.query.from === "end";
  }

  /** @param {Download} [download] the download that is running */
  draw(download) {
    const scan = download?.scan ?? this.scan;
    const [shown, isBusy] = [this.rows.childElementCount, this.job != null && (!this.isLive || download != null)];
    const results = download ? `Downloading: ${count(download.records)} records`
      : `${count(shown)} shown${this.found > shown ? ` of ${count(this.found)} found` : ""}`;
    const left = scan.left > 0 && scan.left < Infinity ? `, ${count(scan.left)} offsets left` : "";
    fill(this.status, `${results}, ${count(scan.scanned)} scanned${left}`);
    this.progress.value = scan.total > 0 ? 1 - scan.left / scan.total : 0;
    this.progress.classList.toggle("idle", !isBusy);
    this.stop.hidden = !isBusy;
    this.more.hidden = isBusy || this.isLive || scan.isComplete;
    fill(this.more, scan.left === 0 ? "Retry unavailable partitions" : scan.isBackward ? "Search older" : "Search newer");
    for (const element of this.downloads) element.disabled = isBusy || shown === 0;
    this.empty.hidden = shown > 0;
    fill(this.empty, this.scan.emptyText(isBusy && !download));
  }

  /**
   * Advances a scan until it ends, `space` is 0, or the user stops it. Returns whether it was not interrupted.
   * @param {Scan} scan @param {() => number} space @param {(page: any) => void} take @param {Download} [download]
   */
  async run(scan, space, take, download) {
    const job = this.job = {};
    const isCurrent = () => this.job === job && location.hash === this.hash;
    try {
      do {
        this.draw(download);
        const page = await scan.peek(space());
        if (!isCurrent()) return false;
        scan.advance(page);
        take(page);
      } while (scan.left > 0 && space() > 0);
      return true;
    } catch (error) {
      if (isCurrent()) fill(this.notices, notice(/** @type {Error} */ (error).message, true));
      return false;
    } finally {
      if (this.job === job) {
        this.job = null;
        this.draw();
      }
    }
  }

  search() {
    this.scan = new Scan(this.topic, queryOf(this.form));
    this.found = 0;
    fill(this.rows);
    fill(this.notices);
    return this.load();
  }

  /** Adds the next page of results. */
  load() {
    const [scan, wanted] = [this.scan, this.found + PAGE_RECORDS];
    return this.run(scan, () => wanted - this.found, (page) => {
      // A download of a live tail starts where the tail did.
      if (this.isLive) scan.query.at ??= page.next;
      const rows = page.records.map((/** @type {any} */ record) => row(record, scan));
      if (this.isLive) this.rows.prepend(...rows.reverse());
      else this.rows.append(...rows);
      this.found += rows.length;
      while (this.rows.childElementCount > RECORDS_MAX) (this.isLive ? this.rows.lastChild : this.rows.firstChild).remove();
      fill(this.notices, scan.warnings());
    });
  }

  /** Repeats the search from its start, and saves all results. @param {string} format */
  async download(format) {
    const download = new Download(new Scan(this.topic, { ...this.scan.query, export: format }));
    const isDone = await this.run(download.scan, () => download.space, (page) => download.add(page), download);
    if (isDone) fill(this.notices, download.save());
  }
}

/** @type {import("./main.js").View} */
export async function messages(place, _session, topic) {
  const view = new View(topic);
  place.append(h("h1", null, link(`topics/${part(topic)}`, topic), " ", h("small", null, "messages")), view.form,
    h("div", { class: "record-status" }, view.status, view.stop, h("span", { class: "downloads" }, view.downloads)),
    view.progress, view.notices, h("div", { class: "scroll" }, headings(), view.rows, view.empty),
    h("div", { class: "pager" }, view.more));
  // The page appears when this function returns, so a slow first search must not delay its Stop button.
  await Promise.race([view.search(), new Promise((resolve) => setTimeout(resolve, 1500))]);
  return async () => {
    if (view.isLive && view.job == null) await view.load();
  };
}
