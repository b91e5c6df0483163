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

/** Answers by question. @type {Map<string, Promise<boolean>>} */
const known = new Map();
/** @typedef {{right: Right, answer: (allowed: boolean) => void}} Question */

/** Questions that are not sent yet. @type {Question[]} */
let open = [];

onTokenChange(() => known.clear());

/**
 * Asks once for each right and token, and many at a time.
 * @param {Right["Resource"]} resource
 * @param {Right["Access"]} access
 * @param {string} [segment]
 * @returns {Promise<boolean>}
 */
export function may(resource, access, segment = "") {
  if (!config.ACLsEnabled) {
    return Promise.resolve(true);
  }
  const question = JSON.stringify([resource, access, segment]);
  let answer = known.get(question);
  if (!answer) {
    answer = new Promise((resolve) => {
      open.push({ right: { Resource: resource, Access: access, Segment: segment }, answer: resolve });
    });
    known.set(question, answer);
    if (open.length === 1) {
      queueMicrotask(send);
    }
  }
  return answer;
}

/**
 * Whether the token may do something to any name, or to one of these: a token for some services may create things for them.
 * @param {Right["Resource"]} resource
 * @param {Right["Access"]} access
 * @param {readonly string[]} names Only the first ones are asked for.
 */
export async function mayAny(resource, access, names) {
  const asked = ["", ...names.slice(0, ASKED_MAX - 1)];
  const answers = await Promise.all(asked.map((name) => may(resource, access, name)));
  return answers.includes(true);
}

function send() {
  const asked = open;
  open = [];
  for (let at = 0; at < asked.length; at += ASKED_MAX) {
    ask(asked.slice(at, at + ASKED_MAX));
  }
}

/** @param {Question[]} asked */
async function ask(asked) {
  /** @type {{Allow: boolean}[]} */
  let rights = [];
  try {
    const body = asked.map((one) => one.right);
    rights = (await request("POST", "/v1/internal/acl/authorize", { body, reads: true })).data;
  } catch (error) {
    if (error instanceof ApiError && (error.status === 0 || error.status >= 500)) {
      setTimeout(ask, RETRY_MS, asked);
      return;
    }
    // The page offers nothing that it cannot know to be allowed, and asks again next time.
    known.clear();
  }
  asked.forEach((one, at) => {
    one.answer(rights[at]?.Allow ?? false);
  });
}
