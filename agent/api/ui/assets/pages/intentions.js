/** Which service may connect to which: the list of intentions, a new one, or one that exists. */

import { heading, notice } from "../components/parts.js";
import { parseIntentionId } from "../lib/intentions.js";
import { intentionList } from "./intentions/list.js";
import { newIntention } from "./intentions/new.js";
import { oneIntention } from "./intentions/one.js";

/** @type {import("../lib/page.js").PageModule["default"]} */
export default function intentions(context) {
  const { rest = "" } = context.params;
  if (rest === "") {
    return intentionList(context);
  }
  if (rest === "create") {
    return newIntention(context);
  }
  const services = parseIntentionId(rest);
  return services
    ? oneIntention(context, services)
    : {
        title: () => "Not found",
        view: () => [heading("Not found"), notice("info", "There is no intention at this address.")],
      };
}
