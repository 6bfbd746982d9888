// The overview: cluster health, traffic and consumer lag.

import { command, get, part } from "./api.js";
import { charts } from "./charts.js";
import { h, patch } from "./dom.js";
import { clientIssues, isFailedMove, problems } from "./health.js";
import { clientTable, controllers, nodeColumns } from "./nodes.js";
import { bytes, count, figures, lag, link, missingGroups, notice, rate, table } from "./show.js";

/** Planned work, which is not a health issue. @param {any} data */
const maintenance = ({ marks: all, cordoned_brokers: cordoned, reassigning_partitions: moving }) => [
  cordoned.map((/** @type {number} */ id) => notice([`Node ${id} is cordoned and accepts no new replicas. To undo that, run `,
    h("code", null, command(`cluster uncordon ${id}`)), "."])),
  moving > 0 && !all.some(isFailedMove)
    && notice([`${count(moving)} ${moving === 1 ? "partition is" : "partitions are"} being `, link("reassignments", "reassigned"), "."])];

/** @param {any} data */
const brokers = ({ brokers: all, brokers_up: up }) => (up < all ? `${count(up)} of ${count(all)}` : count(all));

/** A total as the topic list shows it, followed by the internal part. @param {number} all @param {number} internal */
const withInternal = (all, internal) => [count(all - internal), internal > 0 && [" ", h("small", null, `+ ${count(internal)} internal`)]];

/** @param {any} data @param {number} most */
const share = (data, most) => {
  const bar = h("i");
  bar.style.width = `${(100 * ((data.bytes_in ?? 0) + (data.bytes_out ?? 0))) / Math.max(1, most)}%`;
  return h("div", { class: "fill", "aria-hidden": "true" }, bar);
};

/** The causes of lag take several requests for each group, so they are refreshed less often. */
const CAUSES_MS = 20_000;
const CLIENTS_MAX = 3;

/** Returns a function that shows a group's first cause of lag, and loads it in the background. */
function lagCauses() {
  /** @type {Map<string, {at: number, sentence?: string}>} */
  const known = new Map();
  return (/** @type {string} */ id) => {
    const entry = known.get(id) ?? { at: 0 };
    const line = h("div", { class: "soft cause", "data-group": id }, entry.sentence);
    if (Date.now() - entry.at > CAUSES_MS) {
      known.set(id, Object.assign(entry, { at: Date.now() }));
      // The group's page reports a failure.
      get(`groups/${part(id)}`).then(({ holds }) => holds[0]?.sentence, () => undefined)
        .then((sentence) => { entry.sentence = sentence; line.textContent = sentence ?? ""; });
    }
    return line;
  };
}

/** @param {any} page */
const busiestClients = (page) => page && [h("h2", null, link("clients", "Busiest clients")), clientTable(page)];

/** @type {import("./main.js").View} */
export async function overview(place) {
  const [lastHour, cause] = [charts(), lagCauses()];
  const refresh = async () => {
    const data = await get("overview");
    // The view of the clients reports a failure.
    const clients = data.may_see_nodes && await get("clients/rates", { peers: "false", limit: CLIENTS_MAX }).catch(() => false);
    const { traffic, busiest, behind } = data;
    const most = Math.max(...busiest.map((/** @type {any} */ one) => (one.bytes_in ?? 0) + (one.bytes_out ?? 0)));
    const nodes = data.nodes.map((/** @type {any} */ node) => ({ ...node, cordoned: data.cordoned_brokers.includes(node.id) }));
    const isFirst = traffic.records_in == null;
    patch(place, h("h1", null, "Cluster ", h("small", null, data.cluster)),
      data.may_see_nodes && problems(data), maintenance(data),
      figures([["Brokers", brokers(data)], ["Topics", withInternal(data.topics, data.internal_topics)],
        ["Partitions", withInternal(data.partitions, data.internal_partitions)],
        ["Consumer groups", count(data.groups)], ["Records in", rate(traffic.records_in)],
        ["Bytes in", rate(traffic.bytes_in, bytes)], ["Bytes out", rate(traffic.bytes_out, bytes)]]),
      data.may_see_nodes && lastHour(),
      h("div", { class: "columns" },
        h("section", null, h("h2", null, "Busiest topics"), table([
          { name: "Topic", show: (row) => [link(`topics/${part(row.name)}`, row.name), share(row, most)] },
          { name: "Records in", number: true, wide: true, show: (row) => rate(row.records_in) },
          { name: "Bytes in", number: true, show: (row) => rate(row.bytes_in, bytes) },
          { name: "Bytes out", number: true, show: (row) => rate(row.bytes_out, bytes) },
        ], busiest, { empty: isFirst ? "Measuring…" : "No traffic." })),
        h("section", null, h("h2", null, "Consumer lag"), missingGroups(data), table([
          { name: "Group", show: (row) => [link(`groups/${part(row.id)}`, row.id), cause(row.id)] },
          { name: "State", show: (row) => row.state },
          { name: "Lag", number: true, show: lag },
        ], behind, { empty: data.unavailable_coordinators > 0 ? "No lag is known." : "No consumer group has lag." }))),
      busiestClients(clients),
      data.may_see_nodes && [h("h2", null, "Nodes"), table(nodeColumns, nodes), controllers(data.controllers)], clientIssues(data));
  };
  await refresh();
  return refresh;
}
