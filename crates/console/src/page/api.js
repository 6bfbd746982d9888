// The API of the node that serves this page.

/** Why a request failed, in a sentence for people. */
export class Refusal extends Error {
  /** @param {number} status @param {string} sentence */
  constructor(status, sentence) {
    super(sentence);
    this.status = status;
  }
}

/**
 * @param {string} method
 * @param {string} path
 * @param {any} [body]
 * @returns {Promise<any>}
 */
async function send(method, path, body) {
  const headers = body === undefined ? undefined : { "Content-Type": "application/json" };
  let answer;
  try {
    answer = await fetch(`/api/v1/${path}`, { method, headers, body: JSON.stringify(body) });
  } catch {
    throw new Refusal(0, "Failed to reach the node; check that it is running.");
  }
  const told = await answer.json().catch(() => ({}));
  if (!answer.ok) throw new Refusal(answer.status, told.error ?? `Request failed with HTTP status ${answer.status}.`);
  return told;
}

/**
 * Asks for something.
 * @param {string} path
 * @param {Record<string, string | number | boolean | null | undefined>} [query]
 */
export function get(path, query = {}) {
  const pairs = Object.entries(query).filter(([, value]) => value != null && value !== "" && value !== false);
  const text = new URLSearchParams(pairs.map(([key, value]) => [key, String(value)])).toString();
  return send("GET", text ? `${path}?${text}` : path);
}

/** Changes something. @param {string} path @param {any} body */
export const post = (path, body) => send("POST", path, body);

/** Ends something. @param {string} path */
export const remove = (path) => send("DELETE", path);

/** A name as a part of a path. @param {string} name */
export const part = (name) => encodeURIComponent(name);
