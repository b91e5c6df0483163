/** Requests to the agent's HTTP API. */

import { endToken, token } from "./token.js";
import { collectWarnings } from "./warnings.js";

/** What the agent answers to a token that it does not know, or no longer. */
const UNKNOWN_TOKEN = "ACL not found";

/** Whether reads may be answered without a leader. */
let isStale = false;

/** Has the event `change` when reads begin or cease to be stale reads. */
export const staleness = new EventTarget();

/** @param {boolean} isAllowed */
export function allowStale(isAllowed) {
  if (isAllowed !== isStale) {
    isStale = isAllowed;
    staleness.dispatchEvent(new Event("change"));
  }
}

/** An answer that is not a success, or none at all. */
export class ApiError extends Error {
  /**
   * @param {number} status The HTTP status; 0 if the agent did not answer.
   * @param {string} message
   */
  constructor(status, message) {
    const isUnknownToken = status === 403 && message === UNKNOWN_TOKEN;
    super(isUnknownToken ? "The token has expired or was deleted." : message);
    this.status = status;
    /** Whether the agent does not know the token, or no longer. */
    this.isUnknownToken = isUnknownToken;
  }
}

/**
 * @typedef {object} Answer
 * @property {any} data The decoded JSON; the text if it is not JSON.
 * @property {number | undefined} index The index for the next blocking query.
 * @property {Headers} headers
 */

/**
 * @typedef {object} Options
 * @property {Record<string, string | number | boolean | undefined>} [query] `true` gives a parameter without a value.
 * @property {unknown} [body] Text and blobs are sent as they are, everything else as JSON.
 * @property {AbortSignal} [signal]
 * @property {(text: string) => any} [decode] Reads an answer that `JSON.parse` would change.
 * @property {boolean} [reads] Whether it changes nothing, although it is no GET.
 * @property {boolean} [keepsToken] Whether the token stays in use if it is unknown, as it may be in another datacenter.
 * @property {string} [secret] Another token than that of this page; an empty text for none.
 */

/**
 * A path with each inserted value encoded: path`/v1/session/info/${id}`.
 * @param {TemplateStringsArray} texts
 * @param {...string} values
 */
export function path(texts, ...values) {
  return texts.reduce((whole, text, at) => whole + encode(values[at - 1] ?? "") + text);
}

/**
 * Encodes a value as one segment of a path.
 * @param {string} value
 */
export function encode(value) {
  if (value === "." || value === "..") {
    // Browsers resolve these, even when they are encoded, and would ask for something else.
    throw new ApiError(0, `A browser cannot request the name "${value}". Use the command line for it.`);
  }
  return encodeURIComponent(value);
}

/**
 * @param {string} path
 * @param {Options} [options]
 */
export function get(path, options) {
  return request("GET", path, options);
}

/**
 * The data at a path; undefined if there is none.
 * @param {string} path
 * @param {Options} [options]
 */
export async function find(path, options) {
  try {
    return (await get(path, options)).data;
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) {
      return undefined;
    }
    throw error;
  }
}

/**
 * @param {"GET" | "PUT" | "POST" | "DELETE"} method
 * @param {string} path
 * @param {Options} [options]
 * @returns {Promise<Answer>}
 */
export async function request(method, path, { query = {}, body, signal, decode, reads, keepsToken, secret } = {}) {
  const used = secret ?? token()?.secret ?? "";
  const response = await answer(path + search({ ...query, stale: isStale && method === "GET" }), {
    method,
    headers: headers(method, used),
    body: encodeBody(body),
    signal,
    cache: "no-store",
  });
  collectWarnings(method, path, response.headers);
  const text = await response.text();
  if (!response.ok) {
    const error = new ApiError(response.status, text.trim() || `The agent answered ${response.status}.`);
    if (error.isUnknownToken && !keepsToken) {
      endToken(used, method !== "GET" && !reads);
    }
    throw error;
  }
  const index = response.headers.get("X-Consul-Index");
  const data = decode ? decode(text) : decodeBody(response, text);
  return { data, index: index === null ? undefined : Number(index), headers: response.headers };
}

/**
 * @param {string} url
 * @param {RequestInit} init
 */
async function answer(url, init) {
  try {
    return await fetch(url, init);
  } catch (error) {
    const isTimeout = error instanceof DOMException && error.name === "TimeoutError";
    if (init.signal?.aborted && !isTimeout) {
      throw error;
    }
    throw new ApiError(0, "The agent is not responding.");
  }
}

/**
 * @param {unknown} body
 * @returns {BodyInit | undefined}
 */
function encodeBody(body) {
  if (body === undefined || typeof body === "string" || body instanceof Blob) {
    return body;
  }
  return JSON.stringify(body);
}

/**
 * @param {string} method
 * @param {string} secret
 */
function headers(method, secret) {
  /** @type {Record<string, string>} */
  const all = {};
  if (method !== "GET") {
    // A page of another origin cannot send this without asking the agent first.
    all["X-Requested-With"] = "consul-ui";
  }
  if (secret) {
    all["X-Consul-Token"] = secret;
  }
  return all;
}

/** @param {Record<string, string | number | boolean | undefined>} query */
function search(query) {
  const parts = Object.entries(query).flatMap(([name, value]) => {
    if (value === undefined || value === false) {
      return [];
    }
    return [value === true ? name : `${name}=${encodeURIComponent(value)}`];
  });
  return parts.length > 0 ? `?${parts.join("&")}` : "";
}

/**
 * @param {Response} response
 * @param {string} text
 */
function decodeBody(response, text) {
  const isJson = response.headers.get("Content-Type")?.startsWith("application/json");
  return isJson && text !== "" ? JSON.parse(text) : text;
}
