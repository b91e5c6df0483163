/** Creates a prepared query. */

import { Draft } from "../../components/draft.js";
import { editor } from "../../components/editor.js";
import { heading } from "../../components/parts.js";
import { ServiceNames } from "../../components/service-names.js";
import { request } from "../../lib/http.js";
import { h } from "../../lib/render.js";
import { QUERY } from "./fields.js";

/**
 * @param {import("../../lib/page.js").Context} context The address may propose the service, as an option.
 * @returns {import("../../lib/page.js").Page}
 */
export function newQuery(context) {
  const services = new ServiceNames(context);
  const draft = new Draft("query", context.update);
  draft.follow({ Name: context.option("service"), Service: { Service: context.option("service") } });
  const create = () =>
    draft.save(async (query) => {
      const { data } = await request("POST", "/v1/query", { query: { dc: context.dc }, body: query });
      context.say("Created the query.");
      context.go(context.link("queries", data.ID), true);
      return query;
    });
  return {
    title: () => "New query",
    view: () => [
      heading("New query", { above: h("a", { href: context.link("queries") }, "Prepared queries") }),
      services.view(),
      editor(draft, { fields: QUERY, save: create, saveLabel: "Create query" }),
    ],
  };
}
