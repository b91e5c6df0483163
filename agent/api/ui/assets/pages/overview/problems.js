/** The problems of the cluster, each with the steps that repair it. */

import { command } from "../../components/copy.js";
import { notice } from "../../components/parts.js";
import { h } from "../../lib/render.js";

/**
 * @typedef {object} Problem
 * @property {string} Kind
 * @property {"critical" | "warning"} Severity
 * @property {string} What
 * @property {{Text: string, Command: string}[]} Steps
 * @property {string} [CausedBy] The kind of the problem that fully explains this one.
 */

/** The list that shows what a problem is about. @type {Record<string, string>} */
const LISTS = { "critical-services": "services", "critical-nodes": "nodes" };

/**
 * @param {import("../../lib/page.js").Context} context
 * @param {Problem[]} problems
 */
export function problemList(context, problems) {
  const causes = problems.filter((problem) => !problem.CausedBy);
  return causes.map(({ Kind, Severity, What, Steps }) => {
    if (Kind === "server-restarting") {
      return notice("info", h("strong", null, "Restarting. "), withCode(What));
    }
    const list = LISTS[Kind];
    const link = list ? [" ", h("a", { href: `${context.link(list)}?status=critical` }, `Show these ${list}`)] : null;
    return notice(
      Severity,
      h("p", { class: "what" }, h("strong", null, withCode(What)), link),
      h(
        "ol",
        { class: "steps" },
        Steps.map(({ Text, Command }) =>
          h("li", null, h("p", null, withCode(Text)), Command ? command(context, Command) : null),
        ),
      ),
    );
  });
}

/**
 * Shows what stands between backticks as code.
 * @param {string} text
 */
function withCode(text) {
  return text.split(/`([^`]+)`/).map((part, at) => (at % 2 === 1 ? h("code", null, part) : part));
}
