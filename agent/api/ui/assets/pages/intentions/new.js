/** Creates an intention. */

import { Draft } from "../../components/draft.js";
import { editor } from "../../components/editor.js";
import { heading } from "../../components/parts.js";
import { ServiceNames } from "../../components/service-names.js";
import { intentionId } from "../../lib/intentions.js";
import { h } from "../../lib/render.js";
import { RULE, SERVICES } from "./fields.js";
import { checkNew, remedy, save } from "./requests.js";

/** @typedef {import("../../lib/intentions.js").Intention} Intention */

/**
 * @param {import("../../lib/page.js").Context} context The address may propose `source`, `destination` and `action`, as options.
 * @returns {import("../../lib/page.js").Page}
 */
export function newIntention(context) {
  const services = new ServiceNames(context);
  const draft = new Draft("intention", context.update);
  draft.follow({
    SourceName: context.option("source").trim(),
    DestinationName: context.option("destination").trim(),
    Action: context.option("action") === "deny" ? "deny" : "allow",
  });
  const create = () =>
    draft.save(async (object) => {
      const intention = /** @type {Intention} */ (object);
      await checkNew(context, intention);
      await save(context, intention);
      context.say("Created the intention.");
      context.go(context.link("intentions", intentionId(intention)), true);
      return object;
    });
  return {
    title: () => "New intention",
    view: () => [
      heading("New intention", { above: h("a", { href: context.link("intentions") }, "Intentions") }),
      services.view(),
      editor(draft, {
        fields: [...SERVICES, ...RULE],
        save: create,
        saveLabel: "Create intention",
        remedy: (message) => remedy(context, message),
      }),
    ],
  };
}
