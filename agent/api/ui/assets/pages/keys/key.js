/** One key: its value, who has locked it, and what others do to it while the page is open. */

import { history } from "../../components/history.js";
import { button, facts, failure, heading, notice } from "../../components/parts.js";
import { Question } from "../../components/question.js";
import { saveFile } from "../../lib/files.js";
import { path } from "../../lib/http.js";
import { exactly } from "../../lib/key-names.js";
import { Live } from "../../lib/live.js";
import { h } from "../../lib/render.js";
import { Draft, isSame } from "./draft.js";
import { editor } from "./editor.js";
import { Holder } from "./holder.js";
import { folderLink, folderOf, lastPart, trail } from "./names.js";
import { Saving } from "./saving.js";
import { decodeEntry, deleteKey, readKey, writeKey } from "./store.js";
import { outdated, theirs } from "./theirs.js";

/** @typedef {import("../../lib/page.js").Context} Context */
/** @typedef {import("./store.js").Entry} Entry */

/** How often saving is tried while nothing but the key's lock changes. */
const ATTEMPTS = 5;

/**
 * @param {Context} context
 * @param {string} key
 * @returns {import("../../lib/page.js").Page}
 */
export function key(context, key) {
  const { dc, signal, update } = context;
  const draft = new Draft(key);
  const saving = new Saving(update);
  const question = new Question(context);
  const fields = editor(draft, context);
  const holder = new Holder(context);
  const write = context.right("key", "write", key);
  const versions = history(context, question, "kv", key);
  let isComparing = false;

  /** @type {Live<Entry>} */
  const live = new Live(path`/v1/kv/${key}`, {
    signal,
    query: { dc, ...exactly(key) },
    decode: decodeEntry,
    changed: () => {
      if (!live.error || live.error.status === 404) {
        draft.follow(live.error ? undefined : live.data);
        isComparing &&= draft.isOutdated();
        holder.follow(draft.stored?.session);
      }
      update();
    },
  });

  /** @param {import("./draft.js").Content} content */
  const put = async (content) => {
    const isSaved = await store(context, key, draft, content);
    isComparing = draft.isOutdated();
    if (isSaved) {
      context.say(draft.unchecked ? "Saved. The syntax was not checked." : "Saved.");
    }
  };

  const save = () => saving.run(draft, put);

  /** @param {Entry | undefined} seen The version that the page showed at the click. */
  const replace = (seen) =>
    saving.run(draft, async (content) => {
      draft.replaceStored(seen);
      await put(content);
      if (draft.isOutdated()) {
        context.say("Not saved: someone else has changed this key again. Review the differences.", true);
      }
    });

  const discard = () => {
    draft.reset();
    isComparing = false;
    update();
    document.getElementById("value")?.focus();
  };

  const compare = () => {
    isComparing = !isComparing;
    update();
  };

  const buttons = () => [
    h("button", { type: "submit", class: "button main" }, "Save"),
    draft.isChanged() ? button("Discard changes", { onclick: discard }) : null,
  ];

  const form = () => {
    const isOutdated = draft.isOutdated();
    const { stored } = draft;
    return h(
      "form",
      {
        key: "form",
        onsubmit: (event) => {
          event.preventDefault();
          save();
        },
      },
      h(
        "div",
        { class: isOutdated && isComparing ? "beside" : "" },
        h("div", null, fields(!write.allowed)),
        isOutdated && isComparing ? theirs(draft) : null,
      ),
      saving.view(),
      isOutdated ? outdated(draft, { isComparing, compare, replace: () => replace(stored), discard }) : null,
      write.allowed && !isOutdated ? h("div", { class: "actions" }, buttons()) : null,
    );
  };

  const view = () => {
    const { error } = live;
    const isDenied = error?.status === 403 && !error.isUnknownToken;
    if (error && error.status !== 404 && (live.data === undefined || isDenied) && !draft.isChanged()) {
      return failure(error);
    }
    if (live.data === undefined && !error) {
      return h("p", { class: "loading", role: "status" }, "Loading…");
    }
    const { stored } = draft;
    if (!stored && !draft.isChanged()) {
      return notice(
        "info",
        "There is no key with this name. ",
        write.allowed
          ? h(
              "a",
              { href: `${folderLink(context, folderOf(key))}create?name=${encodeURIComponent(lastPart(key))}` },
              "Create it",
            )
          : null,
      );
    }
    // With keys, what appears and disappears above the form leaves the cursor in it.
    return [
      isDenied ? h("div", { key: "denied" }, failure(error)) : null,
      stored ? h("div", { key: "about" }, about(stored, holder)) : null,
      write.isKnown && !write.allowed
        ? h(
            "div",
            { key: "rights" },
            notice("info", "Read-only: your token lacks ", h("code", null, "key:write"), " for this key."),
          )
        : null,
      form(),
    ];
  };

  const actions = () => {
    const { stored } = draft;
    return stored
      ? [
          button("Download", { onclick: () => saveFile(lastPart(key), stored.value) }),
          write.allowed
            ? button("Delete", { kind: "danger", onclick: () => askToDelete(context, question, key, draft) })
            : null,
        ]
      : null;
  };

  return {
    title: () => key,
    isUnsaved: () => draft.isChanged(),
    view: () => [
      heading(lastPart(key), { above: trail(context, key), actions: actions() }),
      view(),
      versions(),
      question.view(),
    ],
  };
}

/**
 * What is known of a key besides its value.
 * @param {Entry} entry
 * @param {Holder} holder
 */
function about({ created, modified, session }, holder) {
  return facts([
    ["Locked by", session ? holder.view() : "no session"],
    ["Create index", created || undefined],
    ["Modify index", modified || undefined],
  ]);
}

/**
 * Writes a key unless somebody else has changed it.
 * @param {Context} context
 * @param {string} key
 * @param {Draft} draft
 * @param {import("./draft.js").Content} content
 * @returns {Promise<boolean>} False if somebody has, or if the draft was reset.
 */
async function store(context, key, draft, content) {
  const { signal } = draft.editing;
  for (let attempt = 0; attempt < ATTEMPTS; attempt += 1) {
    if (signal.aborted || draft.isOutdated()) {
      return false;
    }
    if (await writeKey(context, key, content, draft.base?.modified ?? 0)) {
      draft.saved(content);
      return true;
    }
    draft.follow(await readKey(context, key));
  }
  throw new Error("Not saved: the lock on this key keeps changing. Try again.");
}

/**
 * @param {Context} context
 * @param {Question} question
 * @param {string} key
 * @param {Draft} draft
 */
function askToDelete(context, question, key, draft) {
  const { stored } = draft;
  question.ask({
    title: "Delete this key?",
    action: "Delete key",
    text: () => [
      h("p", null, h("strong", null, key), " and its value will be deleted."),
      draft.stored?.session ? h("p", null, "A session holds a lock on it, so an application may be using it.") : null,
      draft.isChanged() ? h("p", null, "Your unsaved changes will be lost.") : null,
    ],
    run: async () => {
      const now = await readKey(context, key);
      if (now && !(isSame(now, stored) && (await deleteKey(context, key, now.modified)))) {
        throw new Error("Not deleted: someone else has changed this key. Close this dialog and review it.");
      }
      draft.reset();
      context.say(`Deleted ${key}.`);
      context.go(folderLink(context, folderOf(key)));
    },
  });
}
