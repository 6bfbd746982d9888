// The views of nodes and their disks, and of client connections.

import { get, part } from "./api.js";
import { h, patch } from "./dom.js";
import { ago, bytes, count, link, listing, notice, rate, sign, span, table } from "./show.js";

/** @param {any} node */
const state = (node) => {
  if (node.state === "up") return sign("good", node.is_ottla ? "up" : "up (Apache Kafka)");
  return sign(node.state === "down" ? "bad" : "warn", node.state === "silent" ? "not responding" : node.state);
};

/** @param {any} node */
const disks = (node) => (node.directories ?? []).map((/** @type {any} */ directory) => {
  if (directory.offline) return h("div", null, sign("bad", `${directory.path}: ${directory.offline}`));
  const used = directory.size > 0 ? 1 - directory.free / directory.size : 0;
  const bar = h("i", { class: used >= 0.95 ? "bad" : used >= 0.85 ? "warn" : null });
  bar.style.width = `${100 * used}%`;
  return h("div", { title: directory.path }, `${bytes(directory.free)} free of ${bytes(directory.size)}`,
    h("div", { class: "fill", "aria-hidden": "true" }, bar));
});

/** @param {number} days The whole days that are left. */
function expiry(days) {
  if (days < 0) return sign("bad", "expired");
  return days === 0 ? sign("warn", "within a day") : `in ${count(days)} ${days === 1 ? "day" : "days"}`;
}

/** @type {import("./show.js").Column[]} */
export const nodeColumns = [
  { name: "Node", show: (row) => [`${row.id} `, row.is_controller && h("span", { class: "tag" }, "active controller")] },
  { name: "State", show: (row) => [state(row), row.cordoned && h("div", { title: "Accepts no new replicas" }, sign("warn", "cordoned"))] },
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
    patch(place, h("h1", null, "Nodes"), table(nodeColumns, rows), h("h2", null, "Details"), table([
      { name: "Node", show: (row) => `${row.id}` },
      { name: "Advertised listeners", show: (row) => row.listeners.map((/** @type {any} */ one) =>
        h("div", null, h("code", null, `${one.host}:${one.port}`), ` ${one.name}`)) },
      { name: "Rack", show: (row) => row.rack ?? "–" },
      { name: "Connections", number: true, show: (row) => count(row.connections) },
      { name: "Version", wide: true, show: (row) => row.version ?? "–" },
      { name: "Uptime", number: true, wide: true,
        show: (row) => (row.process?.started ? span(Date.now() - row.process.started) : "–") },
      { name: "Certificate expiry", wide: true, show: (row) => (row.certificates ?? []).map((/** @type {any} */ [name, days]) =>
        h("div", null, `${name}: `, expiry(days))) },
    ], rows));
  };
  await refresh();
  return refresh;
}

/** The clients with the highest current rates, by user and client ID. @param {any} page */
export const clientTable = (page) => [
  page.silent.length > 0 && notice(`The rates leave out node ${page.silent.join(", ")}: it is down, or runs Apache Kafka or an older release.`),
  table([
    { name: "Client ID", show: (row) => [row.client_id || "–", h("div", { class: "soft" }, row.user.replace(/^User:/, ""))] },
    { name: "Sends / receives", number: true, show: (row) => [rate(row.bytes_in, bytes), h("div", null, rate(row.bytes_out, bytes))] },
    { name: "Requests", number: true, wide: true, show: (row) => rate(row.request_rate) },
    { name: "Topics", show: (row) => row.topics.map((/** @type {string} */ topic) => h("div", null, link(`topics/${part(topic)}`, topic))) },
    { name: "Connections", number: true, wide: true, show: (row) => count(row.connections) },
    { name: "Hosts", wide: true, show: (row) => row.hosts.join(", ") || "–" },
  ], page.rows.filter((/** @type {any} */ row) => row.bytes_in + row.bytes_out > 0), { empty: "No traffic." })];

/** @type {import("./main.js").View} */
export async function clients(place) {
  const peers = h("input", { type: "checkbox", name: "peers" });
  const busiest = h("div");
  place.append(h("h1", null, "Clients"), h("h2", null, "Busiest in the last 20 seconds"), busiest, h("h2", null, "Open connections"));
  const refreshRates = async () => patch(busiest, clientTable(await get("clients/rates", { peers: "false", limit: 10 })));
  const refreshConnections = listing(place, {
    load: (query) => get("clients", { ...query, peers: String(peers.checked) }),
    more: h("label", { class: "check" }, peers, "Show replica fetchers and other connections between nodes"),
    search: "Search by client ID, user, address or library",
    sorted: "traffic",
    empty: "No clients are connected.",
    above: (page) => page.silent.length > 0
      && notice(`No client data from node ${page.silent.join(", ")}: it is down or does not run Ottla.`),
    columns: [
      { name: "Client ID", sort: "client_id", show: (row) => [row.client_id || "–",
        h("div", { class: "soft" }, row.peer == null ? row.software : `node ${row.peer} of this cluster`)] },
      { name: "Address", show: (row) => [row.address, h("div", { class: "soft" }, `node ${row.node}, ${row.listener}`)] },
      { name: "User", wide: true, show: (row) => row.user.replace(/^User:/, "") },
      { name: "Total sent / received", sort: "traffic", number: true, show: (row) => [bytes(row.received), h("div", null, bytes(row.sent))] },
      { name: "Requests", sort: "requests", number: true, wide: true, show: (row) => count(row.requests) },
      { name: "Last request", sort: "last", number: true, show: (row) => ago(row.last) },
      { name: "Last error", sort: "error", show: (row) => [
        row.paused_ms > 0 && h("div", null, sign("warn", `throttled for ${span(row.paused_ms)}`)),
        row.error && [row.error, h("span", { class: "soft" }, ` ${ago(row.error_at)}`)]] },
    ],
  });
  const refresh = async () => void (await Promise.all([refreshRates(), refreshConnections()]));
  await refresh();
  return refresh;
}
