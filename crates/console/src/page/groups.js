// The views of consumer groups and of one group, with the causes of its lag.

import { get, part, post, remove } from "./api.js";
import { openForm } from "./dialog.js";
import { fill, h } from "./dom.js";
import { count, exact, figures, lag, link, listing, missingGroups, notice, sign, span, table } from "./show.js";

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

/** @param {string} group @param {boolean} mayChange */
function reset(group, mayChange) {
  const [dialog, plan] = [h("dialog", { "aria-label": "Reset offsets" }), h("div")];
  const to = h("input", { name: "to", value: "earliest", list: "places", size: 30, autocomplete: "off" });
  const topic = h("input", { name: "topic", placeholder: "all consumed topics", autocomplete: "off" });
  const ask = async (/** @type {boolean} */ apply) => {
    try {
      const data = await post(`groups/${part(group)}/offsets`, { to: to.value, topic: topic.value || null, apply });
      fill(plan, data.applied && notice("Offsets reset."), table([
        { name: "Partition", show: (row) => `${row.topic}-${row.partition}` },
        { name: "Current offset", number: true, show: (row) => count(row.from) },
        { name: "New offset", number: true, show: (row) => count(row.to) },
        { name: "Note", show: (row) => row.note },
      ], data.rows, { empty: "The group has no committed offsets; enter a topic." }));
    } catch (error) {
      fill(plan, notice(/** @type {Error} */ (error).message, true));
    }
  };
  const preview = (/** @type {Event} */ event) => { event.preventDefault(); void ask(false); };
  fill(dialog, h("h1", null, "Reset offsets"), h("form", { class: "bar", submit: preview },
    h("label", null, "Reset to", to), h("datalist", { id: "places" },
      ["earliest", "latest", "offset:0", "shift:-100", "duration:1h", "datetime:2026-01-31T12:00"]
        .map((value) => h("option", { value }))),
    h("label", null, "Topic", topic), h("button", null, "Preview")), plan,
  h("div", { class: "bar" }, h("button", { class: "main", disabled: !mayChange, click: () => void ask(true) }, "Reset"),
    h("button", { click: () => dialog.close() }, "Close"),
    !mayChange && h("span", { class: "soft" }, "Log in to make changes.")));
  return [h("button", { click: () => { dialog.showModal(); void ask(false); } }, "Reset offsets…"), dialog];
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
  const refresh = async () => {
    const data = await get(`groups/${part(id)}`);
    fill(top, h("h1", null, id), figures([["State", data.state], ["Type", data.kind], ["Members", count(data.members.length)],
      ["Lag", lag(data)], ["Time lag", data.lag + data.unknown === 0 ? "none" : span(data.seconds == null || data.unknown > 0 ? null : data.seconds * 1000)],
      ["Coordinator", `node ${data.coordinator}`]]),
    h("h2", null, "Causes of lag"), h("ul", { class: "marks" }, data.holds.length > 0
      ? data.holds.map((/** @type {any} */ hold) => h("li", null, h("span", { class: "sign warn" }, "▲"), h("span", null, hold.sentence)))
      : h("li", null, data.unknown > 0 ? sign("warn", "A partition leader did not respond.") : data.lag === 0 ? sign("good", "No lag.") : "No cause detected: the group is consuming.")));
    fill(rest, h("h2", null, "Members"), table([
      { name: "Client ID", show: (row) => [row.client_id, row.instance && h("span", { class: "soft" }, ` ${row.instance}`)] },
      { name: "Host", show: (row) => row.host },
      { name: "Partitions", number: true, show: (row) => count(row.partitions) },
      { name: "Lag", number: true, show: lag },
      { name: "Member ID", wide: true, show: (row) => h("code", { class: "soft" }, row.id) },
    ], data.members, { empty: "No active members." }), h("h2", null, "Partitions"), table([
      { name: "Partition", show: (row) => [link(`topics/${part(row.topic)}`, row.topic), `-${row.partition}`] },
      { name: "Committed offset", number: true, show: (row) => count(row.committed) },
      { name: "Log end offset", number: true, wide: true, show: (row) => count(row.end) },
      { name: "Lag", number: true, show: (row) => (row.lag == null && row.committed != null ? sign("warn", "unknown") : count(row.lag)) },
      { name: "Time lag", number: true, show: (row) => span(row.seconds ? row.seconds * 1000 : null) },
    ], data.partitions, { empty: "No committed offsets." }));
    return data;
  };
  const data = await refresh();
  place.append(top, h("div", { class: "bar" }, data.may_reset && reset(id, session.may_change),
    h("button", { class: "danger last", click: () => deleteGroup(id) }, "Delete…")), rest);
  return async () => void (await refresh());
}
