// The configuration of a topic, of one broker, and the default of all brokers.

import { get, part, post } from "./api.js";
import { checkbox, choice, consentOf, field, openForm, rowButton, textOf } from "./dialog.js";
import { add, fill, h, patch } from "./dom.js";
import { bytes, count, link, notice, table } from "./show.js";
import { UrlForm } from "./url.js";

/** @type {Record<string, string>} */
const SOURCES = { topic: "topic override", broker: "broker override", cluster: "cluster default", file: "configuration file",
  inherited: "broker setting", default: "built-in default", unset: "not set" };

/** The largest 64-bit and 32-bit integers, which settings use to mean no limit. */
const [LONG_MAX, INT_MAX] = ["9223372036854775807", "2147483647"];

/** The names of the settings that may hold a secret. */
const SECRET = /password|secret|jaas|\.key$|token/i;

/** Formats a duration in the largest unit that it fills. @param {number} millis */
function duration(millis) {
  /** @type {[number, string][]} */
  const units = [[86_400_000, "day"], [3_600_000, "hour"], [60_000, "minute"], [1000, "second"]];
  const unit = units.find(([size]) => millis >= size);
  if (!unit) return null;
  const number = Number((millis / unit[0]).toFixed(1));
  return `${number} ${unit[1]}${number === 1 ? "" : "s"}`;
}

/** What a numeric value means, judging by the setting's name; null if that adds nothing. @param {string} name @param {string} value */
function meaning(name, value) {
  if (value === LONG_MAX || (value === INT_MAX && !/\.(ms|bytes)$/.test(name))) return "unlimited";
  if (value === "-1" && /retention\.(ms|bytes|minutes|hours)$/.test(name)) return "unlimited";
  if (!/^\d+$/.test(value)) return null;
  const millis = { ms: 1, seconds: 1000, minutes: 60_000, hours: 3_600_000 }[name.slice(name.lastIndexOf(".") + 1)];
  if (millis) return duration(Number(value) * millis);
  if (/\.throttled\.rate$|\.bytes\.per\.second$/.test(name)) return `${bytes(Number(value))}/s`;
  return /\.bytes(\.|$)/.test(name) && Number(value) >= 1024 ? bytes(Number(value)) : null;
}

/** A setting's value for reading. @param {{name: string, value: string | null, sensitive?: boolean, source: string}} setting */
export function readable({ name, value, sensitive, source }) {
  if (value == null) return h("span", { class: "soft" }, sensitive && source !== "default" && source !== "unset" ? "hidden" : "–");
  if (value === "") return h("span", { class: "soft" }, "empty");
  const text = meaning(name, value);
  if (!text) return h("code", null, value);
  return h("span", { title: value }, text, value !== LONG_MAX && !text.startsWith(`${value} `)
    && [" ", h("code", { class: "soft raw" }, `(${value})`)]);
}

/** Documentation, with its `quoted` words as code. @param {string | null} text */
const documentation = (text) => (text ?? "").split("`").map((piece, index) => (index % 2 ? h("code", null, piece) : piece));

/** @param {string} path @param {any} setting */
function edit(path, setting) {
  const { name, value, sensitive, valid } = setting;
  const options = /^\[([\w -]+(, [\w -]+)+)\]$/.exec(valid ?? "")?.[1].split(", ") ?? [];
  const hint = h("span");
  const explain = (/** @type {string} */ text) => fill(hint, sensitive ? "The current value is never shown." : meaning(name, text));
  explain(value ?? "");
  // A key or certificate in PEM format has several lines.
  const input = /ssl\..*(\.key|certificates|\.chain)$/.test(name)
    ? h("label", null, "Value", h("textarea", { name: "value", spellcheck: "false", autocomplete: "off" }), h("small", null, hint))
    : field("Value", { name: "value", value, type: sensitive ? "password" : "text", list: !sensitive && "setting-options",
      autocomplete: sensitive ? "new-password" : "off", required: sensitive, focus: (/** @type {any} */ event) => event.target.select(),
      input: (/** @type {any} */ event) => explain(event.target.value) }, hint);
  openForm({
    title: `Edit ${name}`,
    content: [h("p", { class: "soft" }, documentation(setting.documentation), valid && [" Valid values: ", h("code", null, valid)]),
      input, h("datalist", { id: "setting-options" }, options.map((option) => h("option", { value: option })))],
    action: "Save",
    send: (form) => post(path, { set: { [name]: textOf(form, "value") }, ...consentOf(form) }),
  });
}

/** @param {string} path @param {any} setting */
const reset = (path, { name }) => openForm({
  title: `Reset ${name}`,
  content: [h("p", null, "This removes the override. The setting then takes its inherited or built-in default.")],
  action: "Reset to default",
  send: (form) => post(path, { reset: [name], ...consentOf(form) }),
});

/** Sets a key that is not listed, such as one with a listener's prefix. @param {string} path */
function addSetting(path) {
  const value = field("Value", { name: "value", autocomplete: "new-password" }, "A secret’s value is masked.");
  const mask = (/** @type {any} */ event) => { value.querySelector("input").type = SECRET.test(event.target.value) ? "password" : "text"; };
  openForm({
    title: "Add a setting",
    content: [field("Name", { name: "name", required: true, placeholder: "listener.name.clients.max.connections", input: mask }), value],
    action: "Save",
    send: (form) => post(path, { set: { [textOf(form, "name").trim()]: textOf(form, "value") }, ...consentOf(form) }),
  });
}

/** @param {string} path @returns {import("./show.js").Column[]} */
const columns = (path) => [
  { name: "Setting", show: (row) => [h("code", null, row.name), row.has_no_effect && [" ", h("span", { class: "tag" }, "no effect in Ottla")],
    h("div", { class: "soft wide documentation" }, documentation(row.documentation))] },
  { name: "Value", show: readable },
  { name: "Source", show: (row) => h("span", { class: row.is_override ? "override" : "soft" }, SOURCES[row.source] ?? row.source) },
  { name: "Actions", number: true, show: (row) => h("div", { class: "actions" },
    row.read_only ? h("span", { class: "soft" }, "read-only") : rowButton("Edit", row.name, () => edit(path, row)),
    row.is_override && rowButton("Reset", row.name, () => reset(path, row))) },
];

/**
 * Draws a filtered table of settings, overrides first.
 * @param {HTMLElement} place @param {string} path @param {(data: any) => import("./dom.js").Child} [controls]
 */
async function settings(place, path, controls) {
  let data = await get(path);
  const rows = h("div", { class: "settings" });
  const bar = h("form", { class: "bar", submit: (/** @type {Event} */ event) => event.preventDefault() },
    field("Filter", { type: "search", name: "filter" }), checkbox("Only overrides", { name: "overrides" }),
    data.settings.some((/** @type {any} */ row) => row.read_only) && checkbox("Hide read-only", { name: "editable" }));
  const url = new UrlForm(bar);
  add(bar, controls?.(data));
  bar.addEventListener("input", (/** @type {Event} */ event) => { url.save(event); draw(); });
  const draw = () => {
    const form = new FormData(bar);
    const needle = textOf(form, "filter").trim().toLowerCase();
    const shown = data.settings.filter((/** @type {any} */ row) => row.name.toLowerCase().includes(needle)
      && (row.is_override || !form.has("overrides")) && !(row.read_only && form.has("editable")));
    shown.sort((/** @type {any} */ a, /** @type {any} */ b) => b.is_override - a.is_override);
    patch(rows, data.is_down && notice("This broker is down, so only its overrides are known. Changes take effect when it starts."),
      table(columns(`${path}?review=true${data.topic_id ? `&topic_id=${data.topic_id}` : ""}`), shown, { empty: "No matching settings." }),
      h("p", { class: "soft" }, `${count(shown.length)} of ${count(data.settings.length)} settings`));
  };
  draw();
  place.append(bar, rows);
  return async () => {
    const [before, latest] = [JSON.stringify(data), await get(path)];
    data = latest;
    if (JSON.stringify(latest) !== before) draw();
  };
}

/** @type {import("./main.js").View} */
export function topicConfig(place, _session, name) {
  place.append(h("h1", null, link(`topics/${part(name)}`, name), " ", h("small", null, "configuration")));
  return settings(place, `topics/${part(name)}/config`);
}

/** @type {import("./main.js").View} */
export function brokerConfig(place, _session, id) {
  const path = `brokers/${part(id)}/config`;
  place.append(h("h1", null, "Broker configuration"), h("p", { class: "soft" }, id === "default"
    ? "A cluster default applies to every broker without an override, and takes precedence over configuration files."
    : "The values in effect on this broker. To change a read-only setting, edit the configuration file and restart the broker."));
  return settings(place, path, (data) => {
    const change = (/** @type {any} */ event) => { location.hash = `#/config/${event.target.value}`; };
    const scope = choice("Scope", { name: "scope", change },
      [["default", "Cluster default"], ...data.brokers.map((/** @type {number} */ one) => [`${one}`, `Broker ${one}`])]);
    scope.className = "first";
    scope.querySelector("select").value = id;
    return [scope, h("button", { type: "button", class: "last", click: () => addSetting(`${path}?review=true`) }, "Add a setting…")];
  });
}
