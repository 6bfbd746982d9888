// A view's search, kept in the URL's fragment so that reloading, Back and a copied link restore it.

/** The part of the fragment that names the view. */
export const viewPath = () => location.hash.split("?")[0];

/** The parameters after the view's path. */
export const parameters = () => new URLSearchParams(location.hash.slice(viewPath().length));

/** Connects the named fields of a form to the URL. A field that has its initial value is left out. */
export class UrlForm {
  /**
   * Fills in the form from the URL.
   * @param {HTMLFormElement} form
   * @param {string} [prefix] distinguishes the parameters of several forms in one view
   */
  constructor(form, prefix = "") {
    this.path = viewPath();
    this.isTyping = false;
    this.fields = [.../** @type {NodeListOf<HTMLInputElement>} */ (form.querySelectorAll("[name]"))]
      .map((input) => ({ input, name: prefix + input.name, initial: valueOf(input) }));
    for (const { input, name, initial } of this.fields) {
      const value = parameters().get(name) ?? initial;
      if (input.type === "checkbox") input.checked = value === "true";
      else input.value = value;
      // The browser clears a list that lacks the value.
      if (input.value === "") input.value = initial;
    }
    form.addEventListener("focusout", () => { this.isTyping = false; });
  }

  /**
   * Adds the form's values to the browser's history. Consecutive keystrokes share one entry.
   * @param {Event} [event] the input event that changed a field
   */
  save(event) {
    // The form stays on the page while the next view loads.
    if (viewPath() !== this.path) return;
    const all = parameters();
    for (const { input, name, initial } of this.fields) {
      if (valueOf(input) === initial) all.delete(name);
      else all.set(name, valueOf(input));
    }
    const query = all.toString();
    if (query === parameters().toString()) return;
    const isKeystroke = event instanceof InputEvent;
    history[isKeystroke && this.isTyping ? "replaceState" : "pushState"](null, "", query ? `${this.path}?${query}` : this.path);
    this.isTyping = isKeystroke;
  }
}

/** @param {HTMLInputElement} input */
const valueOf = (input) => (input.type === "checkbox" ? String(input.checked) : input.value);
