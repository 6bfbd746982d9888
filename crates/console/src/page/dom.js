// DOM helpers. They insert every string as text, so that user data can never become markup.

/** @typedef {Node | string | number | null | undefined | false | Child[]} Child */

/** Control, invisible and bidirectional formatting characters. */
// eslint-disable-next-line no-control-regex -- the pattern must match them
const HIDDEN = /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u00ad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff]/g;

/**
 * Replaces each HIDDEN character with its code point.
 * @param {string} text
 */
export function plain(text) {
  return text.replace(HIDDEN, (letter) => `\\u{${letter.charCodeAt(0).toString(16)}}`);
}

/**
 * Creates an element. A function attribute becomes an event listener; a false or null one is omitted.
 * @param {string} name
 * @param {Record<string, any> | null} [attributes]
 * @param {...Child} children
 * @returns {any}
 */
export function h(name, attributes, ...children) {
  return build(document.createElement(name), attributes, children);
}

/**
 * Like `h`, for an SVG element.
 * @param {string} name
 * @param {Record<string, any> | null} [attributes]
 * @param {...Child} children
 * @returns {any}
 */
export function svg(name, attributes, ...children) {
  return build(document.createElementNS("http://www.w3.org/2000/svg", name), attributes, children);
}

/** @param {Element} element @param {Record<string, any> | null | undefined} attributes @param {Child[]} children */
function build(element, attributes, children) {
  for (const [key, value] of Object.entries(attributes ?? {})) {
    if (typeof value === "function") element.addEventListener(key, value);
    else if (value === true) element.setAttribute(key, "");
    else if (value !== false && value != null) element.setAttribute(key, String(value));
  }
  add(element, ...children);
  return element;
}

/**
 * Adds children to an element.
 * @param {Element} parent
 * @param {...Child} children
 */
export function add(parent, ...children) {
  for (const child of children) {
    if (Array.isArray(child)) add(parent, ...child);
    else if (child instanceof Node) parent.append(child);
    else if (child != null && child !== false) parent.append(plain(String(child)));
  }
}

/**
 * Replaces the children of an element.
 * @param {Element | null} element
 * @param {...Child} children
 */
export function fill(element, ...children) {
  if (!element) return;
  element.replaceChildren();
  add(element, ...children);
}
