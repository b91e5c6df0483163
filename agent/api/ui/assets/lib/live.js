/**
 * Data that stays current while a page is open, by blocking queries.
 *
 * A browser opens at most six connections to an agent, for all tabs together, and each blocking query holds one. So hidden
 * tabs hold none, and one tab at most `HELD_MAX`; further queries of a page ask again at an interval.
 */

import { ApiError, get, staleness } from "./http.js";

const HELD_MAX = 2;
/** How long a query is held. */
const HOLD_SECONDS = 60;
/** How long an answer is waited for, besides. */
const ANSWER_MS = 10_000;
/** How often is asked where a query cannot be held. */
const INTERVAL_MS = 5_000;
/** Pause after an answer, because a busy catalog changes all the time. */
const PAUSE_MS = 1_000;
/** Pause after a failed request; doubled each time, up to `INTERVAL_MS`. */
const RETRY_MS = 500;

let held = 0;

/**
 * The result of a query, now.
 * @template T
 */
export class Live {
  /** @type {T | undefined} */
  data;
  /** The last error; undefined after a success. `data` keeps the last answer. @type {ApiError | undefined} */
  error;
  /** Whether the last answer lacks what the token may not read. */
  isFiltered = false;
  /** Ends the current request or pause. @private */
  waking = new AbortController();

  /**
   * Asks until the signal ends it.
   * @param {string} path
   * @param {object} options
   * @param {AbortSignal} options.signal
   * @param {() => void} options.changed Called after each new answer and each new error.
   * @param {Record<string, string | number | boolean | undefined>} [options.query]
   * @param {import("./http.js").Options["decode"]} [options.decode]
   * @param {typeof get} [options.request] Sends the requests in place of `get`.
   * @param {number} [options.every] Asks at this interval in milliseconds, for endpoints that do not block.
   */
  constructor(path, options) {
    this.path = path;
    this.options = options;
    // Without a leader, a request that is not a stale read only waits for one.
    staleness.addEventListener("change", () => this.refresh(), { signal: options.signal });
    this.run();
  }

  /** Asks again at once. */
  refresh() {
    this.waking.abort();
  }

  /** @private */
  async run() {
    const { signal, every } = this.options;
    let index = 0;
    let pause = RETRY_MS;
    while (!signal.aborted) {
      await visible(signal);
      if (this.waking.signal.aborted) {
        this.waking = new AbortController();
        index = 0;
      }
      const until = AbortSignal.any([signal, this.waking.signal]);
      const holds = every === undefined && index > 0 && held < HELD_MAX;
      held += holds ? 1 : 0;
      try {
        const next = await this.ask(holds ? index : 0, until);
        pause = RETRY_MS;
        // An index that goes backwards belongs to another state: start again.
        index = next === undefined || next < index ? 0 : next;
        if (every !== undefined || next === undefined || (!holds && held >= HELD_MAX)) {
          await sleep(every ?? INTERVAL_MS, until);
        } else if (holds) {
          await sleep(PAUSE_MS, until);
        }
      } catch (error) {
        if (signal.aborted) {
          return;
        }
        index = 0;
        if (error instanceof ApiError) {
          this.error = error;
          this.options.changed();
        }
        await sleep(pause, until);
        pause = Math.min(2 * pause, INTERVAL_MS);
      } finally {
        held -= holds ? 1 : 0;
      }
    }
  }

  /**
   * @private
   * @param {number} index 0 for an answer at once.
   * @param {AbortSignal} signal
   */
  async ask(index, signal) {
    const { query, decode, changed, request = get } = this.options;
    const blocking = index > 0 ? { index, wait: `${HOLD_SECONDS}s` } : {};
    const limit = ANSWER_MS + (index > 0 ? 1_100 * HOLD_SECONDS : 0);
    const hidden = whenHidden(signal);
    const ends = AbortSignal.any([signal, hidden.signal, AbortSignal.timeout(limit)]);
    try {
      const answer = await request(this.path, { query: { ...query, ...blocking }, decode, signal: ends });
      const isNew = index === 0 || answer.index !== index;
      if (isNew || this.error) {
        this.data = answer.data;
        this.isFiltered = answer.headers.get("X-Consul-Results-Filtered-By-ACLs") === "true";
        this.error = undefined;
        changed();
      }
      return answer.index;
    } finally {
      hidden.stop();
    }
  }
}

/**
 * Resolves after a time, or when the signal ends the wait.
 * @param {number} ms
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export function sleep(ms, signal) {
  return new Promise((resolve) => {
    const done = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", done);
      resolve();
    };
    const timer = setTimeout(done, signal.aborted ? 0 : ms);
    signal.addEventListener("abort", done);
  });
}

/**
 * Resolves when the tab is visible, or when the signal ends the wait.
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
function visible(signal) {
  return new Promise((resolve) => {
    const check = () => {
      if (signal.aborted || document.visibilityState === "visible") {
        document.removeEventListener("visibilitychange", check);
        signal.removeEventListener("abort", check);
        resolve();
      }
    };
    document.addEventListener("visibilitychange", check);
    signal.addEventListener("abort", check);
    check();
  });
}

/**
 * A signal that ends a request when the tab is hidden.
 * @param {AbortSignal} signal
 */
function whenHidden(signal) {
  const controller = new AbortController();
  const check = () => {
    if (document.visibilityState !== "visible") {
      controller.abort();
    }
  };
  document.addEventListener("visibilitychange", check, { signal });
  return {
    signal: controller.signal,
    stop: () => document.removeEventListener("visibilitychange", check),
  };
}
