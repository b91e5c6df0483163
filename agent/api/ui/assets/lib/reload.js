/** Recovers from a script that failed to load. Browsers remember such a failure until the page is reloaded. */

import { config } from "./config.js";
import { sleep } from "./live.js";

const NAME = "consul-reloaded";
const POLL_MS = 1_000;

/**
 * Reloads as soon as the agent responds. If it does already, a reload is tried only once.
 * @param {AbortSignal} signal Ends the wait.
 */
export async function reloadWhenAgentIsUp(signal) {
  let mayHelp = sessionStorage.getItem(NAME) !== location.href;
  while (!signal.aborted && !(await isUp(signal))) {
    mayHelp = true;
    await sleep(POLL_MS, signal);
  }
  if (mayHelp && !signal.aborted) {
    sessionStorage.setItem(NAME, location.href);
    location.reload();
  }
}

/** Called when a page has loaded. */
export function forgetReload() {
  sessionStorage.removeItem(NAME);
}

/** @param {AbortSignal} signal */
function isUp(signal) {
  return fetch(config.ContentPath, { method: "HEAD", cache: "no-store", signal }).then(
    (response) => response.ok,
    () => false,
  );
}
