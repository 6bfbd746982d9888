// Access control: SCRAM users, ACLs and client quotas.

import { ApiError, errorMessage, get, post, remove } from "./api.js";
import { checkbox, choice, consentOf, field, openForm, rowButton, textOf } from "./dialog.js";
import { fill, h, patch } from "./dom.js";
import { bytes, exact, listing, notice, rate, sign } from "./show.js";

const MECHANISMS = ["SCRAM-SHA-256", "SCRAM-SHA-512"];

/**
 * Each quota's label, its unit, and the formatter of its value.
 * @type {Record<string, [string, (value: number) => string]>}
 */
const QUOTAS = {
  producer_byte_rate: ["Produce (bytes/s)", (value) => rate(value, bytes)],
  consumer_byte_rate: ["Fetch (bytes/s)", (value) => rate(value, bytes)],
  request_percentage: ["Request time (% of a thread)", (value) => `${value} %`],
  controller_mutation_rate: ["Partition changes per second", (value) => `${value}/s`],
  connection_creation_rate: ["New connections per second", (value) => `${value}/s`],
};

/** Turns a name such as DESCRIBE_CONFIGS into "Describe configs". @param {string} name */
const words = (name) => (name[0] + name.slice(1).toLowerCase().replaceAll("_", " ")).replace(/ id$/, " ID");

/** @param {string[]} names @returns {[string, string][]} */
const named = (names) => names.map((name) => [name, words(name)]);

/** @param {any} [user] the user whose password changes; none to add one */
const setPassword = (user) => openForm({
  title: user ? `Change the password of ${user.name}` : "Add a user",
  content: [!user && field("Name", { name: "name", required: true }),
    field("Password", { name: "password", type: "password", autocomplete: "new-password", required: true }),
    field("Repeat the password", { name: "repeated", type: "password", autocomplete: "new-password", required: true }),
    h("fieldset", null, h("legend", null, "SASL mechanisms"), MECHANISMS.map((value) =>
      checkbox(value, { name: "mechanisms", value, checked: user?.mechanisms.includes(value) ?? true }))),
    user && h("p", { class: "soft" }, "The old SCRAM password stops working, and the user’s console sessions end.")],
  action: user ? "Change password" : "Add user",
  send: (form) => {
    const password = textOf(form, "password");
    if (password !== textOf(form, "repeated")) throw new ApiError(0, "The passwords do not match.");
    return post("users", { name: user?.name ?? textOf(form, "name"), password, mechanisms: form.getAll("mechanisms"), confirm: user?.name,
      current_mechanisms: user?.mechanisms });
  },
});

/** @param {string} name */
const deleteUser = (name) => openForm({
  title: `Delete user ${name}`,
  content: h("p", null, "The user can no longer authenticate with SCRAM, and its SCRAM connections close. Its ACLs remain."),
  action: "Delete user",
  isDestructive: true,
  send: (form) => remove("users", { name, confirm: name, ...consentOf(form) }),
});

/** @param {Record<string, string[]>} operations the operations of each resource type */
function addAcl(operations) {
  const boxes = h("fieldset");
  const name = field("Resource name", { name: "resource_name", required: true }, "A literal * matches every name.");
  const pattern = choice("Pattern", { name: "pattern_type" }, named(["LITERAL", "PREFIXED"]));
  const selectType = (/** @type {string} */ type) => {
    const [input, isCluster] = [name.querySelector("input"), type === "CLUSTER"];
    if (isCluster || input.readOnly) input.value = isCluster ? "kafka-cluster" : "";
    input.readOnly = isCluster;
    fill(boxes, h("legend", null, "Operations"), operations[type].map((value) => checkbox(words(value), { name: "operations", value })));
  };
  selectType("TOPIC");
  const types = ["TOPIC", "GROUP", "CLUSTER", "TRANSACTIONAL_ID", "DELEGATION_TOKEN", "USER"];
  openForm({
    title: "Add ACLs",
    content: [
      h("div", { class: "pair" }, field("Principal", { name: "principal", required: true, placeholder: "User:alice" }),
        field("Host", { name: "host", value: "*", required: true })),
      h("div", { class: "pair" },
        choice("Resource type", { name: "resource_type", change: (/** @type {any} */ event) => selectType(event.target.value) }, named(types)),
        pattern),
      name, choice("Permission", { name: "permission" }, named(["ALLOW", "DENY"])), boxes],
    action: "Add",
    send: (form) => {
      const principal = textOf(form, "principal");
      return post("acls", { ...Object.fromEntries(form), operations: form.getAll("operations"), ...consentOf(form),
        principal: principal.includes(":") ? principal : `User:${principal}` });
    },
  });
}

/** @param {any} acl */
const aclText = (acl) => `${acl.permission} ${acl.operation} to ${acl.principal} from ${acl.host} `
  + `on ${acl.pattern_type} ${acl.resource_type} ${acl.resource_name}`;

/** @param {any} acl */
function deleteAcl(acl) {
  const { operation, warning, ...binding } = acl;
  openForm({
    title: "Delete ACL",
    content: [h("p", null, h("code", null, aclText(acl))), h("p", null, acl.permission === "DENY"
      ? "The principal may gain access that this ACL denies." : "The principal loses this access, unless another ACL allows it."),
    warning && notice(`This ACL may never match: ${warning}.`)],
    action: "Delete ACL",
    isDestructive: true,
    send: (form) => remove("acls", { ...binding, operations: [operation], confirm: acl.principal, ...consentOf(form) }),
  });
}

/** @param {Record<string, string | null>} entity */
const entityText = (entity) =>
  Object.entries(entity).reverse()
    .map(([type, name]) => (name == null ? `default ${type}` : `${type} ${name === name.trim() ? name : JSON.stringify(name)}`)).join(", ");

/** The inputs of the quotas that apply to entities of these types. @param {string[]} types @param {Record<string, number>} values */
const quotaFields = (types, values) => h("div", { class: "pair" }, Object.entries(QUOTAS)
  .filter(([name]) => (name === "connection_creation_rate") === types.includes("ip"))
  .map(([name, [label]]) => field(label, { name, value: values[name], placeholder: "unlimited" })));

/** The quotas in a form, as typed; null for an empty field. @param {FormData} form @returns {[string, string | null][]} */
const quotaValues = (form) => Object.keys(QUOTAS).filter((name) => form.has(name)).map((name) => [name, textOf(form, name).trim() || null]);

function addQuota() {
  const fields = h("div");
  /** @type {Record<string, string>} */
  const labels = { user: "User", "client-id": "Client ID", ip: "IP address" };
  const selectTypes = (/** @type {string[]} */ types) => fill(fields,
    h("div", { class: "pair" }, types.map((name) => field(labels[name], { name, placeholder: "default" }, "Leave empty for the default."))),
    quotaFields(types, {}));
  selectTypes(["user"]);
  openForm({
    title: "Add a quota",
    content: [choice("Applies to", { name: "types", change: (/** @type {any} */ event) => selectTypes(event.target.value.split(",")) },
      [["user", "User"], ["client-id", "Client ID"], ["user,client-id", "User and client ID"], ["ip", "IP address"]]), fields],
    action: "Add",
    send: (form) => {
      const values = quotaValues(form).filter(([, value]) => value != null);
      if (values.length === 0) throw new ApiError(0, "Enter at least one quota.");
      // As in the CLI, the name "default" stands for the default entity.
      const nameOf = (/** @type {string} */ type) => (["", "default"].includes(textOf(form, type)) ? null : textOf(form, type));
      const entity = textOf(form, "types").split(",").map((type) => [type, nameOf(type)]);
      return post("quotas", { entity: Object.fromEntries(entity), values: Object.fromEntries(values) });
    },
  });
}

/** @param {any} quota */
const editQuota = ({ entity, values }) => openForm({
  title: `Edit the quotas of ${entityText(entity)}`,
  content: [h("p", { class: "soft" }, "Each broker applies the quotas separately. An empty field removes its quota."),
    quotaFields(Object.keys(entity), values)],
  action: "Save",
  send: (form) => {
    // Somebody else may have changed the other quotas since the form opened.
    const edited = quotaValues(form).filter(([name, text]) => (text ?? "") !== String(values[name] ?? ""));
    if (edited.length === 0) throw new ApiError(0, "Change at least one quota.");
    return post("quotas", { entity, values: Object.fromEntries(edited) });
  },
});

/** @param {any} quota */
const deleteQuota = ({ entity, values }) => openForm({
  title: `Delete the quotas of ${entityText(entity)}`,
  content: h("p", null, "The matching default quotas apply instead. Without those, the clients are not throttled."),
  action: "Delete quotas",
  isDestructive: true,
  send: () => post("quotas", { entity, values: Object.fromEntries(Object.keys(values).map((name) => [name, null])) }),
});

/** @param {(row: any) => import("./dom.js").Child} buttons @returns {import("./show.js").Column} */
const actions = (buttons) => ({ name: "Actions", number: true, show: (row) => h("div", { class: "actions" }, buttons(row)) });

/** @type {import("./show.js").Column[]} */
const USER_COLUMNS = [
  { name: "User", show: (row) => exact(row.name) },
  { name: "SASL mechanisms", show: (row) => row.mechanisms.join(", ") },
  actions((row) => [rowButton("Edit", `user ${row.name}`, () => setPassword(row)), rowButton("Delete", `user ${row.name}`, () => deleteUser(row.name))]),
];

/** @type {import("./show.js").Column[]} */
const ACL_COLUMNS = [
  { name: "Principal", show: (row) => [exact(row.principal),
    row.warning && h("small", { class: "remark" }, sign("warn", `May never match: ${row.warning}`))] },
  { name: "Permission", show: (row) => sign(row.permission === "ALLOW" ? "good" : "bad", words(row.permission)) },
  { name: "Operation", show: (row) => words(row.operation) },
  { name: "Resource type", show: (row) => words(row.resource_type) },
  { name: "Resource name", show: (row) => h("code", null, exact(row.resource_name)) },
  { name: "Pattern", show: (row) => words(row.pattern_type) },
  { name: "Host", show: (row) => (row.host === "*" ? "any" : exact(row.host)) },
  actions((row) => rowButton("Delete", `ACL ${aclText(row)}`, () => deleteAcl(row))),
];

/** @type {import("./show.js").Column[]} */
const QUOTA_COLUMNS = [
  { name: "Entity", show: (row) => entityText(row.entity) },
  { name: "Quotas per broker", show: (row) => Object.entries(row.values).map(([name, value]) =>
    h("div", null, h("code", null, name), ` ${QUOTAS[name]?.[1](value) ?? value}`)) },
  actions((row) => [rowButton("Edit", `quotas of ${entityText(row.entity)}`, () => editQuota(row)),
    rowButton("Delete", `quotas of ${entityText(row.entity)}`, () => deleteQuota(row))]),
];

/**
 * Draws a list with its own permission, so that a denial hides only this list. Returns its refresh function.
 * @param {HTMLElement} place
 * @param {{title: string, path: string, columns: import("./show.js").Column[], empty: string, add: string,
 *   onAdd: (page: any) => void, above?: (page: any) => import("./dom.js").Child}} list
 */
function section(place, { title, path, columns, empty, add, onAdd, above }) {
  const [status, content] = [h("div"), h("div")];
  /** @type {any} */
  let page;
  const more = h("button", { type: "button", class: "last", click: () => onAdd(page) }, add);
  const load = async (/** @type {any} */ query) => (page = await get(path, query));
  const refresh = listing(content, { load, columns, sorted: "", search: `Search ${path === "acls" ? "ACLs" : path}`, empty, more, above,
    prefix: `${path}.` });
  place.append(h("section", { id: path }, h("h2", null, title), status, content));
  return async () => {
    try {
      await refresh();
      patch(status);
    } catch (error) {
      if (error instanceof ApiError && error.status === 401) throw error;
      patch(status, notice(errorMessage(error), true));
    }
    content.hidden = status.hasChildNodes();
  };
}

/** @type {import("./main.js").View} */
export async function access(place) {
  place.append(h("h1", null, "Access control"));
  const sections = [
    section(place, { title: "SCRAM users", path: "users", columns: USER_COLUMNS, empty: "No SCRAM users.",
      add: "Add a user…", onAdd: () => setPassword() }),
    section(place, { title: "ACLs", path: "acls", columns: ACL_COLUMNS, empty: "No ACLs.",
      add: "Add ACLs…", onAdd: (page) => addAcl(page.operations),
      above: (page) => !page.has_authorizer && notice("Authorization is disabled: all operations are allowed.") }),
    section(place, { title: "Quotas", path: "quotas", columns: QUOTA_COLUMNS, empty: "No quotas.",
      add: "Add a quota…", onAdd: addQuota }),
  ];
  const refresh = async () => void (await Promise.all(sections.map((one) => one())));
  await refresh();
  return refresh;
}
