/** The keys and folders in a folder. */

import { isPartial } from "../../components/hidden.js";
import { deletedKeys } from "../../components/history.js";
import { icon } from "../../components/icons.js";
import { button, failure, field, heading, notice } from "../../components/parts.js";
import { Question } from "../../components/question.js";
import { finds, parseWords, searchField } from "../../components/search.js";
import { TableState, table } from "../../components/table.js";
import { number, plural } from "../../lib/format.js";
import { memo } from "../../lib/memo.js";
import { h } from "../../lib/render.js";
import { may } from "../../lib/rights.js";
import { liveNames } from "./live-names.js";
import { folderLink, folderOf, keyLink, lastPart, trail } from "./names.js";
import { deleteFolder, keysBelow } from "./store.js";
import { exportFolder, importFolder } from "./transfer.js";

/** For how many keys the rights are asked for before a folder is deleted: that takes eight requests. */
const CHECKED_MAX = 512;

/**
 * @param {import("../../lib/page.js").Context} context
 * @param {string} folder Empty, or with a slash at its end.
 * @returns {import("../../lib/page.js").Page}
 */
export function folder(context, folder) {
  const live = liveNames(context, folder, "/");
  const askBelow = () => liveNames(context, folder, undefined);
  /** The keys in all folders below, from when somebody searches them. */
  let below = context.option("below") === "" ? undefined : askBelow();
  const read = context.right("key", "read", folder);
  const write = context.right("key", "write", folder);
  const state = new TableState(context.update);
  const question = new Question(context);
  const deleted = deletedKeys(context, question, folder);
  const sorted = memo(foldersFirst);
  const found = memo(search);
  const title = folder === "" ? "Key/Value" : lastPart(folder);

  const view = () => {
    if (live.error && (live.data === undefined || (live.error.status === 403 && !live.error.isUnknownToken))) {
      return failure(live.error);
    }
    if (live.data === undefined) {
      return h("p", { class: "loading", role: "status" }, "Loading…");
    }
    const isDeep = context.option("below") !== "";
    const hasFolders = live.data?.some((name) => name.endsWith("/") && name !== folder);
    const names = sorted((isDeep && below?.data) || live.data, folder);
    const text = context.option("search");
    const mayHideKeys = isPartial(live) || (read.isKnown && !read.allowed);
    const none = mayHideKeys ? "No keys are visible to you." : "There are no keys here.";
    const rows = found(names, folder, text);
    return [
      mayHideKeys
        ? h(
            "div",
            { key: "rights" },
            notice("info", "Only keys for which your token has ", h("code", null, "key:read"), " are shown."),
          )
        : null,
      names.length === 0 && text === ""
        ? null
        : h(
            "div",
            { class: "toolbar", key: "search" },
            searchField({
              label: "Search in this folder",
              hint: "Part of a name",
              value: text,
              search: (value) => context.setOption("search", value),
            }),
            isDeep || hasFolders
              ? h(
                  "label",
                  { class: "option", key: "below" },
                  h("input", {
                    type: "checkbox",
                    checked: isDeep,
                    onchange: ({ currentTarget }) => {
                      below ??= askBelow();
                      context.setOption("below", currentTarget.checked ? "1" : "");
                    },
                  }),
                  "Include subfolders",
                )
              : null,
            h("p", { class: "amount", role: "status" }, count(rows.length, names.length)),
          ),
      table({
        label: "Keys and folders",
        rows,
        key: (name) => name,
        empty: names.length === 0 ? none : "No name matches.",
        state,
        columns: [{ label: "Name", cell: (name) => entry(context, folder, name) }],
      }),
    ];
  };

  const actions = () => {
    const hasKeys = live.data !== undefined && !live.error && (live.data.length > 0 || folder === "");
    return [
      write.allowed
        ? [
            h("a", { class: "button main", href: `${folderLink(context, folder)}create` }, icon("add"), "Create"),
            button("Import", { onclick: () => importFolder(context, question, folder) }),
          ]
        : null,
      hasKeys ? button("Export", { onclick: () => exportFolder(context, folder) }) : null,
      write.allowed && hasKeys && folder !== "" && !live.isFiltered
        ? button("Delete folder", { kind: "danger", onclick: () => askToDelete(context, question, folder) })
        : null,
    ];
  };

  return {
    title: () => title,
    view: () => [
      heading(title, {
        above: folder === "" ? undefined : trail(context, folder),
        actions: actions(),
      }),
      view(),
      deleted(),
      question.view(),
    ],
  };
}

/**
 * @param {import("../../lib/page.js").Context} context
 * @param {string} folder The one that is open.
 * @param {string} name
 */
function entry(context, folder, name) {
  const isFolder = name.endsWith("/");
  return h(
    "a",
    { class: "entry", href: isFolder ? folderLink(context, name) : keyLink(context, name) },
    icon(isFolder ? "folder" : "key"),
    name.slice(folder.length),
  );
}

/**
 * @param {readonly string[] | undefined} names
 * @param {string} folder A key of this name marks the folder, and is not in it.
 */
function foldersFirst(names = [], folder) {
  const others = names.filter((name) => name !== folder);
  return [...others.filter((name) => name.endsWith("/")), ...others.filter((name) => !name.endsWith("/"))];
}

/**
 * The names that contain each of some words.
 * @param {readonly string[]} names
 * @param {string} folder
 * @param {string} text
 */
function search(names, folder, text) {
  const words = parseWords(text);
  return words.length === 0 ? names : names.filter((name) => finds({ words }, [name.slice(folder.length)]));
}

/**
 * @param {number} found
 * @param {number} all
 */
function count(found, all) {
  return found === all ? plural(all, "name") : `${plural(found, "name")} of ${number(all)}`;
}

/**
 * @param {import("../../lib/page.js").Context} context
 * @param {Question} question
 * @param {string} folder
 */
function askToDelete(context, question, folder) {
  /** @type {string[] | undefined} */
  let keys;
  /** @type {string | undefined} */
  let forbidden;
  let typed = "";
  const names = [folder, lastPart(folder)];
  const isConfirmed = () => typed !== "" && (names.includes(typed) || names.includes(`${typed}/`));
  question.ask({
    title: "Delete this folder?",
    action: "Delete folder",
    prepare: async () => {
      keys = await keysBelow(context, folder);
      forbidden = await findForbidden(context.dc, keys);
    },
    isReady: () => keys !== undefined && !forbidden && isConfirmed(),
    text: () => [
      h(
        "p",
        null,
        h("strong", null, folder),
        " and everything in it will be deleted: ",
        keys ? `${plural(keys.length, "key")}.` : "counting the keys…",
      ),
      forbidden
        ? notice("warning", `Your token lacks key:write for ${forbidden}, so it cannot delete the folder.`)
        : null,
      field(`To confirm, type the name of the folder: ${lastPart(folder)}`, {
        input: {
          id: "confirm",
          autofocus: true,
          autocomplete: "off",
          spellcheck: "false",
          value: typed,
          oninput: (event) => {
            typed = event.currentTarget.value;
            context.update();
          },
        },
      }),
    ],
    run: async () => {
      keys = await keysBelow(context, folder);
      await deleteFolder(context, folder);
      context.say(`Deleted ${folder} with ${plural(keys.length, "key")}.`);
      context.go(folderLink(context, folderOf(folder)));
    },
  });
}

/**
 * The first key that the token may not delete. Of many keys only some are looked at: the agent refuses the rest.
 * @param {string} dc
 * @param {string[]} keys
 */
async function findForbidden(dc, keys) {
  const some = keys.slice(0, CHECKED_MAX);
  const allowed = await Promise.all(some.map((key) => may(dc, "key", "write", key)));
  return some.find((_, at) => !allowed[at]);
}
