/** Shows, changes, deletes and runs a prepared query. */

import { Draft, followed } from "../../components/draft.js";
import { editor } from "../../components/editor.js";
import { button, heading, loaded } from "../../components/parts.js";
import { Question } from "../../components/question.js";
import { ServiceNames } from "../../components/service-names.js";
import { get, path, request } from "../../lib/http.js";
import { showJson } from "../../lib/json.js";
import { h } from "../../lib/render.js";
import { QUERY } from "./fields.js";
import { editable, isTemplate, titleOf } from "./query.js";
import { QueryRun } from "./run.js";

/** @typedef {import("./query.js").Query} Query */

/**
 * @param {import("../../lib/page.js").Context} context
 * @param {string} id
 * @returns {import("../../lib/page.js").Page}
 */
export function oneQuery(context, id) {
  const url = path`/v1/query/${id}`;
  const query = { dc: context.dc };
  const draft = new Draft("query", context.update);
  const question = new Question(context);
  const services = new ServiceNames(context);
  const run = new QueryRun(context);
  /** Undefined until the query's name is known. @type {{allowed: boolean} | undefined} */
  let mayWrite;
  /** @type {import("../../lib/live.js").Live<[Query]>} */
  const queries = followed(context, draft, url, {}, ([found]) => {
    // Whoever knows the id of a query without a name may change it.
    const isRuled = found.Name !== "" || isTemplate(found);
    mayWrite ??= isRuled ? context.right("query", "write", found.Name) : { allowed: true };
    return editable(found);
  });

  const change = async () => {
    const isSaved = await draft.save(async (body) => {
      await request("PUT", url, { query, body });
      return editable((await get(url, { query })).data[0]);
    });
    if (isSaved) {
      context.say("Saved the query.");
    }
  };
  const askToDelete = (/** @type {string} */ title) =>
    question.ask({
      title: "Delete this query?",
      text: () => h("p", null, `Lookups that use ${title} will fail, unless a template matches their name.`),
      action: "Delete query",
      run: async () => {
        await request("DELETE", url, { query });
        context.say(`Deleted the query ${title}.`);
        context.go(context.link("queries"), true);
      },
    });

  const view = (/** @type {[Query]} */ [found]) => [
    mayWrite?.allowed
      ? editor(draft, { fields: QUERY, save: change, saveLabel: "Save" })
      : h("pre", { tabindex: "0" }, showJson(editable(found))),
    run.view(found),
  ];
  const title = () => (queries.data ? titleOf(queries.data[0]) : id);
  return {
    title,
    view: () => {
      const data = draft.form ? queries.data : undefined;
      return [
        heading(title(), {
          above: h("a", { href: context.link("queries") }, "Prepared queries"),
          actions:
            data && mayWrite?.allowed
              ? button("Delete", { kind: "danger", onclick: () => askToDelete(title()) })
              : null,
        }),
        services.view(),
        data ? view(data) : loaded(queries, view, "There is no such query."),
        question.view(),
      ];
    },
  };
}
