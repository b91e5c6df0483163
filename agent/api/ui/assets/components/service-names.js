/** Offers the names of services while one types. */

import { get } from "../lib/http.js";
import { h } from "../lib/render.js";

/** What the attribute `list` of an input refers to. */
export const SERVICE_NAMES = "service-names";

/** The services that the token sees. A page with such an input shows this once. */
export class ServiceNames {
  /** Described once, because there can be thousands. */
  list = datalist([]);

  /** @param {import("../lib/page.js").Context} context */
  constructor({ dc, signal, update }) {
    this.loaded = get("/v1/catalog/services", { query: { dc }, signal }).then(
      ({ data }) => {
        const names = Object.keys(data);
        this.list = datalist(names);
        update();
        return names;
      },
      // One can type a name without suggestions, too.
      () => [],
    );
  }

  view() {
    return this.list;
  }
}

/** @param {string[]} names */
function datalist(names) {
  const options = names.map((name) => h("option", { key: name, value: name }));
  return h("datalist", { id: SERVICE_NAMES, key: SERVICE_NAMES }, options);
}
