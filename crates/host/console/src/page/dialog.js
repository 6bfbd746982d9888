// Modal forms for changes, and the message that reports a change.

import { ApiError, errorMessage } from "./api.js";
import { fill, h } from "./dom.js";
import { notice } from "./show.js";

/** @typedef {import("./dom.js").Child} Child */

/** How long the message about a change stays, in milliseconds: at least, and for each character. */
const REPORT_MS = 8000;
const CHARACTER_MS = 100;
/** The HTTP status of a change that would lose something. */
const CONSENT_REQUIRED = 428;
let reportTimer = 0;
let isReadOnly = false;

/** While the console is read-only, a form says so instead of asking for input. @param {boolean} value */
export function setReadOnly(value) {
  isReadOnly = value;
}

/** Shows the result of a change, and announces it to screen readers. @param {string} message */
function report(message) {
  const place = document.querySelector("#report");
  fill(place, h("p", { class: "notice" }, message));
  clearTimeout(reportTimer);
  reportTimer = setTimeout(() => fill(place), Math.max(REPORT_MS, message.length * CHARACTER_MS));
}

/**
 * A labelled input.
 * @param {string} label @param {Record<string, any>} attributes @param {Child} [hint]
 */
export const field = (label, attributes, hint) => h("label", null, label,
  h("input", { autocomplete: "off", spellcheck: "false", autocapitalize: "off", ...attributes }), hint && h("small", null, hint));

/**
 * A labelled list of choices.
 * @param {string} label @param {Record<string, any>} attributes @param {[string, string][]} options values and their labels
 */
export const choice = (label, attributes, options) => h("label", null, label,
  h("select", attributes, options.map(([value, text]) => h("option", { value }, text))));

/**
 * A labelled checkbox.
 * @param {string} label @param {Record<string, any>} attributes
 */
export const checkbox = (label, attributes) => h("label", { class: "check" }, h("input", { type: "checkbox", ...attributes }), label);

/**
 * A button in a table row. `subject` tells screen readers which row it belongs to.
 * @param {string} verb @param {string} subject @param {() => void} click
 */
export const rowButton = (verb, subject, click) =>
  h("button", { type: "button", class: "small", "aria-label": `${verb} ${subject}`, click }, verb);

/**
 * Opens a modal form. It stays open and shows the error if `send` fails. Otherwise the page reports the response's
 * message, and then goes to the view `next` or refreshes the current one.
 * @param {{title: string, content: Child, action: string, send: (form: FormData) => Promise<any>,
 *   isDestructive?: boolean, typeToConfirm?: string, next?: (form: FormData) => string}} options
 */
export function openForm({ title, content, action, send, isDestructive, typeToConfirm, next }) {
  const status = h("div", { role: "alert" });
  const button = h("button", { class: isDestructive ? "main danger" : "main", disabled: typeToConfirm != null }, action);
  const confirmation = typeToConfirm != null && h("label", null, "To confirm, type ", h("code", null, typeToConfirm),
    h("input", { name: "confirm", autocomplete: "off", spellcheck: "false", autocapitalize: "off",
      input: (/** @type {any} */ event) => { button.disabled = event.target.value !== typeToConfirm; } }));
  let isSending = false;
  let wasEdited = false;
  const submit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    if (isSending) return;
    isSending = true;
    wasEdited = false;
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    fill(status, h("p", { class: "soft" }, "Waiting for the cluster…"));
    try {
      const { message } = await send(form);
      dialog.close();
      report(message);
      if (!next) dispatchEvent(new Event("clusterchange"));
      else if (location.hash === `#/${next(form)}`) dispatchEvent(new Event("hashchange"));
      else location.hash = `#/${next(form)}`;
    } catch (error) {
      const needsConsent = error instanceof ApiError && error.status === CONSENT_REQUIRED;
      fill(status, notice(errorMessage(error), true), needsConsent && !wasEdited && checkbox("Accept this loss (allow_loss)", { name: "allow_loss" }));
      // The user may have closed the form while it waited.
      if (!dialog.open) report(errorMessage(error));
    }
    isSending = false;
  };
  // A consent applies only to the input whose losses the user has seen.
  const input = (/** @type {any} */ event) => {
    if (event.target.name === "allow_loss") return;
    wasEdited = true;
    if (!isSending) fill(status);
  };
  // Cancel comes first, so that it has the focus in a form without fields and Enter destroys nothing.
  const dialog = h("dialog", { class: "form", "aria-labelledby": "form-title", close: () => dialog.remove() },
    h("form", { submit, input }, h("h2", { id: "form-title" }, title),
      isReadOnly ? notice("The console is read-only. To make changes, log in at the top of the page.") : [content, confirmation, status],
      h("div", { class: "buttons" }, h("button", { type: "button", click: () => dialog.close() }, "Cancel"), !isReadOnly && button)));
  document.body.append(dialog);
  dialog.showModal();
}

/** Parses one name and value per line. @param {string} text @param {string} separator */
export const parsePairs = (text, separator) => text.split("\n").filter((line) => line.trim()).map((line) => {
  const at = line.indexOf(separator);
  if (at < 1) throw new ApiError(0, `Expected name${separator}value, but found “${line}”.`);
  return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
});

/** A text field of a form. @param {FormData} form @param {string} name */
export const textOf = (form, name) => String(form.get(name) ?? "");

/** Whether the user has accepted the losses that the node has described. @param {FormData} form */
export const consentOf = (form) => ({ allow_loss: form.has("allow_loss") });

/** A numeric field of a form; null if it is empty. @param {FormData} form @param {string} name */
export const numberOf = (form, name) => (textOf(form, name) === "" ? null : Number(form.get(name)));
