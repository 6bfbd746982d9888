// The views of nodes and their disks, client connections, and access control.

import { get } from "./api.js";
import { fill, h } from "./dom.js";
import { ago, bytes, count, listing, notice, rate, sign, span, table } from "./show.js";

/** @param {any} node */
const state = (node) => {
  if (node.state === "up") return sign("good", node.is_ottla ? "up" : "up (Apache Kafka)");
  return sign(node.state === "down" ? "bad" : "warn", node.state === "silent" ? "not responding" : node.state);
};

/** @param {any} node */
const disks = (node) => (node.directories ?? []).map((/** @type {any} */ directory) => {
  if (directory.offline) return h("div", null, sign("bad", `${directory.path}: ${directory.offline}`));
  const used = directory.size > 0 ? 1 - directory.free / directory.size : 0;
  const bar = h("i");
  bar.style.width = `${100 * used}%`;
  return h("div", { title: directory.path }, `${bytes(directory.free)} free of ${bytes(directory.size)}`,
    h("div", { class: "fill", "aria-hidden": "true" }, bar));
});

/** @type {import("./show.js").Column[]} */
export const nodeColumns = [
  { name: "Node", show: (row) => [`${row.id} `, row.is_controller && h("span", { class: "tag" }, "active controller")] },
  { name: "State", show: state },
  { name: "Leader partitions", number: true, show: (row) => count(row.leads) },
  { name: "Requests", number: true, wide: true, show: (row) => rate(row.requests) },
  { name: "CPU", number: true, show: (row) => (row.cpu == null ? "–" : `${(100 * row.cpu).toFixed(1)} %`) },
  { name: "Memory", number: true, wide: true, show: (row) => bytes(row.process?.resident_bytes) },
  { name: "Disk", show: disks },
];

/** The voters of the controller quorum. @param {any[]} rows */
export const controllers = (rows) => rows.length > 0 && [h("h2", null, "Controllers"), table([
  { name: "Node", show: (row) => `${row.id}` },
  { name: "State", show: (row) => {
    if (row.state === "active" || row.state === "following") return sign("good", row.state);
    return sign(row.state === "down" ? "bad" : "warn", row.state === "leaderless" ? "no active controller" : row.state);
  } },
], rows)];

/** @type {import("./main.js").View} */
export async function nodes(place) {
  const refresh = async () => {
    const { rows } = await get("nodes");
    fill(place, h("h1", null, "Nodes"), table(nodeColumns, rows), h("h2", null, "Details"), table([
      { name: "Node", show: (row) => `${row.id}` },
      { name: "Advertised listeners", show: (row) => row.listeners.map((/** @type {any} */ one) =>
        h("div", null, h("code", null, `${one.host}:${one.port}`), ` ${one.name}`)) },
      { name: "Rack", show: (row) => row.rack ?? "–" },
      { name: "Connections", number: true, show: (row) => count(row.connections) },
      { name: "Version", wide: true, show: (row) => row.version ?? "–" },
      { name: "Uptime", number: true, wide: true,
        show: (row) => (row.process?.started ? span(Date.now() - row.process.started) : "–") },
      { name: "Certificate expiry", wide: true, show: (row) => (row.certificates ?? []).map((/** @type {any} */ [name, end]) =>
        h("div", null, `${name}: ${end > Date.now() ? `in ${span(end - Date.now())}` : "expired"}`)) },
    ], rows));
  };
  await refresh();
  return refresh;
}

/** @type {import("./main.js").View} */
export async function clients(place) {
  place.append(h("h1", null, "Clients"));
  const refresh = listing(place, {
    load: (query) => get("clients", query),
    search: "Search by client ID, user, address or library",
    sorted: "traffic",
    empty: "No clients are connected.",
    above: (page) => page.silent.length > 0
      && notice(`No client data from node ${page.silent.join(", ")}: it is down or does not run Ottla.`),
    columns: [
      { name: "Client ID", sort: "client_id", show: (row) => [row.client_id || "–", h("div", { class: "soft" }, row.software)] },
      { name: "Address", show: (row) => [row.address, h("div", { class: "soft" }, `node ${row.node}, ${row.listener}`)] },
      { name: "User", wide: true, show: (row) => row.user.replace(/^User:/, "") },
      { name: "Sent / received", sort: "traffic", number: true, show: (row) => [bytes(row.received), h("div", null, bytes(row.sent))] },
      { name: "Requests", sort: "requests", number: true, wide: true, show: (row) => count(row.requests) },
      { name: "Last request", sort: "last", number: true, show: (row) => ago(row.last) },
      { name: "Last error", sort: "error", show: (row) => [
        row.paused_ms > 0 && h("div", null, sign("warn", `throttled for ${span(row.paused_ms)}`)),
        row.error && [row.error, h("span", { class: "soft" }, ` ${ago(row.error_at)}`)]] },
    ],
  });
  await refresh();
  return refresh;
}

/** @type {import("./main.js").View} */
export async function access(place) {
  const data = await get("access");
  fill(place, h("h1", null, "Access control"), h("h2", null, "SCRAM users"), table([
    { name: "User", show: (row) => row.name },
    { name: "SASL mechanisms", show: (row) => row.mechanisms.join(", ") },
  ], data.users, { empty: "No SCRAM users. Create one with “ottla user add NAME”." }),
  h("h2", null, "ACLs"), data.has_rules
    ? table([{ name: "ACL", show: (row) => h("code", null, row) }], data.rules,
      { empty: "No ACLs: only super users have access. Create one with “ottla acl add”." })
    : notice("Authorization is disabled: all operations are allowed."),
  h("h2", null, "Quotas"), table([
    { name: "Entity", show: (row) => row.of.map((/** @type {any} */ one) => `${one.kind} ${one.name ?? "(default)"}`).join(", ") },
    { name: "Quota", show: (row) => row.values.map((/** @type {any} */ one) => h("div", null, `${one.key} = ${count(one.value)}`)) },
  ], data.quotas, { empty: "No quotas. Set one with “ottla quota set”." }));
}
