/** Creates a config entry: first one chooses its kind. */

import { Draft } from "../../components/draft.js";
import { editor } from "../../components/editor.js";
import { identifier } from "../../components/object-fields.js";
import { FieldError } from "../../components/object-form.js";
import { heading } from "../../components/parts.js";
import { SERVICE_NAMES, ServiceNames } from "../../components/service-names.js";
import { h } from "../../lib/render.js";
import { FORMS } from "./forms.js";
import { KINDS, nameOf, writableKinds } from "./kinds.js";
import { remedy, save } from "./requests.js";

/** @typedef {import("../../lib/page.js").Context} Context */
/** @typedef {import("./kinds.js").Entry} Entry */

/**
 * @param {Context} context The address has the kind, and may propose the name, as options.
 * @returns {import("../../lib/page.js").Page}
 */
export function newEntry(context) {
  const kind = context.option("kind");
  const known = KINDS.get(kind);
  const services = new ServiceNames(context);
  if (!known) {
    const writable = writableKinds(context, services.loaded);
    return {
      title: () => "New config entry",
      view: () => [heading("New config entry", { above: above(context) }), kinds(context, writable())],
    };
  }
  const draft = new Draft("entry", context.update, { asJson: !FORMS.get(kind) });
  const Name = known.only ?? context.option("name").trim();
  draft.follow(kind === "mesh" ? { Kind: kind, ...known.example } : { Kind: kind, Name, ...known.example });
  const name = identifier(
    "Name",
    "Name",
    known.right === "service" ? { hint: "The name of the service.", list: SERVICE_NAMES } : {},
  );
  const form = FORMS.get(kind);
  const create = () =>
    draft.save(async (object) => {
      const entry = /** @type {Entry} */ (object);
      if (!(await save(context, entry, 0))) {
        throw new FieldError("Name", `A ${entry.Kind} entry with this name already exists. Edit that entry instead.`);
      }
      context.say("Created the config entry.");
      context.go(context.link("config", entry.Kind, nameOf(entry)), true);
      return object;
    });
  return {
    title: () => `New ${kind}`,
    view: () => [
      heading(`New ${kind}`, { above: above(context) }),
      h("p", null, known.about),
      services.view(),
      editor(draft, {
        fields: form && [...(known.only ? [] : [name]), ...form],
        save: create,
        saveLabel: "Create config entry",
        hasJson: true,
        remedy: (message) => remedy(context, message),
      }),
    ],
  };
}

/** @param {Context} context */
function above(context) {
  return h("a", { href: context.link("config") }, "Config entries");
}

/**
 * @param {Context} context
 * @param {string[]} writable
 */
function kinds(context, writable) {
  return h(
    "ul",
    { class: "choices" },
    writable.map((kind) =>
      h(
        "li",
        { key: kind },
        h("a", { href: `${context.link("config", "create")}?kind=${kind}` }, kind),
        h("p", { class: "detail" }, KINDS.get(kind)?.about),
      ),
    ),
  );
}
