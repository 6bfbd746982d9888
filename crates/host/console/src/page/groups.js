// The views of consumer groups and of one group, with the causes of its lag.

import { get, part, remove } from "./api.js";
import { openForm, rowButton } from "./dialog.js";
import { h, patch } from "./dom.js";
import { resetDialog } from "./reset.js";
import { count, exact, figures, lag, link, listing, missingGroups, recordLink, sign, span, table } from "./show.js";

/** @type {import("./main.js").View} */
export async function groups(place) {
  place.append(h("h1", null, "Consumer groups"));
  const refresh = listing(place, {
    load: (query) => get("groups", query),
    search: "Search",
    sorted: "lag",
    empty: "No consumer groups.",
    above: missingGroups,
    columns: [
      { name: "Group", sort: "id", show: (row) => link(`groups/${part(row.id)}`, exact(row.id)) },
      { name: "Type", wide: true, show: (row) => row.kind },
      { name: "State", sort: "state", show: (row) => row.state },
      { name: "Members", sort: "members", number: true, show: (row) => count(row.members) },
      { name: "Topics", number: true, wide: true, show: (row) => count(row.topics) },
      { name: "Lag", sort: "lag", number: true, show: lag },
    ],
  });
  await refresh();
  return refresh;
}

/** The state of a group for which no cause of lag was found. @param {any} data */
function verdict(data) {
  if (data.unknown > 0) return sign("warn", "A partition leader did not respond.");
  if (data.lag > 0) return "No cause detected: the lag is recent or small.";
  const hasOffsets = data.partitions.some((/** @type {any} */ row) => row.committed != null);
  return hasOffsets ? sign("good", "No lag.") : "The group has no committed offsets.";
}

/** The columns that a share group's partitions have, with their fields. */
const QUEUE_COUNTS = [["Waiting for retry", "waiting"], ["In flight", "in_flight"], ["Expired locks", "expired_locks"],
  ["Dead letters", "dead_letters"], ["Discarded", "discarded"]];

/** @param {any} topic */
function deadLetterTopic(topic) {
  const lost = topic.fallback ? "that its members reject" : "that fail";
  const fallback = topic.fallback && [" Exhausted tasks get pointers in ", link(`topics/${part(topic.fallback)}`, topic.fallback), "."];
  if (topic.name === "") return [sign("warn", `The group has no dead-letter topic, so it discards the tasks ${lost}.`), fallback];
  const name = link(`topics/${part(topic.name)}`, topic.name);
  return topic.problem ? [sign("warn", `The group discards the tasks ${lost}, because`), " ", name, ` cannot work: ${topic.problem}.`, fallback]
    : ["The tasks that fail go to ", name, "."];
}

/** The state of a share group as a queue. @param {any} data */
function queue(data) {
  const sum = (/** @type {string} */ field) => (data.partitions.some((/** @type {any} */ row) => row[field] == null) ? "unknown"
    : count(data.partitions.reduce((/** @type {number} */ total, /** @type {any} */ row) => total + row[field], 0)));
  return [h("h2", null, "Queue"), figures(QUEUE_COUNTS.map(([name, field]) => [name, sum(field)])),
    h("p", { class: "soft" }, "The last three count what the current partition leaders have seen since they started."),
    data.dead_letter_topic && h("p", null, deadLetterTopic(data.dead_letter_topic))];
}

/** @param {string} id */
const deleteGroup = (id) => openForm({
  title: `Delete group ${id}`,
  content: h("p", null, "This permanently deletes the group and its offsets. It must have no members. "
    + "Consumers that join later start as their offset reset policy says."),
  action: "Delete group",
  isDestructive: true,
  send: () => remove(`groups/${part(id)}`, { confirm: id }),
  next: () => "groups",
});

/** @type {import("./main.js").View} */
export async function oneGroup(place, session, id) {
  const [top, rest] = [h("div"), h("div")];
  const reset = resetDialog(id, session.may_change);
  const refresh = async () => {
    const data = await get(`groups/${part(id)}`);
    const isQueue = data.kind === "share";
    const timeLag = data.lag + data.unknown === 0 ? "none" : span(data.seconds == null || data.unknown > 0 ? null : data.seconds * 1000);
    patch(top, h("h1", null, id), figures([["State", data.state], ["Type", data.kind], ["Members", count(data.members.length)],
      ["Lag", lag(data)], [isQueue ? "Oldest task" : "Time lag", timeLag], ["Coordinator", `node ${data.coordinator}`]]),
    isQueue && h("div", null, queue(data)),
    h("h2", null, "Causes of lag"), h("ul", { class: "marks" }, data.holds.length > 0
      ? data.holds.map((/** @type {any} */ hold) => h("li", null, h("span", { class: "sign warn" }, "▲"), h("span", null, hold.sentence,
        hold.record && [". ", recordLink(hold.record, `Show offset ${hold.record.offset} of ${hold.record.topic}-${hold.record.partition}`)])))
      : h("li", null, verdict(data))));
    patch(rest, h("h2", null, "Members"), table([
      { name: "Client ID", show: (row) => [row.client_id, row.instance && h("span", { class: "soft" }, ` ${row.instance}`)] },
      { name: "Host", show: (row) => row.host },
      { name: "Partitions", number: true, show: (row) => count(row.partitions) },
      // The members of a share group have no partitions of their own.
      ...isQueue ? [] : [{ name: "Lag", number: true, show: lag }],
      { name: "Member ID", wide: true, show: (row) => h("code", { class: "soft" }, row.id) },
    ], data.members, { empty: "No active members." }), h("h2", null, "Partitions"), table([
      { name: "Partition", show: (row) => h("span", null, link(`topics/${part(row.topic)}`, row.topic), `-${row.partition}`) },
      { name: "Committed offset", number: true, show: (row) => (row.committed == null ? "none"
        : row.lag > 0 && (!isQueue || row.in_flight != null) ? recordLink({ ...row, offset: row.committed }, count(row.committed)) : count(row.committed)) },
      { name: "Log end offset", number: true, wide: true, show: (row) => count(row.end) },
      { name: "Lag", number: true, show: (row) => (row.lag == null ? sign("warn", "unknown") : count(row.lag)) },
      ...QUEUE_COUNTS.filter(() => isQueue).map(([name, field], index) => (
        { name, number: true, wide: index > 1, show: (/** @type {any} */ row) => count(row[field]) })),
      { name: "Time lag", number: true, wide: true, show: (row) => span(row.seconds ? row.seconds * 1000 : null) },
      { name: "", number: true, show: ({ topic, partition }) => data.may_reset
        && rowButton("Reset…", `${topic}-${partition}`, () => reset.open(`${topic}:${partition}`)) },
    ], data.partitions, { empty: "No committed offsets." }));
    return data;
  };
  const data = await refresh();
  place.append(top, h("div", { class: "bar" }, data.may_reset && [h("button", { click: () => reset.open("") }, "Reset offsets…"), reset.dialog],
    h("button", { class: "danger last", click: () => deleteGroup(id) }, "Delete…")), rest);
  return async () => void (await refresh());
}
