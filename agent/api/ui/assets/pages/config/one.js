/** Shows, changes and deletes a config entry. */

import { Draft, followed, GONE } from "../../components/draft.js";
import { editor } from "../../components/editor.js";
import { history } from "../../components/history.js";
import { button, heading, loaded, notice } from "../../components/parts.js";
import { Question } from "../../components/question.js";
import { ServiceNames } from "../../components/service-names.js";
import { config } from "../../lib/config.js";
import { managedBy } from "../../lib/external-source.js";
import { plural } from "../../lib/format.js";
import { get, path } from "../../lib/http.js";
import { showJson } from "../../lib/json.js";
import { h } from "../../lib/render.js";
import { address } from "../../lib/routes.js";
import { FORMS } from "./forms.js";
import { KINDS, nameOf } from "./kinds.js";
import { editable, remedy, remove, save } from "./requests.js";

/** @typedef {import("../../lib/page.js").Context} Context */
/** @typedef {import("./kinds.js").Entry} Entry */

/**
 * @param {Context} context
 * @param {string} kind
 * @param {string} name
 * @returns {import("../../lib/page.js").Page}
 */
export function oneEntry(context, kind, name) {
  const known = KINDS.get(kind);
  const url = path`/v1/config/${kind}/${name}`;
  const draft = new Draft("entry", context.update, { asJson: !FORMS.get(kind) });
  const question = new Question(context);
  const versions = history(context, question, "config", `${kind}/${name}`, () => !managedBy(entry.data?.Meta));
  const services = new ServiceNames(context);
  const mayWrite = context.right(known?.right ?? "operator", "write", name);
  // Writes go to the primary datacenter, whose check-and-set knows nothing of a replica's indexes.
  const isReplica = context.dc !== config.PrimaryDatacenter;
  /** @type {import("../../lib/live.js").Live<Entry>} */
  const entry = followed(context, draft, url, {}, editable);

  const change = async () => {
    const isSaved = await draft.save(async (object) => {
      if (object.Kind !== kind || nameOf(/** @type {Entry} */ (object)) !== name) {
        throw new Error("Kind and Name cannot be changed. Create another entry, and delete this one.");
      }
      const index = draft.current === GONE ? 0 : (entry.data?.ModifyIndex ?? 0);
      if (!(await save(context, object, index))) {
        throw new Error("Not saved: someone else has changed this entry.");
      }
      entry.data = /** @type {Entry} */ ((await get(url, { query: { dc: context.dc } })).data);
      return editable(entry.data);
    });
    if (isSaved) {
      context.say("Saved the config entry.");
    }
  };
  const askToDelete = (/** @type {Entry} */ seen) =>
    question.ask({
      title: "Delete this config entry?",
      text: () => h("p", null, `This deletes ${kind} ${name}. ${consequence(seen)}`),
      action: "Delete config entry",
      run: async () => {
        await remove(context, url, seen.ModifyIndex ?? 0);
        context.say(`Deleted ${kind} ${name}.`);
        context.go(context.link("config"), true);
      },
    });

  const view = (/** @type {Entry} */ data) => {
    const manager = managedBy(data.Meta);
    if (manager || isReplica || !mayWrite.allowed) {
      return [
        manager
          ? notice("info", `${manager} manages this entry. Edit it there: changes made here would be overwritten.`)
          : null,
        isReplica && !manager ? inPrimary(kind, name) : null,
        h("pre", { tabindex: "0" }, showJson(editable(data))),
      ];
    }
    return editor(draft, {
      fields: FORMS.get(kind),
      save: change,
      saveLabel: "Save",
      hasJson: true,
      remedy: (message) => remedy(context, message),
    });
  };
  return {
    title: () => `${kind} ${name}`,
    view: () => {
      const data = draft.form ? entry.data : undefined;
      const mayDelete = data && !isReplica && mayWrite.allowed && !managedBy(data.Meta);
      return [
        heading(name, {
          above: [h("a", { href: context.link("config") }, "Config entries"), ` / ${kind}`],
          actions: mayDelete ? button("Delete", { kind: "danger", onclick: () => askToDelete(data) }) : null,
        }),
        known ? h("p", null, known.about) : null,
        services.view(),
        data
          ? view(data)
          : entry.error?.status === 404
            ? missing(context, kind, name, mayWrite.allowed)
            : loaded(entry, view),
        versions(),
        question.view(),
      ];
    },
  };
}

/**
 * What follows from deleting an entry.
 * @param {Entry} entry
 */
function consequence({ Kind, Sources }) {
  if (Kind === "service-intentions") {
    const intentions = plural(Sources?.length ?? 0, "intention");
    return `It holds ${intentions}. Connections that it denies may then be allowed, and the reverse.`;
  }
  return Kind === "rate-limit"
    ? "The limits of all tokens and addresses end with it."
    : "The agent refuses that if other entries depend on it.";
}

/**
 * @param {string} kind
 * @param {string} name
 */
function inPrimary(kind, name) {
  const link = h("a", { href: address(config.PrimaryDatacenter, "config", kind, name) }, config.PrimaryDatacenter);
  return notice("info", "Config entries are changed in the primary datacenter, ", link, ".");
}

/**
 * @param {Context} context
 * @param {string} kind
 * @param {string} name
 * @param {boolean} mayCreate
 */
function missing(context, kind, name, mayCreate) {
  const href = `${context.link("config", "create")}?${new URLSearchParams({ kind, name })}`;
  return notice("info", `There is no ${kind} entry with this name. `, mayCreate ? h("a", { href }, "Create it") : null);
}
