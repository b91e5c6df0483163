/** Whether the agent responds, and whether the open datacenter has a leader. Without one, reads become stale reads. */

import { config } from "./config.js";
import { allowStale } from "./http.js";
import { Live } from "./live.js";

const POLL_MS = 3_000;
const PEERS_POLL_MS = 60_000;

export class Leader {
  /** @private */
  dc = config.LocalDatacenter;
  /** Ends the query for another datacenter. @private */
  leaving = new AbortController();

  /** @param {() => void} update */
  constructor(update) {
    this.update = update;
    /** @private */
    this.local = this.ask(new AbortController().signal);
    /** @private */
    this.current = this.local;
    const { signal } = new AbortController();
    /** Read in advance, for the time when the agent is down. @private @type {Live<string[]>} */
    this.peers = new Live("/v1/status/peers", { signal, changed: update, every: PEERS_POLL_MS });
  }

  /** @param {string} dc The datacenter of the open page. */
  follow(dc) {
    if (dc !== this.dc) {
      this.dc = dc;
      this.leaving.abort();
      this.leaving = new AbortController();
      this.current = dc === config.LocalDatacenter ? this.local : this.ask(this.leaving.signal, dc);
      allowStale(this.isMissing);
    }
  }

  get isAgentDown() {
    return this.local.error?.status === 0;
  }

  /** The IP addresses of the servers in the agent's datacenter, as last known. */
  get serverHosts() {
    return [...new Set((this.peers.data ?? []).map((address) => address.replace(/:\d+$/, "")))].sort();
  }

  get isMissing() {
    return this.current.data === "";
  }

  /** Why the agent cannot ask a server; empty if it can. */
  get serverError() {
    const { error } = this.current;
    return error && error.status >= 500 ? error.message : "";
  }

  /**
   * @private
   * @param {AbortSignal} signal
   * @param {string} [dc]
   * @returns {Live<string>}
   */
  ask(signal, dc) {
    const changed = () => {
      allowStale(this.isMissing);
      this.update();
    };
    return new Live("/v1/status/leader", { signal, changed, query: { dc }, every: POLL_MS });
  }
}
