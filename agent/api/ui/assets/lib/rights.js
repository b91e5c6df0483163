/** What the token of this page may do, so that the page offers only that. */

import { config } from "./config.js";
import { ApiError, request } from "./http.js";
import { onTokenChange } from "./token.js";

/**
 * @typedef {object} Right
 * @property {string} Resource Such as `key` or `operator`.
 * @property {"read" | "write" | "list"} Access
 * @property {string} [Segment] The name that the permission is for.
 */

/** How many rights the agent tells at once. */
const ASKED_MAX = 64;
/** Pause before asking again while the agent or the servers are down. */
const RETRY_MS = 2_000;
/** Resources that the pages write as config entries. The primary datacenter authorizes those writes. */
const OF_CONFIG_ENTRIES = ["intention", "mesh", "operator", "service"];

/** Answers by question. @type {Map<string, Promise<boolean>>} */
const known = new Map();
/** @typedef {{right: Right, answer: (allowed: boolean) => void}} Question */

/** Questions that are not sent yet, by datacenter. @type {Map<string, Question[]>} */
const open = new Map();

onTokenChange(() => known.clear());

/**
 * Asks once for each right, datacenter and token, and many at a time.
 * @param {string} shown The datacenter of the page.
 * @param {Right["Resource"]} resource
 * @param {Right["Access"]} access
 * @param {string} [segment]
 * @returns {Promise<boolean>}
 */
export function may(shown, resource, access, segment = "") {
  if (!config.ACLsEnabled) {
    return Promise.resolve(true);
  }
  const dc = access === "write" && OF_CONFIG_ENTRIES.includes(resource) ? config.PrimaryDatacenter : shown;
  const question = JSON.stringify([dc, resource, access, segment]);
  let answer = known.get(question);
  if (!answer) {
    if (open.size === 0) {
      queueMicrotask(send);
    }
    const questions = open.get(dc) ?? [];
    open.set(dc, questions);
    answer = new Promise((resolve) => {
      questions.push({ right: { Resource: resource, Access: access, Segment: segment }, answer: resolve });
    });
    known.set(question, answer);
  }
  return answer;
}

/**
 * Whether the token may do something to any name, or to one of these: a token for some services may create things for them.
 * @param {string} dc
 * @param {Right["Resource"]} resource
 * @param {Right["Access"]} access
 * @param {readonly string[]} names Only the first ones are asked for.
 */
export async function mayAny(dc, resource, access, names) {
  const asked = ["", ...names.slice(0, ASKED_MAX - 1)];
  const answers = await Promise.all(asked.map((name) => may(dc, resource, access, name)));
  return answers.includes(true);
}

function send() {
  for (const [dc, asked] of open) {
    for (let at = 0; at < asked.length; at += ASKED_MAX) {
      ask(dc, asked.slice(at, at + ASKED_MAX));
    }
  }
  open.clear();
}

/**
 * @param {string} dc
 * @param {Question[]} asked
 */
async function ask(dc, asked) {
  /** @type {{Allow: boolean}[]} */
  let rights = [];
  try {
    const body = asked.map((one) => one.right);
    const options = { query: { dc }, body, reads: true, keepsToken: dc !== config.LocalDatacenter };
    rights = (await request("POST", "/v1/internal/acl/authorize", options)).data;
  } catch (error) {
    if (error instanceof ApiError && (error.status === 0 || error.status >= 500)) {
      setTimeout(ask, RETRY_MS, dc, asked);
      return;
    }
    // The page offers nothing that it cannot know to be allowed, and asks again next time.
    known.clear();
  }
  asked.forEach((one, at) => {
    one.answer(rights[at]?.Allow ?? false);
  });
}
