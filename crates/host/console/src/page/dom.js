// DOM helpers. They insert every string as text, so that user data can never become markup.

/** @typedef {Node | string | number | null | undefined | false | Child[]} Child */

/** Control, invisible and bidirectional formatting characters. */
// eslint-disable-next-line no-control-regex -- the pattern must match them
const HIDDEN = /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u00ad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff]/g;

/** Each element's current event listeners, by event name. @type {WeakMap<Node, Record<string, any> | null | undefined>} */
const listeners = new WeakMap();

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
  listeners.set(element, attributes);
  for (const [key, value] of Object.entries(attributes ?? {})) {
    if (typeof value === "function") element.addEventListener(key, (event) => listeners.get(element)?.[key]?.(event));
    else if (value === true) element.setAttribute(key, "");
    else if (value !== false && value != null) element.setAttribute(key, String(value));
  }
  add(element, ...children);
  return element;
}

/** @param {Child} child @returns {Node[]} */
function nodesOf(child) {
  if (Array.isArray(child)) return child.flatMap(nodesOf);
  if (child instanceof Node) return [child];
  return child == null || child === false ? [] : [new Text(plain(String(child)))];
}

/**
 * Adds children to an element.
 * @param {Element} parent
 * @param {...Child} children
 */
export function add(parent, ...children) {
  for (const node of nodesOf(children)) parent.append(node);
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

/**
 * Like `fill`, for content that refreshes: unchanged elements stay, and with them a click in progress, the focus and scroll
 * positions. They take over the listeners of their new versions, so those listeners must not refer to the new elements.
 * @param {Element} element
 * @param {...Child} children
 */
export function patch(element, ...children) {
  const focused = document.activeElement;
  merge(element, nodesOf(children));
  if (!focused || focused.isConnected) return;
  const moved = [...element.querySelectorAll(focused.tagName)].find((other) => other.isEqualNode(focused));
  if (moved instanceof HTMLElement) moved.focus({ preventScroll: true });
}

/** Makes the children of `parent` equal to `nodes`. @param {Node} parent @param {Node[]} nodes */
function merge(parent, nodes) {
  const unused = [...parent.childNodes];
  for (const node of nodes) {
    const at = unused.findIndex((old) => canBecome(old, node));
    if (at < 0) {
      parent.insertBefore(node, unused[0] ?? null);
      continue;
    }
    const [kept, ...skipped] = unused.splice(0, at + 1).reverse();
    for (const old of skipped) old.remove();
    listeners.set(kept, listeners.get(node));
    merge(kept, [...node.childNodes]);
  }
  for (const old of unused) old.remove();
}

/** A button or link stays only if it is equal, so that a click never applies to another row. @param {Node} old @param {Node} node */
function canBecome(old, node) {
  if (!(old instanceof Element && node instanceof Element) || old.matches("a, button")) return old.isEqualNode(node);
  return old.tagName === node.tagName && old.attributes.length === node.attributes.length
    && old.getAttributeNames().every((name) => old.getAttribute(name) === node.getAttribute(name));
}
