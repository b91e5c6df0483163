/** Services and nodes by health, with links to the matching lists. */

import { health } from "../../components/parts.js";
import { number, UNKNOWN } from "../../lib/format.js";
import { h } from "../../lib/render.js";

/** @typedef {{Total: number, Passing: number, Warning: number, Critical: number}} Counts */
/** @typedef {{Services: Counts, Nodes: Counts, Stale: boolean, FilteredByACLs: boolean}} Catalog */

/**
 * What can be said of a catalog for which no problem is reported.
 * @param {Catalog | null} catalog
 */
export function catalogVerdict(catalog) {
  if (!catalog) {
    return "The health of services and nodes could not be read.";
  }
  return catalog.FilteredByACLs
    ? "No service or node that your token can see is critical."
    : "No service or node is critical.";
}

/**
 * @param {import("../../lib/page.js").Context} context
 * @param {Catalog | null} catalog
 */
export function catalogCards(context, catalog) {
  return /** @type {const} */ (["Services", "Nodes"]).map((title) => {
    const noun = title.toLowerCase();
    const permission = title === "Services" ? "service:read" : "node:read";
    return h(
      "section",
      { class: "tile" },
      h("h2", null, title, catalog?.Stale ? [" ", h("span", { class: "tag warning" }, "stale")] : null),
      catalog ? counts(context.link(noun), noun, catalog[title]) : h("p", { class: "total" }, UNKNOWN),
      catalog?.FilteredByACLs ? h("p", { class: "detail" }, "Only those with ", h("code", null, permission)) : null,
    );
  });
}

/**
 * @param {string} list The address of the list.
 * @param {string} noun
 * @param {Counts} counts
 */
function counts(list, noun, { Total, Passing, Warning, Critical }) {
  /** @type {(state: import("../../components/parts.js").Health, count: number, status?: string, label?: string) => import("../../lib/render.js").Children} */
  const link = (state, count, status = state, label = state) =>
    count > 0
      ? h(
          "a",
          { href: `${list}?status=${status}`, class: state },
          health(state, `${number(count)} ${label}`),
          h("span", { class: "spoken" }, ` ${noun}`),
        )
      : null;
  return [
    h(
      "p",
      { class: "total" },
      h("a", { href: list, "aria-label": `${number(Total)} ${noun} in total` }, number(Total)),
    ),
    h(
      "p",
      { class: "counts" },
      link("critical", Critical),
      link("warning", Warning),
      // The lists tell these two apart.
      link("passing", Passing, "passing,unknown", "passing or unchecked"),
    ),
  ];
}
