// The page's entry point: routes the URL to a view, and refreshes the view while the tab is visible.

import { access } from "./access.js";
import { ApiError, errorMessage, get, part, post, remove, setProgram } from "./api.js";
import { brokerConfig, topicConfig } from "./config.js";
import { field, setReadOnly } from "./dialog.js";
import { fill, h } from "./dom.js";
import { groups, oneGroup } from "./groups.js";
import { manual } from "./manual.js";
import { messages } from "./messages.js";
import { clients, nodes } from "./nodes.js";
import { overview } from "./overview.js";
import { quorum, reassignments } from "./quorum.js";
import { oneSubject, schemas } from "./schemas.js";
import { notice } from "./show.js";
import { oneTopic, topics } from "./topics.js";
import { viewPath } from "./url.js";

/** The refresh interval, in milliseconds. */
const REFRESH_MS = 4000;

/** The views in the navigation bar. Their positions are their keyboard shortcuts. */
const VIEWS = [["", "Overview"], ["topics", "Topics"], ["groups", "Consumer groups"], ["nodes", "Nodes"],
  ["clients", "Clients"], ["access", "Access control"], ["schemas", "Schemas"]];

/** The views under "Nodes". */
const TABS = [["nodes", "Nodes"], ["quorum", "Quorum"], ["reassignments", "Reassignments"], ["config", "Configuration"]];

const main = /** @type {HTMLElement} */ (document.querySelector("main"));
const nav = document.querySelector("nav");
const who = document.querySelector(".who");

/**
 * Draws a view into an element. Returns a refresh function if the view updates periodically.
 * @typedef {(place: HTMLElement, session: any, ...names: string[]) => Promise<(() => Promise<void>) | void>} View
 */

/** @param {string[]} path @returns {[View, string[]]} */
function find([first, name, more]) {
  if (first === "topics" && name && more === "messages") return [messages, [name]];
  if (first === "topics" && name && more === "config") return [topicConfig, [name]];
  if (first === "manual" && name) return [manual, [name, more ?? ""]];
  if (first === "config") return [brokerConfig, [name || "default"]];
  if (first === "topics" && name) return [oneTopic, [name]];
  if (first === "schemas" && name) return [oneSubject, [name, more || "latest"]];
  if (first === "groups" && name) return [oneGroup, [name]];
  /** @type {Record<string, View>} */
  const views = { topics, groups, nodes, clients, access, quorum, reassignments, schemas };
  return [Object.hasOwn(views, first) ? views[first] : overview, []];
}

/** Decodes a segment of the URL, unless its encoding is invalid. @param {string} segment */
function decode(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

/** Counts the views, so that a late response for an earlier view changes nothing. */
let turn = 0;
/** @type {(() => Promise<void>) | void} */
let refresh;

async function draw() {
  const mine = ++turn;
  refresh = undefined;
  const path = viewPath().replace(/^#\/?/, "").split("/").map(decode);
  const hasTabs = TABS.some(([view]) => view === path[0]);
  fill(nav, VIEWS.map(([view, name], index) => h("a", {
    href: `#/${view}`, "aria-current": view === (hasTabs ? "nodes" : path[0]) && "page", title: `Shortcut: ${index + 1}`,
  }, name)));
  const place = h("div");
  try {
    const session = await get("session");
    if (mine !== turn) return;
    fill(who, session.user, session.may_change && [" ", h("button", { click: logOut }, "Log out")]);
    showReadOnly(session);
    if (!session.may_look) return logIn(session);
    setProgram(session.command);
    const [view, names] = find(path);
    const again = await view(place, session, ...names);
    if (mine === turn) refresh = again;
  } catch (error) {
    fill(place, notice(errorMessage(error), true));
  }
  const tabs = hasTabs && h("nav", { class: "tabs", "aria-label": "Cluster views" },
    TABS.map(([view, name]) => h("a", { href: `#/${view}`, "aria-current": view === path[0] && "page" }, name)));
  if (mine === turn) fill(main, tabs, place);
}

/** Refreshes the view. */
async function update() {
  const [mine, footer] = [turn, document.querySelector("footer")];
  try {
    await refresh?.();
    fill(footer);
  } catch (error) {
    if (mine !== turn) return;
    const hasSessionEnded = error instanceof ApiError && error.status === 401;
    return hasSessionEnded ? draw() : fill(footer, errorMessage(error));
  }
}

async function logOut() {
  await remove("session");
  await draw();
}

/** @param {any} session */
function showReadOnly(session) {
  setReadOnly(!session.may_change);
  fill(document.querySelector("#read-only"), session.may_look && !session.may_change && h("p", null,
    h("b", null, "Read-only."), ` To make changes, ${session.advice}. `,
    h("button", { class: "small", click: () => logIn(session) }, "Log in…")));
}

/** @param {any} session */
function logIn(session) {
  refresh = undefined;
  turn++;
  const status = h("div");
  const enter = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    try {
      const token = String(form.get("token")).split("#token=").pop()?.match(/\w+/)?.[0] ?? "";
      await post("session", session.has_users ? Object.fromEntries(form) : { token });
      await draw();
    } catch (error) {
      fill(status, notice(errorMessage(error), true));
    }
  };
  fill(main, h("h1", null, "Log in"), session.has_users
    ? h("form", { class: "bar", submit: enter },
      h("label", null, "Username", h("input", { name: "user", autocomplete: "username", required: true })),
      h("label", null, "Password",
        h("input", { name: "password", type: "password", autocomplete: "current-password", required: true })),
      h("button", { class: "main" }, "Log in"))
    : [notice(`To log in, ${session.advice}. You can paste a token or a link here.`),
      h("form", { class: "bar", submit: enter }, field("Link or token", { name: "token", type: "password", required: true }),
        h("button", { class: "main" }, "Log in"))], status,
  session.may_look && h("p", null, h("button", { click: draw }, "Continue read-only")),
  session.has_users && h("p", { class: "soft" }, "Use the SASL username and password of a Kafka client. After ",
    h("code", null, "ottla start --secure DIR"), ", the user is ", h("code", null, "admin"), " and the initial password is ",
    h("code", null, "sasl.password"), " in ", h("code", null, "DIR/librdkafka.conf"), "."));
}

/**
 * Shows the view that the URL names. For the node's login link, logs in and then shows the view `previous`. The token is in
 * the fragment, which reaches no server's access log.
 * @param {string} previous
 */
async function navigate(previous) {
  const token = /^#token=(\w+)/.exec(location.hash)?.[1];
  if (token) history.replaceState(null, "", previous.startsWith("#/") ? previous : "#/");
  const failure = token && await post("session", { token }).then(() => null, errorMessage);
  await draw();
  if (failure) main.prepend(notice(`Failed to log in with the link: ${failure}`, true));
  scrollTo(0, 0);
  main.querySelector(".target")?.scrollIntoView();
}

addEventListener("hashchange", async ({ oldURL }) => {
  document.querySelector("body > dialog")?.remove();
  await navigate(oldURL ? new URL(oldURL).hash : "");
  main.focus({ preventScroll: true });
});

// Following this link would replace the view and its search in the URL.
document.querySelector(".skip")?.addEventListener("click", (event) => {
  event.preventDefault();
  main.focus();
});

addEventListener("keydown", (event) => {
  const target = /** @type {HTMLElement} */ (event.target);
  if (event.ctrlKey || event.metaKey || event.altKey || /^(INPUT|TEXTAREA|SELECT)$/.test(target.tagName)) return;
  if (document.querySelector("dialog[open]")) return;
  const view = VIEWS[Number(event.key) - 1];
  if (view) location.hash = `#/${part(view[0])}`;
  const search = /** @type {HTMLElement | null} */ (main.querySelector("input[type=search]"));
  if (event.key === "/" && search) {
    event.preventDefault();
    search.focus();
  }
});

addEventListener("clusterchange", update);

let isUpdating = false;
setInterval(async () => {
  // A refresh could discard the user's text selection, or the button that gets the focus when a form closes.
  const isInUse = getSelection()?.isCollapsed === false || document.querySelector("body > dialog");
  if (isUpdating || isInUse || document.visibilityState !== "visible") return;
  isUpdating = true;
  await update();
  isUpdating = false;
}, REFRESH_MS);

await navigate("");
