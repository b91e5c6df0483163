/** Buttons that narrow a list to one state, with the number of entries that are in it. */

import { number } from "../lib/format.js";
import { STATES } from "../lib/health.js";
import { h } from "../lib/render.js";
import { icon } from "./icons.js";

/** @typedef {import("./parts.js").Health} Health */

/** The name in the address is that of Consul's interface. */
const OPTION = "status";

/**
 * The states that are chosen in the address, separated by commas; undefined for all.
 * @param {import("../lib/page.js").Context} context
 */
export function chosenStates(context) {
  const chosen = STATES.filter((state) => context.option(OPTION).split(",").includes(state));
  return chosen.length > 0 ? chosen : undefined;
}

/**
 * @param {import("../lib/page.js").Context} context
 * @param {readonly Health[]} states Those of all entries.
 * @param {string} [unknown] The label of that state.
 */
export function stateFilter(context, states, unknown = "no checks") {
  const chosen = chosenStates(context);
  const present = STATES.filter((state) => chosen?.includes(state) || states.includes(state));
  return h(
    "div",
    { class: "states", role: "group", "aria-label": "Status" },
    choice(context, "", !chosen, "all", states.length),
    present.map((state) =>
      choice(
        context,
        state,
        chosen?.includes(state) ?? false,
        state === "unknown" ? unknown : state,
        states.filter((one) => one === state).length,
      ),
    ),
  );
}

/**
 * @param {import("../lib/page.js").Context} context
 * @param {Health | ""} state
 * @param {boolean} isChosen
 * @param {string} label
 * @param {number} count
 */
function choice(context, state, isChosen, label, count) {
  return h(
    "button",
    {
      key: label,
      type: "button",
      class: state,
      "aria-pressed": String(isChosen),
      onclick: () => context.setOption(OPTION, isChosen ? "" : state),
    },
    state ? icon(state) : null,
    `${label} ${number(count)}`,
  );
}
