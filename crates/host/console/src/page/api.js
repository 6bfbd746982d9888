// The API of the node that serves this page.

/** A failed request, with its HTTP status (0 without a response) and an error message for the user. */
export class ApiError extends Error {
  /** @param {number} status @param {string} message */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** The message to show for a caught error. @param {unknown} error */
export const errorMessage = (error) => (error instanceof ApiError ? error.message : `Internal error in the console: ${error}`);

/**
 * @param {string} method
 * @param {string} path
 * @param {any} [body]
 * @returns {Promise<any>}
 */
async function send(method, path, body) {
  const headers = body === undefined ? undefined : { "Content-Type": "application/json" };
  let response;
  try {
    response = await fetch(`/api/v1/${path}`, { method, headers, body: JSON.stringify(body) });
  } catch {
    throw new ApiError(0, "Failed to reach the node; check that it is running.");
  }
  const data = await response.json().catch(() => ({}));
  if (!response.ok) throw new ApiError(response.status, data.error ?? `Request failed with HTTP status ${response.status}.`);
  return data;
}

/**
 * Sends a GET request. Query parameters that are null, empty or false are omitted.
 * @param {string} path
 * @param {Record<string, string | number | boolean | null | undefined>} [query]
 */
export function get(path, query = {}) {
  const pairs = Object.entries(query).filter(([, value]) => value != null && value !== "" && value !== false);
  const text = new URLSearchParams(pairs.map(([key, value]) => [key, String(value)])).toString();
  return send("GET", text ? `${path}?${text}` : path);
}

/** Sends a POST request. @param {string} path @param {any} body */
export const post = (path, body) => send("POST", path, body);

/** Sends a DELETE request. @param {string} path @param {any} [body] */
export const remove = (path, body) => send("DELETE", path, body);

/** Encodes a name as a path segment. @param {string} name */
export const part = (name) => encodeURIComponent(name);

let program = "ottla";

/** Records the start of a command that selects this cluster. @param {string} start */
export function setProgram(start) {
  program = start;
}

/** A command for this cluster. @param {string} words */
export const command = (words) => `${program} ${words}`;
