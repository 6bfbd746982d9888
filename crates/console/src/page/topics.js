// The views of the topic list and of one topic.

import { get, part, post } from "./api.js";
import { fill, h } from "./dom.js";
import { bytes, count, figures, lag, link, listing, missingGroups, notice, rate, sign, span, table } from "./show.js";

/** @param {any} row */
const health = (row) => {
  if (row.leaderless > 0) return sign("bad", `${count(row.leaderless)} offline`);
  if (row.lacking > 0) return sign("warn", `${count(row.lacking)} under-replicated`);
  return sign("good", "in sync");
};

/** @param {any} row */
const cleanupPolicy = (row) => [row.compacts && "compact", row.deletes && "delete"].filter(Boolean).join(", ");

/** @param {any} row */
const retention = (row) => {
  if (!row.deletes) return "–";
  const size = row.retention_bytes >= 0 && `${bytes(row.retention_bytes)} per partition`;
  return [span(row.retention_ms), size].filter(Boolean).join(", ");
};

/** @type {import("./main.js").View} */
export async function topics(place) {
  const internal = h("input", { type: "checkbox", name: "internal" });
  place.append(h("h1", null, "Topics"));
  const refresh = listing(place, {
    load: (query) => get("topics", query),
    search: "Search",
    sorted: "name",
    empty: "No topics. Create one with “ottla topic create NAME”.",
    more: h("label", { class: "check" }, internal, "Show internal topics"),
    extra: () => ({ internal: internal.checked }),
    columns: [
      { name: "Topic", sort: "name", show: (row) => link(`topics/${part(row.name)}`, row.name) },
      { name: "Partitions", sort: "partitions", number: true, show: (row) => count(row.partitions) },
      { name: "Replication factor", number: true, wide: true, show: (row) => count(row.replicas) },
      { name: "Status", sort: "lacking", wide: true, show: health },
      { name: "Size", sort: "bytes", number: true, show: (row) => bytes(row.bytes) },
      { name: "Bytes in", sort: "bytes_in", number: true, show: (row) => rate(row.bytes_in, bytes) },
      { name: "Bytes out", sort: "bytes_out", number: true, wide: true, show: (row) => rate(row.bytes_out, bytes) },
      { name: "Cleanup policy", wide: true, show: cleanupPolicy },
      { name: "Retention", wide: true, show: retention },
      { name: "Groups", sort: "readers", number: true, show: (row) => count(row.readers) },
    ],
  });
  await refresh();
  return refresh;
}

/** @param {any[]} settings */
function settingsOf(settings) {
  if (!settings) return null;
  const own = settings.filter((setting) => setting.source === "topic").length;
  return [h("h2", null, "Configuration ", h("small", null, own === 0 ? "no overrides" : `${own} overridden`)),
    h("details", null, h("summary", null, `${settings.length} settings`), table([
      { name: "Setting", show: (row) => h("code", null, row.name) },
      { name: "Value", show: (row) => h("code", null, row.value ?? "") },
      { name: "Source", show: (row) => row.source },
      { name: "Description", wide: true, show: (row) => h("span", { class: "soft" }, row.meaning) },
    ], [...settings].sort((a, b) => Number(b.source === "topic") - Number(a.source === "topic"))))];
}

/** @param {string} topic */
function writeRecord(topic) {
  const status = h("div");
  const submit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const text = (/** @type {string} */ name) => String(form.get(name) ?? "");
    const headers = text("headers").split("\n").filter((line) => line.includes(":"))
      .map((line) => [line.slice(0, line.indexOf(":")).trim(), line.slice(line.indexOf(":") + 1).trim()]);
    const partition = text("partition") === "" ? null : Number(text("partition"));
    const value = form.get("none") ? null : text("value");
    try {
      await post(`topics/${part(topic)}/messages`, { partition, key: text("key") || null, value, headers });
      fill(status, notice("Record produced."));
    } catch (error) {
      fill(status, notice(String(/** @type {Error} */ (error).message), true));
    }
  };
  return h("details", null, h("summary", null, "Produce a record"), h("form", { submit },
    h("div", { class: "bar" }, h("label", null, "Key", h("input", { name: "key", autocomplete: "off" })),
      h("label", null, "Partition", h("input", { name: "partition", type: "number", min: 0, placeholder: "by key" }))),
    h("label", null, "Value", h("textarea", { name: "value" })),
    h("label", null, "Headers (one “name: value” per line)", h("textarea", { name: "headers", rows: 2 })),
    h("label", { class: "check" }, h("input", { type: "checkbox", name: "none" }), "Tombstone (null value; deletes the key in a compacted topic)"),
    h("button", { class: "main" }, "Produce"), status));
}

/** @type {import("./main.js").View} */
export async function oneTopic(place, session, name) {
  const [top, rest] = [h("div"), h("div")];
  const refresh = async () => {
    const data = await get(`topics/${part(name)}`);
    const { topic, partitions, readers } = data;
    fill(top, h("h1", null, name), h("div", { class: "bar" },
      data.may_read && h("a", { class: "button", href: `#/topics/${part(name)}/messages` }, "Messages")),
    figures([["Partitions", count(topic.partitions)], ["Replication factor", count(topic.replicas)],
      ["Status", health(topic)], ["Size", bytes(topic.bytes)], ["Records in", rate(topic.records_in)],
      ["Bytes in", rate(topic.bytes_in, bytes)], ["Bytes out", rate(topic.bytes_out, bytes)]]));
    const isOpen = rest.querySelector("details")?.open;
    fill(rest, h("h2", null, "Consumer groups"), missingGroups(data), table([
      { name: "Group", show: (row) => link(`groups/${part(row.id)}`, row.id) },
      { name: "State", show: (row) => row.state },
      { name: "Members", number: true, show: (row) => count(row.members) },
      { name: "Lag", number: true, show: lag },
    ], readers, { empty: "No consumer group has committed offsets for this topic." }),
    h("h2", null, "Partitions"), table([
      { name: "Partition", show: (row) => row.partition },
      { name: "Leader", show: (row) => (row.leader == null ? sign("bad", "none") : `node ${row.leader}`) },
      { name: "Replicas", show: (row) => row.replicas.join(", ") },
      { name: "ISR", show: (row) => row.in_sync.join(", ") },
      { name: "Records", number: true, show: (row) => count(row.end == null ? null : row.end - row.start) },
      { name: "Offsets", number: true, wide: true, show: (row) => row.end != null && `${count(row.start)} to ${count(row.end)}` },
      { name: "Size", number: true, show: (row) => bytes(row.bytes) },
      { name: "Issue", show: (row) => row.trouble && sign("warn", row.trouble) },
    ], partitions.rows),
    partitions.total > partitions.rows.length
      && h("p", { class: "soft" }, `Showing the first ${partitions.rows.length} of ${count(partitions.total)} partitions.`),
    settingsOf(data.settings));
    const details = rest.querySelector("details");
    if (details && isOpen) details.open = true;
    return data;
  };
  const data = await refresh();
  place.append(top, ...(session.may_change && data.may_write ? [writeRecord(name)] : []), rest);
  return async () => void (await refresh());
}
