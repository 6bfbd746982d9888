// The views of the topic list and of one topic.

import { command, get, part, post, remove } from "./api.js";
import { readable } from "./config.js";
import { consentOf, field, numberOf, openForm, parsePairs, textOf } from "./dialog.js";
import { h, patch } from "./dom.js";
import { produceForm } from "./produce.js";
import { bytes, count, figures, lag, link, listing, missingGroups, notice, rate, sign, span, table } from "./show.js";

/** @param {any} row */
const health = (row) => {
  if (row.leaderless > 0) return sign("bad", `${count(row.leaderless)} offline`);
  if (row.lacking > 0) return sign("warn", `${count(row.lacking)} under-replicated`);
  return row.reassigning > 0 ? `${count(row.reassigning)} reassigning` : sign("good", "in sync");
};

/** @param {number | null} value @param {boolean} isUpperBound */
const bounded = (value, isUpperBound) => `${isUpperBound && value ? "≤ " : ""}${count(value)}`;

/** A topic's record count, marked if it leaves out partitions. @param {any} data @param {number} partitions */
const records = (data, partitions) => (data.records == null ? sign("warn", "unknown") : [bounded(data.records, data.records_is_upper_bound),
  data.uncounted_partitions > 0 && h("small", { class: "remark" },
    sign("warn", `in ${count(partitions - data.uncounted_partitions)} of ${count(partitions)} partitions`))]);

const COUNT_NOTE = "Records are counted from offsets, so they include transaction markers and aborted or compacted records. "
  + "≤ marks a topic with compaction or recent transactions.";

const hiddenSetting = () => h("span", { class: "soft", title: "Needs DescribeConfigs on the topic" }, "hidden");

/** @param {any} row */
const cleanupPolicy = (row) => (row.deletes == null ? hiddenSetting()
  : [row.compacts && "compact", row.deletes && "delete"].filter(Boolean).join(", "));

/** @param {any} row */
const retention = (row) => {
  if (row.deletes == null) return hiddenSetting();
  if (!row.deletes) return "–";
  const size = row.retention_bytes >= 0 && `${bytes(row.retention_bytes)} per partition`;
  return [span(row.retention_ms), size].filter(Boolean).join(", ");
};

/** @param {any} mirror */
const mirrorOf = (mirror) => `mirror of cluster ${mirror.source_cluster_id}${mirror.state === "promoting" ? ", being promoted" : ""}`;

const createTopic = () => openForm({
  title: "Create a topic",
  content: [field("Name", { name: "name", required: true, maxlength: 249 }, "ASCII letters, digits, “.”, “_” and “-”."),
    h("div", { class: "pair" },
      field("Partitions", { name: "partitions", type: "number", min: 1, max: 2 ** 31 - 1, placeholder: "broker default" }),
      field("Replication factor", { name: "replication_factor", type: "number", min: 1, max: 2 ** 15 - 1, placeholder: "broker default" })),
    h("label", null, "Configuration (one name=value per line)",
      h("textarea", { name: "configs", spellcheck: "false", placeholder: "cleanup.policy=compact" }))],
  action: "Create topic",
  send: (form) => post("topics", { name: textOf(form, "name"), partitions: numberOf(form, "partitions"),
    replication_factor: numberOf(form, "replication_factor"), configs: Object.fromEntries(parsePairs(textOf(form, "configs"), "=")) }),
  next: (form) => `topics/${part(textOf(form, "name"))}`,
});

/** @param {any} topic */
const addPartitions = ({ name, id, partitions }) => openForm({
  title: `Add partitions to ${name}`,
  content: [field("New partition count", { name: "count", type: "number", required: true, min: partitions + 1, max: 2 ** 31 - 1,
    value: partitions + 1 }, `The current count is ${count(partitions)}.`),
  notice("Partitions cannot be removed. Keys will map to other partitions, so new records lose their order relative to existing ones.")],
  action: "Add partitions",
  send: (form) => post(`topics/${part(name)}/partitions?topic_id=${id}`, { count: numberOf(form, "count"), ...consentOf(form) }),
});

/** @param {any} topic */
const purgeTopic = ({ name, id }) => openForm({
  title: `Purge topic ${name}`,
  content: h("p", null, "This permanently deletes all records. The topic and its configuration remain, and offsets continue from their current values."),
  action: "Purge topic",
  isDestructive: true,
  typeToConfirm: name,
  send: (form) => post(`topics/${part(name)}/purge?topic_id=${id}`, { confirm: textOf(form, "confirm") }),
});

/** @param {any} topic */
const deleteTopic = ({ name, id }) => openForm({
  title: `Delete topic ${name}`,
  content: h("p", null, "This permanently deletes the topic, its records and configuration, and the offsets that groups committed for it."),
  action: "Delete topic",
  isDestructive: true,
  typeToConfirm: name,
  send: (form) => remove(`topics/${part(name)}?topic_id=${id}`, { confirm: textOf(form, "confirm"), ...consentOf(form) }),
  next: () => "topics",
});

/** @type {import("./main.js").View} */
export async function topics(place) {
  const internal = h("input", { type: "checkbox", name: "internal" });
  place.append(h("h1", null, "Topics"));
  const refresh = listing(place, {
    load: (query) => get("topics", query),
    search: "Search",
    sorted: "name",
    empty: "No topics.",
    more: [h("label", { class: "check" }, internal, "Show internal topics"),
      h("button", { type: "button", class: "last", click: createTopic }, "Create a topic…")],
    extra: () => ({ internal: internal.checked }),
    columns: [
      { name: "Topic", sort: "name", show: (row) => [link(`topics/${part(row.name)}`, row.name),
        row.mirror && h("small", { class: "remark" }, mirrorOf(row.mirror))] },
      { name: "Partitions", sort: "partitions", number: true, wide: true, show: (row) => count(row.partitions) },
      { name: "Replicas", number: true, wide: true, show: (row) => count(row.replicas) },
      { name: "Status", sort: "lacking", wide: true, show: health },
      { name: "Records", sort: "records", number: true, show: (row) => records(row, row.partitions) },
      { name: "Total size", sort: "bytes", number: true, show: (row) => bytes(row.bytes) },
      { name: "Bytes in", sort: "bytes_in", number: true, wide: true, show: (row) => rate(row.bytes_in, bytes) },
      { name: "Bytes out", sort: "bytes_out", number: true, wide: true, show: (row) => rate(row.bytes_out, bytes) },
      { name: "Cleanup policy", wide: true, show: cleanupPolicy },
      { name: "Retention", wide: true, show: retention },
      { name: "Groups", sort: "readers", number: true, wide: true, show: (row) => count(row.readers) },
    ],
  });
  place.append(h("p", { class: "soft footnote" }, `${COUNT_NOTE} The total size covers all replicas on local disks.`));
  await refresh();
  return refresh;
}

/** @param {any[]} settings */
function settingsOf(settings) {
  if (!settings) return null;
  return [h("h2", null, "Configuration overrides"), table([
    { name: "Setting", show: (row) => h("code", null, row.name) },
    { name: "Value", show: readable },
  ], settings.filter((setting) => setting.source === "topic"), { empty: "The topic uses the brokers’ defaults." })];
}

/** The tiers of a tiered topic's partitions. @param {any[]} rows */
const tiersOf = (rows) => [h("h2", null, "Tiered storage"), table([
  { name: "Partition", show: (row) => row.partition },
  { name: "Local size", number: true, show: (row) => bytes(row.bytes) },
  { name: "Remote size", number: true, show: (row) => (row.remote ? bytes(row.remote.bytes) : "unknown") },
  { name: "Remote segments", number: true, wide: true, show: (row) => count(row.remote?.segments) },
  { name: "Local start offset", number: true, wide: true, show: (row) => count(row.remote?.local_start_offset) },
  { name: "Highest remote offset", number: true, wide: true,
    show: (row) => (row.remote?.highest_remote_offset < 0 ? "none" : count(row.remote?.highest_remote_offset)) },
  { name: "Copy lag", number: true, show: (row) => (row.remote ? bytes(row.remote.copy_lag_bytes) : "unknown") },
  { name: "Segments to copy", number: true, wide: true, show: (row) => count(row.remote?.copy_lag_segments) },
], rows)];

/** What a reassignment is doing to a partition. @param {any} row */
const move = ({ adding, removing }) => adding.length + removing.length > 0 && h("div", null, link("reassignments", "reassigning"), ": ",
  [adding.length > 0 && `adding node ${adding.join(", ")}`, removing.length > 0 && `removing node ${removing.join(", ")}`].filter(Boolean).join("; "));

/** @type {import("./main.js").View} */
export async function oneTopic(place, session, name) {
  const [top, rest] = [h("div"), h("div")];
  const refresh = async () => {
    const data = await get(`topics/${part(name)}`);
    const { partitions, readers } = data;
    const topic = { ...data.topic, id: data.id };
    patch(top, h("h1", null, name), h("div", { class: "bar" },
      data.may_read && h("a", { class: "button", href: `#/topics/${part(name)}/messages` }, "Messages"),
      h("a", { class: "button", href: `#/topics/${part(name)}/config` }, "Configuration"),
      !topic.internal && [h("button", { class: "last", click: () => addPartitions(topic) }, "Add partitions…"),
        h("button", { class: "danger", click: () => purgeTopic(topic) }, "Purge…"),
        h("button", { class: "danger", click: () => deleteTopic(topic) }, "Delete…")]),
    data.mirror && h("p", null, `This topic is a ${mirrorOf(data.mirror)}. It rejects producers until `,
      h("code", null, command("mirror promote")), " completes; ", h("code", null, command("mirror status")), " shows its lag."),
    figures([["Partitions", count(topic.partitions)], ["Replication factor", count(topic.replicas)],
      ["Status", health({ ...topic, reassigning: data.reassigning })], ["Records", records(data, topic.partitions)],
      [data.tiered ? "Local size, all replicas" : "Size, all replicas", bytes(topic.bytes)], ["Records in", rate(topic.records_in)],
      ["Bytes in", rate(topic.bytes_in, bytes)], ["Bytes out", rate(topic.bytes_out, bytes)]]));
    patch(rest, h("h2", null, "Consumer groups"), missingGroups(data), table([
      { name: "Group", show: (row) => link(`groups/${part(row.id)}`, row.id) },
      { name: "State", show: (row) => row.state },
      { name: "Members", number: true, show: (row) => count(row.members) },
      { name: "Lag", number: true, show: lag },
    ], readers, { empty: "No consumer group has committed offsets for this topic." }),
    h("h2", null, "Partitions"), table([
      { name: "Partition", show: (row) => row.partition },
      { name: "Leader", show: (row) => (row.leader == null ? sign("bad", "none") : `node ${row.leader}`) },
      { name: "Replicas", wide: true, show: (row) => row.replicas.join(", ") },
      { name: "ISR", wide: true, show: (row) => row.in_sync.join(", ") },
      { name: "Records", number: true, show: (row) => bounded(row.end == null ? null : row.end - row.start, data.records_is_upper_bound) },
      { name: "Offsets", number: true, wide: true, show: (row) => row.end != null && `${count(row.start)} to ${count(row.end)}` },
      { name: "Size on leader", number: true, wide: true, show: (row) => bytes(row.bytes) },
      { name: "Status", show: (row) => [row.trouble && sign("warn", row.trouble), move(row)] },
    ], partitions.rows), h("p", { class: "soft footnote" }, COUNT_NOTE),
    data.tiered && tiersOf(partitions.rows),
    partitions.total > partitions.rows.length
      && h("p", { class: "soft" }, `Showing the first ${partitions.rows.length} of ${count(partitions.total)} partitions.`),
    settingsOf(data.settings));
    return data;
  };
  const data = await refresh();
  place.append(top, ...(data.may_write && !data.mirror ? [produceForm(name, session)] : []), rest);
  return async () => void (await refresh());
}
