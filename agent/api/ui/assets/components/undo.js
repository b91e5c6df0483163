/** The dialogs that undo a change, and that restore deleted keys. */

import { number, plural } from "../lib/format.js";
import { get, path, request } from "../lib/http.js";
import { showJson } from "../lib/json.js";
import { exactly } from "../lib/key-names.js";
import { h } from "../lib/render.js";
import { changes } from "./diff.js";
import { notice } from "./parts.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("./question.js").Question} Question */
/** @typedef {Record<string, unknown> | null} Version */
/** @typedef {{Name: string, Before: Version, After: Version}} Difference */
/** @typedef {{Index: number, ReadAt: number, CompleteSince: number, Count: number, Differences: Difference[], Unknown: string[], Locked: string[]}} Plan */
/** @typedef {{store: "kv" | "config", name: string, recurse?: boolean}} Scope `name` is the key, the folder, or `KIND/NAME`. */

const NAMED_MAX = 20;

/**
 * Undoes a change of a key or a config entry, and all later ones.
 * @param {Context} context
 * @param {Question} question
 * @param {Scope} scope
 * @param {object} change
 * @param {number} change.index
 * @param {boolean} change.isCreation
 * @param {number} change.later The number of later changes.
 */
export function askToUndo({ dc, say }, question, scope, { index, isCreation, later }) {
  const { store, name } = scope;
  const noun = store === "kv" ? "key" : "config entry";
  const effect = isCreation
    ? `This undoes the creation of the ${noun}, and so deletes it.`
    : `This restores the ${noun} as it was before the change at index ${index}.`;
  /** @type {Plan | undefined} */
  let plan;
  question.ask({
    title: `${isCreation ? "Delete" : "Restore"} ${name}?`,
    prepare: async () => {
      plan = await readPlan(dc, scope, index - 1);
    },
    text: () =>
      plan
        ? preview([plan], later > 0 ? `${effect} It also undoes ${plural(later, "later change")}.` : effect)
        : h("p", null, "Loading…"),
    isReady: () => (plan?.Count ?? 0) > 0,
    action: isCreation ? `Delete ${noun}` : "Restore",
    kind: isCreation ? "danger" : "main",
    run: async () => {
      if (plan && !(await carryOut(dc, scope, plan))) {
        const elsewhere = store === "config" ? ", or this is not the primary datacenter" : "";
        throw new Error(`Not undone: someone else has changed it${elsewhere}. Close this dialog and review it.`);
      }
      say(`${isCreation ? "Deleted" : "Restored"} ${name}.`);
    },
  });
}

/**
 * Brings back deleted keys and folders. It changes no key that exists.
 * @param {Context} context
 * @param {Question} question
 * @param {string} title
 * @param {Scope[]} scopes
 */
export function askToRestore({ dc, say, signal, update }, question, title, scopes) {
  /** @type {{scope: Scope, plan: Plan}[] | undefined} */
  let steps;
  /** The steps that this dialog has carried out, so that another attempt goes on after them. @type {Set<Plan>} */
  const done = new Set();
  const plans = () => (steps ?? []).map(({ plan }) => plan);
  question.ask({
    title,
    prepare: async () => {
      const read = async (/** @type {Scope} */ scope) => ({ scope, plan: await readPlan(dc, scope) });
      const found = await Promise.all(scopes.map(read));
      // If a name is in use again, its last change is that write, and the plan would revert it.
      const used = found.find(({ plan }) => plan.Differences.some(({ Before }) => Before));
      if (used) {
        throw new Error(`${used.scope.name} has been written since it was deleted. Open it to restore from there.`);
      }
      steps = found;
    },
    text: () =>
      steps
        ? [
            preview(plans(), `This restores ${keyCount(plans())}. Existing keys stay as they are.`),
            done.size > 0 ? h("p", { role: "status" }, `Restored ${keyCount([...done])} so far.`) : null,
          ]
        : h("p", null, "Loading…"),
    isReady: () => plans().some(({ Count }) => Count > 0),
    action: "Restore",
    kind: "main",
    run: async (closed) => {
      for (const { scope, plan } of (steps ?? []).filter(({ plan }) => plan.Count > 0 && !done.has(plan))) {
        if (closed.aborted || signal.aborted) {
          say(`Stopped after restoring ${keyCount([...done])}.`, true);
          return;
        }
        if (!(await carryOut(dc, scope, plan))) {
          throw new Error(`Not restored: someone else has written ${scope.name}. Close this dialog and review it.`);
        }
        done.add(plan);
        update();
      }
      const isPartial = omissions(plans()).length > 0;
      say(`Restored ${keyCount(plans())}${isPartial ? ", which may not be all" : ""}.`, isPartial);
    },
  });
}

/**
 * A version of a key or a config entry, for a diff.
 * @param {Version} version
 */
export function versionText(version) {
  if (!version) {
    return "";
  }
  if (!("Key" in version)) {
    const { CreateIndex: _created, ModifyIndex: _modified, ...fields } = version;
    return showJson(fields);
  }
  const bytes = Uint8Array.from(atob(String(version.Value ?? "")), (letter) => letter.charCodeAt(0));
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes);
  } catch {
    return `(binary value of ${plural(bytes.length, "byte")})`;
  }
}

/**
 * @param {string} dc
 * @param {Scope} scope
 * @param {number} [to] Without it, the state before the last change.
 * @returns {Promise<Plan>}
 */
async function readPlan(dc, { store, name, recurse }, to) {
  const query = { dc, to, recurse, ...(store === "kv" ? exactly(name) : {}) };
  return (await get(path`/v1/undo/${store}/${name}`, { query })).data;
}

/**
 * @param {string} dc
 * @param {Scope} scope
 * @param {Plan} plan
 * @returns {Promise<boolean>} False if the plan is outdated.
 */
async function carryOut(dc, { store, name, recurse }, { Index, ReadAt, Count, Differences: [first] }) {
  if (store === "kv") {
    const query = { dc, recurse, to: Index, "read-at": ReadAt, count: Count, ...exactly(name) };
    return (await request("PUT", path`/v1/undo/kv/${name}`, { query })).data;
  }
  const query = { dc, cas: Number(first?.Before?.ModifyIndex ?? 0) };
  const written = first?.After
    ? request("PUT", "/v1/config", { query, body: first.After })
    : request("DELETE", path`/v1/config/${name}`, { query });
  return (await written).data;
}

/** @param {Plan[]} plans */
function total(plans) {
  return plans.reduce((sum, { Count }) => sum + Count, 0);
}

/** @param {Plan[]} plans */
function keyCount(plans) {
  return plural(total(plans), "key");
}

/** @param {Plan[]} plans */
function omissions(plans) {
  const leftOut = (/** @type {"Unknown" | "Locked"} */ list, /** @type {string} */ why) => {
    const names = plans.flatMap((plan) => plan[list]);
    const rest = names.length > NAMED_MAX ? " and more" : "";
    return names.length > 0 ? [`Left out, because ${why}: ${names.slice(0, NAMED_MAX).join(", ")}${rest}`] : [];
  };
  const gap = plans.find(({ Index, CompleteSince }) => Index < CompleteSince);
  return [
    ...leftOut("Unknown", "the history lacks their earlier value"),
    ...leftOut("Locked", "a session held or holds them"),
    ...(gap ? [`The history lacks changes up to index ${gap.CompleteSince}, so more may have been deleted.`] : []),
  ];
}

/**
 * @param {Plan[]} plans
 * @param {string} effect
 */
function preview(plans, effect) {
  const count = total(plans);
  const named = plans.flatMap((plan) => plan.Differences).slice(0, NAMED_MAX);
  const [before, after] = [versionText(named[0]?.Before ?? null), versionText(named[0]?.After ?? null)];
  return [
    h("p", null, count > 0 ? effect : "There is nothing to undo."),
    count === 1 && before !== after
      ? changes(before, after)
      : h(
          "ul",
          { class: "preview" },
          named.map(({ Name }) => h("li", null, h("code", null, Name))),
          count > named.length ? h("li", null, `and ${number(count - named.length)} more`) : null,
        ),
    omissions(plans).map((sentence) => notice("warning", sentence)),
  ];
}
