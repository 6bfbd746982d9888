// The dialog that resets a group's offsets. It applies only the preview that is on screen.

import { errorMessage, part, post } from "./api.js";
import { fill, h } from "./dom.js";
import { count, notice, table } from "./show.js";

const TARGETS = ["earliest", "latest", "offset:0", "shift:1", "shift:-100", "duration:1h", "datetime:2026-01-31T12:00"];

/** @param {any[]} rows */
const changes = (rows) => table([
  { name: "Partition", show: (row) => [`${row.topic}-${row.partition}`, row.note && h("small", { class: "remark warn" }, row.note)] },
  { name: "Current offset", number: true, show: (row) => count(row.from) },
  { name: "New offset", number: true, show: (row) => count(row.to) },
], rows, { empty: "The group has no committed offsets; enter a topic." });

/**
 * Returns the dialog, and a function that opens it for `TOPIC:PARTITION`, or with "" for all partitions.
 * @param {string} group @param {boolean} mayChange
 */
export function resetDialog(group, mayChange) {
  const result = h("div", { "aria-live": "polite" });
  const to = h("input", { name: "to", value: "earliest", list: "places", size: 26, autocomplete: "off" });
  const topic = h("input", { name: "topic", placeholder: "all consumed topics", autocomplete: "off" });
  const apply = h("button", { class: "main", disabled: true, click: () => void send(previewed) }, "Reset");
  const previewButton = h("button", null, "Preview");
  /** The request that applies the preview. @type {any} */
  let previewed;
  let turn = 0;

  /** Removes the preview, including one that is still on its way. @param {string} text */
  function discard(text) {
    apply.disabled = true;
    fill(result, h("p", { class: "soft" }, text));
    return ++turn;
  }

  /** @param {any} request */
  async function send(request) {
    const mine = discard("Waiting for the cluster…");
    // An edit during the reset would discard its result.
    const locked = request.apply ? [to, topic, previewButton] : [];
    for (const control of locked) control.disabled = true;
    try {
      const data = await post(`groups/${part(group)}/offsets`, request);
      if (data.applied) dispatchEvent(new Event("clusterchange"));
      if (mine !== turn) return;
      fill(result, data.applied && notice("Offsets reset."), changes(data.rows));
      previewed = { to: request.to, plan: data.plan, apply: true };
      apply.disabled = !mayChange || data.applied || data.rows.length === 0;
    } catch (error) {
      if (mine === turn) fill(result, notice(errorMessage(error), true));
    } finally {
      for (const control of locked) control.disabled = false;
    }
  }

  const preview = () => void send({ to: to.value.trim(), topic: topic.value.trim() || null });
  const submit = (/** @type {Event} */ event) => { event.preventDefault(); preview(); };
  const dialog = h("dialog", { "aria-label": "Reset offsets" }, h("h1", null, "Reset offsets"),
    h("form", { class: "bar", submit, input: () => discard("Preview the new offsets before you reset.") },
      h("label", null, "Reset to", to), h("datalist", { id: "places" }, TARGETS.map((value) => h("option", { value }))),
      h("label", null, "Topic, or TOPIC:0,1 for partitions", topic), previewButton), result,
    h("div", { class: "bar" }, apply, h("button", { click: () => dialog.close() }, "Close"),
      !mayChange && h("span", { class: "soft" }, "Log in to make changes.")));
  const open = (/** @type {string} */ scope) => {
    topic.value = scope;
    dialog.showModal();
    preview();
  };
  return { dialog, open };
}
