/** What an intention decides, as icon and word. */

import { health } from "../../components/parts.js";
import { plural } from "../../lib/format.js";
import { hasStraySpaces } from "../../lib/intentions.js";
import { h } from "../../lib/render.js";

/** Stands for the action of an intention with stray spaces. */
export const NO_EFFECT = [health("warning", "no effect"), " ", h("span", { class: "detail" }, "spaces around a name")];

/** @param {import("../../lib/intentions.js").Intention} intention */
export function decision(intention) {
  const { Action, Permissions = [] } = intention;
  if (hasStraySpaces(intention)) {
    return NO_EFFECT;
  }
  if (Action) {
    return health(Action === "allow" ? "passing" : "critical", Action);
  }
  return health("unknown", `by ${plural(Permissions.length, "permission")}`);
}
