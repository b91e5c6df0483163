/** Shows, changes and deletes one intention. */

import { Draft, followed } from "../../components/draft.js";
import { editor } from "../../components/editor.js";
import { button, facts, heading, loaded, notice } from "../../components/parts.js";
import { Question } from "../../components/question.js";
import { managedBy } from "../../lib/external-source.js";
import { get } from "../../lib/http.js";
import { describePermission, hasStraySpaces, serviceName } from "../../lib/intentions.js";
import { h } from "../../lib/render.js";
import { decision } from "./decision.js";
import { RULE } from "./fields.js";
import { EXACT, editable, remedy, remove, save } from "./requests.js";

/** @typedef {import("../../lib/intentions.js").Intention} Intention */
/** @typedef {import("../../lib/page.js").Context} Context */

/**
 * @param {Context} context
 * @param {{source: string, destination: string}} services
 * @returns {import("../../lib/page.js").Page}
 */
export function oneIntention(context, services) {
  const { source, destination } = services;
  const title = `${serviceName(source)} → ${serviceName(destination)}`;
  const isMisspelled = hasStraySpaces({ SourceName: source, DestinationName: destination });
  const draft = new Draft("intention", context.update);
  const question = new Question(context);
  const mayWrite = context.right("intention", "write", destination);
  /** @type {import("../../lib/live.js").Live<Intention & Record<string, unknown>>} */
  const intention = followed(context, draft, EXACT, services, editable);

  const change = async () => {
    const isSaved = await draft.save(async (object) => {
      await save(context, /** @type {Intention} */ (object));
      return editable((await get(EXACT, { query: { dc: context.dc, ...services } })).data);
    });
    if (isSaved) {
      context.say("Saved the intention.");
    }
  };
  const askToDelete = () =>
    question.ask({
      title: "Delete this intention?",
      text: () =>
        h(
          "p",
          null,
          isMisspelled
            ? `This deletes ${title}. The intentions for the names without spaces stay as they are.`
            : `The next matching intention, or else the default policy, will then apply to ${title}.`,
        ),
      action: "Delete intention",
      run: async () => {
        await remove(context, { SourceName: source, DestinationName: destination });
        context.say(`Deleted the intention ${title}.`);
        context.go(context.link("intentions"), true);
      },
    });

  const view = (/** @type {Intention} */ data) => {
    const manager = managedBy(data.Meta);
    return [
      isMisspelled ? misspelled(context, data) : null,
      facts([
        ["Precedence", data.Precedence],
        ["Managed by", manager],
      ]),
      manager || isMisspelled || !mayWrite.allowed
        ? fixed(data, manager)
        : editor(draft, {
            fields: RULE,
            save: change,
            saveLabel: "Save",
            remedy: (message) => remedy(context, message),
          }),
    ];
  };
  return {
    title: () => title,
    view: () => {
      const isShown = draft.form && intention.data;
      const mayDelete = isShown && mayWrite.allowed && !managedBy(intention.data?.Meta);
      return [
        heading(title, {
          above: h("a", { href: context.link("intentions") }, "Intentions"),
          actions: mayDelete ? button("Delete", { kind: "danger", onclick: askToDelete }) : null,
        }),
        isShown && intention.data ? view(intention.data) : loaded(intention, view, "There is no such intention."),
        question.view(),
      ];
    },
  };
}

/**
 * Explains an intention with stray spaces.
 * @param {Context} context
 * @param {Intention} intention
 */
function misspelled(context, { SourceName, DestinationName, Action }) {
  const options = { source: SourceName.trim(), destination: DestinationName.trim(), action: Action ?? "" };
  const meant = `${serviceName(options.source)} → ${serviceName(options.destination)}`;
  const href = `${context.link("intentions", "create")}?${new URLSearchParams(options)}`;
  return notice(
    "warning",
    `This intention does not ${Action ?? "apply to"} ${meant}, because a name has spaces around it. `,
    h("a", { href }, "Create it without the spaces"),
    ", and delete this one.",
  );
}

/**
 * An intention that cannot be changed here.
 * @param {Intention} intention
 * @param {string} manager
 */
function fixed(intention, manager) {
  const { Permissions = [], Description } = intention;
  return [
    manager
      ? notice("info", `${manager} manages this intention. Edit it there: changes made here would be overwritten.`)
      : null,
    facts([
      ["Action", decision(intention)],
      ["Description", Description],
    ]),
    Permissions.length > 0
      ? h(
          "ol",
          { "aria-label": "Permissions" },
          Permissions.map((permission, at) => h("li", { key: at }, describePermission(permission))),
        )
      : null,
  ];
}
