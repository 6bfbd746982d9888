// The views of the metadata quorum and of partition reassignments.

import { get, part } from "./api.js";
import { h, patch } from "./dom.js";
import { bytes, count, figures, link, listing, notice, sign, span, table } from "./show.js";

/** @type {Record<string, "good" | "warn" | "bad">} */
const SIGNS = { leader: "good", following: "good", unreachable: "bad" };

/** @type {import("./show.js").Column[]} */
const REPLICA_COLUMNS = [
  { name: "Node", show: (row) => row.id },
  { name: "State", show: (row) => sign(SIGNS[row.state] ?? "warn", row.state) },
  { name: "Lag", number: true, show: (row) => count(row.lag) },
  { name: "Log end offset", number: true, wide: true, show: (row) => count(row.log_end_offset) },
  { name: "Last fetch", number: true, show: (row) => (row.last_fetch_ms == null || row.state === "leader" ? "–" : `${span(row.last_fetch_ms)} ago`) },
  { name: "Directory ID", wide: true, show: (row) => h("code", null, row.directory_id ?? "–") },
];

/** @type {import("./main.js").View} */
export async function quorum(place) {
  const refresh = async () => {
    const data = await get("quorum");
    const reachable = data.voters.filter((/** @type {any} */ voter) => !["unreachable", "unknown"].includes(voter.state)).length;
    const voters = `${reachable} of ${data.voters.length}`;
    patch(place, h("h1", null, "Metadata quorum"),
      data.error && notice(`The quorum’s state is unknown: ${data.error}. Run “ottla cluster health” to find the cause.`, true),
      figures([["Active controller", data.leader == null ? sign("bad", "unknown") : `node ${data.leader}`],
        ["Reachable voters", data.error ? "–" : reachable < data.voters.length ? sign("warn", voters) : voters],
        ["Leader epoch", count(data.epoch)], ["High watermark", count(data.high_watermark)]]),
      h("h2", null, "Voters"), table([...REPLICA_COLUMNS,
        { name: "Endpoints", wide: true, show: (row) => row.endpoints.map((/** @type {string} */ one) => h("div", null, h("code", null, one))) },
      ], data.voters, { empty: "Unknown." }),
      h("h2", null, "Observers"), table(REPLICA_COLUMNS, data.observers, { empty: data.error ? "Unknown." : "No observers." }));
  };
  await refresh();
  return refresh;
}

/** @param {{copied_bytes: number | null, total_bytes: number | null}} sizes @param {string} subject */
function progress({ copied_bytes: copied, total_bytes: total }, subject) {
  if (copied == null || total == null) return sign("warn", total == null ? "unknown" : `unknown of ${bytes(total)}`);
  if (total === 0) return "nothing to copy";
  return [`${bytes(copied)} of ${bytes(total)} (${Math.floor((100 * copied) / total)} %)`,
    h("progress", { max: total, value: copied, "aria-label": `Progress of ${subject}` })];
}

/** @type {import("./main.js").View} */
export async function reassignments(place) {
  const totals = h("div");
  place.append(h("h1", null, "Reassignments"), totals);
  const load = async (/** @type {any} */ query) => {
    const page = await get("reassignments", query);
    patch(totals, page.total_bytes > 0 && figures([["Copied", progress(page, "all reassignments")]]),
      page.unknown > 0 && notice(`The progress of ${count(page.unknown)} of the partitions is unknown, and is not part of the total.`, true));
    return page;
  };
  const refresh = listing(place, {
    load,
    search: "Search by topic",
    sorted: "",
    empty: "No reassignments are in progress.",
    columns: [
      { name: "Partition", show: (row) => [link(`topics/${part(row.topic)}`, row.topic), `-${row.partition}`] },
      { name: "Replicas", wide: true, show: (row) => row.replicas.join(", ") },
      { name: "Adding", show: (row) => row.adding.join(", ") || "–" },
      { name: "Removing", show: (row) => row.removing.join(", ") || "–" },
      { name: "Copied", show: (row) => [progress(row, `${row.topic}-${row.partition}`),
        row.unreachable.length > 0 && h("div", null, sign("warn", `unreachable: broker ${row.unreachable.join(", ")}`))] },
    ],
  });
  await refresh();
  return refresh;
}
