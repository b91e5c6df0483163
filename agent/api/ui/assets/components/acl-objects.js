/** What the pages about one token, policy, role or auth method have in common. */

import { path, request } from "../lib/http.js";
import { h } from "../lib/render.js";
import { heading, loaded, notice } from "./parts.js";

/** @typedef {import("../lib/render.js").Children} Children */

/** How the API and the addresses call each kind, and its field that identifies one. */
const KINDS = {
  token: { list: "tokens", title: "Tokens", id: "AccessorID" },
  policy: { list: "policies", title: "Policies", id: "ID" },
  role: { list: "roles", title: "Roles", id: "ID" },
  "auth-method": { list: "auth-methods", title: "Auth methods", id: "Name" },
};

/** All objects of one kind. */
export class AclObjects {
  /**
   * @param {import("../lib/page.js").Context} context
   * @param {keyof typeof KINDS} kind
   */
  constructor(context, kind) {
    this.context = context;
    this.kind = kind;
    this.noun = kind.replace("-", " ");
  }

  /**
   * The title of a page about one of them.
   * @param {string} title
   * @param {Children} [actions]
   */
  heading(title, actions) {
    const { list, title: all } = KINDS[this.kind];
    return heading(title, { above: h("a", { href: this.context.link("acls", list) }, all), actions });
  }

  /**
   * What there is to see about one of them; its title stands there even if it cannot be shown.
   * @template T
   * @param {import("../lib/live.js").Live<T>} live
   * @param {(data: T) => Children} view With the title.
   */
  page(live, view) {
    const title = this.heading(this.noun.replace(/^./, (first) => first.toUpperCase()));
    // With status 404, but 403 for tokens, as if the token of the page were wrong.
    if (live.error?.message.endsWith("does not exist: ACL not found")) {
      return [title, notice("info", `This ${this.noun} does not exist. It may have been deleted.`)];
    }
    let isShown = false;
    const content = loaded(live, (data) => {
      isShown = true;
      return view(data);
    });
    return isShown ? content : [title, content];
  }

  /**
   * Creates one, and opens its page.
   * @param {object} body
   */
  async create(body) {
    const { context, kind, noun } = this;
    const { list, id } = KINDS[kind];
    const { data } = await request("PUT", path`/v1/acl/${kind}`, { query: { dc: context.dc }, body });
    context.say(`Created the ${noun}.`);
    context.go(context.link("acls", list, data[id]), true);
    return data;
  }

  /**
   * @param {string} id
   * @param {object} body
   */
  async save(id, body) {
    const { context, kind, noun } = this;
    const { data } = await request("PUT", path`/v1/acl/${kind}/${id}`, { query: { dc: context.dc }, body });
    context.say(`Saved the ${noun}.`);
    return data;
  }

  /**
   * Asks, deletes one, and opens the list of the others.
   * @param {import("./question.js").Question} question
   * @param {object} object
   * @param {string} object.id
   * @param {string} object.name
   * @param {() => string} object.text What follows from it.
   * @param {() => boolean} [object.isReady] Whether the text is complete.
   */
  remove(question, { id, name, text, isReady }) {
    const { context, kind, noun } = this;
    question.ask({
      title: `Delete ${noun} ${name}?`,
      text: () => h("p", null, text()),
      isReady,
      action: `Delete ${noun}`,
      run: async () => {
        await request("DELETE", path`/v1/acl/${kind}/${id}`, { query: { dc: context.dc } });
        context.say(`Deleted the ${noun} ${name}.`);
        context.go(context.link("acls", KINDS[kind].list), true);
      },
    });
  }
}
