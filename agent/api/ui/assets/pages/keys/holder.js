/** The session that holds the lock of a key. */

import { get, path } from "../../lib/http.js";
import { h } from "../../lib/render.js";

/** @typedef {{ID: string, Name?: string, Node?: string}} Session */

export class Holder {
  /** Only its ID at first. @private @type {Session | undefined} */
  session;

  /** @param {import("../../lib/page.js").Context} context */
  constructor(context) {
    this.context = context;
  }

  /** @param {string | undefined} id */
  async follow(id) {
    if (id === this.session?.ID) {
      return;
    }
    this.session = id === undefined ? undefined : { ID: id };
    if (id !== undefined) {
      const { dc, signal, update } = this.context;
      // Without an answer, the ID alone is shown.
      const answer = await get(path`/v1/session/info/${id}`, { query: { dc }, signal }).catch(() => undefined);
      if (answer?.data[0]?.ID === this.session?.ID) {
        this.session = answer?.data[0];
        update();
      }
    }
  }

  view() {
    const { ID = "", Name, Node } = this.session ?? {};
    const target = `${this.context.link("sessions")}?search=${encodeURIComponent(ID)}`;
    return [h("a", { href: target }, Name || ID), Node ? ` on ${Node}` : null];
  }
}
