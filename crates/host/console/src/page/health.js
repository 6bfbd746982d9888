// The health issues of the overview: the cluster's problems with their effects, and the issues of clients.

import { h } from "./dom.js";
import { withManualLinks } from "./manual.js";
import { ago, count, sign } from "./show.js";

/** @type {Record<string, string>} */
const SYMBOLS = { critical: "✕", degraded: "◆", unknown: "?", warning: "▲" };

/** @param {any} issue */
export const isFailedMove = (issue) => issue.cause === "reassignment" && issue.severity !== "warning";

/** @param {any} issue */
const isOfClient = (issue) => issue.about_client && issue.repeats == null;

/** @param {any} issue @param {any[]} all */
function item(issue, all) {
  const same = all.filter((other) => other === issue || (all[other.repeats] === issue && other.cause === issue.cause));
  const nodes = same.map((one) => one.node).filter((node) => node != null);
  // The message of a node's own issue has the advice, but not the page of the manual.
  const page = !issue.sentence.includes("docs/") && /docs\/\S+/.exec(issue.remedy)?.[0];
  return h("li", { class: issue.effect_of == null ? issue.severity : "effect" },
    h("span", { class: `sign ${issue.severity}` }, SYMBOLS[issue.severity]),
    h("span", null, h("b", { class: issue.severity }, issue.effect_of == null ? issue.severity : `${issue.severity} effect`), " ",
      withManualLinks(page ? `${issue.sentence}. See ${page}` : issue.sentence), " ", h("span", { class: "tag" }, issue.cause), " ",
      h("span", { class: "soft" }, nodes.length > 0 && `${nodes.length > 1 ? "Nodes" : "Node"} ${nodes.join(", ")}`, issue.since && `, ${ago(issue.since)}`)));
}

/** @param {any} overview */
export function problems({ marks: all, reassigning_partitions: moving }) {
  // A notice replaces a healthy move's finding, unless the user may describe none of the moving topics.
  const leads = (/** @type {any} */ issue) =>
    issue.effect_of == null && issue.repeats == null && !issue.about_client
    && (issue.cause !== "reassignment" || isFailedMove(issue) || moving === 0);
  const shown = all.flatMap((/** @type {any} */ issue, /** @type {number} */ index) =>
    (leads(issue) ? [issue, ...all.filter((/** @type {any} */ other) => other.effect_of === index && other.repeats == null)] : []));
  const clients = all.filter(isOfClient).length;
  return [shown.length > 0 ? h("ul", { class: "marks", id: "marks" }, shown.map((/** @type {any} */ issue) => item(issue, all)))
    : h("ul", { class: "marks" }, h("li", null, sign("good", clients > 0 ? "The cluster is healthy." : "No health issues."))),
  clients > 0 && h("p", { class: "soft" }, `${count(clients)} ${clients === 1 ? "issue of a client is" : "issues of clients are"} listed below.`)];
}

/** @param {any} overview */
export function clientIssues({ marks: all }) {
  const shown = all.filter(isOfClient);
  return shown.length > 0 && [h("h2", null, "Issues of clients"),
    h("ul", { class: "marks", id: "client-issues" }, shown.map((/** @type {any} */ issue) => item(issue, all)))];
}
