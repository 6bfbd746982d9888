// The pages of the manual that remedies refer to. The node serves them, because it may have no internet access.
// Only the Markdown that those pages use is formatted; anything else stays text.

import { ApiError } from "./api.js";
import { h } from "./dom.js";
import { link, table } from "./show.js";

/** @typedef {import("./dom.js").Child} Child */

const PAGES = ["DISASTER-RECOVERY", "FAILOVER", "OPERATIONS", "TLS", "TROUBLESHOOTING"];

/** A link to a target such as `TLS.md#certificate-rotation`; false if the node lacks the page. @param {string} target @param {Child} text */
function pageLink(target, text) {
  const [, page, section] = /^([A-Z-]+)\.md#?([\w-]*)$/.exec(target) ?? [];
  return PAGES.includes(page) && link(`manual/${page}/${section}`, text);
}

/** A name in quotation marks, which a client may have chosen; a reference to the manual; or a command. */
const MARKED = /("(?:[^"\\]|\\.)*"|docs\/[A-Z-]+\.md(?:#[\w-]+)?|`ottla [^`]+`)/;

/** Turns the references to the manual in a message into links, and its commands into code. @param {string} message */
export const withManualLinks = (message) => message.split(MARKED).map((text, index) => {
  if (index % 2 === 0 || text.startsWith('"')) return text;
  return text.startsWith("`") ? h("code", null, text.slice(1, -1)) : pageLink(text.slice("docs/".length), text) || text;
});

/** Formats code, bold text and links. @param {string} source @param {string} page @returns {Child} */
const inline = (source, page) => source.split(/(`[^`]+`|\*\*[^*]+\*\*|\[[^\]]+\]\([^)]+\))/).map((text, index) => {
  if (index % 2 === 0) return text;
  if (text.startsWith("`")) return h("code", null, text.slice(1, -1));
  if (text.startsWith("*")) return h("b", null, inline(text.slice(2, -2), page));
  const [label, target] = text.slice(1, -1).split("](");
  return pageLink(target.replace(/^#/, `${page}.md#`), inline(label, page))
    || h("abbr", { title: `See ${target}` }, inline(label, page));
});

/** @param {string} source @param {string} page @returns {Child} */
function block(source, page) {
  const heading = /^(#{1,6}) (.*)$/.exec(source);
  if (heading) {
    const section = heading[2].toLowerCase().replace(/[^\w -]/g, "").replaceAll(" ", "-");
    return h(`h${heading[1].length}`, { "data-section": section }, inline(heading[2], page));
  }
  if (source.startsWith("|")) {
    const [names, , ...rows] = source.split("\n").map((line) => line.split(/(?<!\\)\|/).slice(1, -1));
    return table(names.map((name, at) => ({ name, show: (row) => inline((row[at] ?? "").replaceAll("\\|", "|"), page) })), rows);
  }
  const [before, ...items] = source.split(/^(?:-|\d+\.) /m);
  if (before) return h("p", null, inline(source, page));
  const start = parseInt(source) || null;
  return h(start ? "ol" : "ul", { start }, items.map((item) => h("li", null, inline(item, page))));
}

/** @type {import("./main.js").View} */
export async function manual(place, _session, page, section) {
  const response = PAGES.includes(page) && await fetch(`/console/manual/${page}.md`).catch(() => null);
  if (!response || !response.ok) throw new ApiError(0, `Failed to load the manual page ${page}.`);
  const parts = (await response.text()).replaceAll("\r", "").split(/^ *```.*\n/m);
  place.append(h("article", { class: "manual" }, parts.map((text, index) => (index % 2 === 1
    ? h("pre", null, text) : text.trim().split(/\n\n+/).map((source) => block(source, page))))));
  place.querySelector(`[data-section="${CSS.escape(section)}"]`)?.classList.add("target");
}
