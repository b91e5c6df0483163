/** The list of intentions, and the question which of them decides for two services. */

import { hidden, nothing } from "../../components/hidden.js";
import { heading, loaded } from "../../components/parts.js";
import { SearchedList } from "../../components/searched-list.js";
import { ServiceNames } from "../../components/service-names.js";
import { TableState, table } from "../../components/table.js";
import { managedBy } from "../../lib/external-source.js";
import { describePermission, intentionId, serviceName } from "../../lib/intentions.js";
import { h } from "../../lib/render.js";
import { IntentionCheck } from "./check.js";
import { decision } from "./decision.js";

/** @typedef {import("../../lib/intentions.js").Intention} Intention */
/** @typedef {import("../../lib/page.js").Context} Context */

/**
 * @param {Context} context
 * @returns {import("../../lib/page.js").Page}
 */
export function intentionList(context) {
  /** @type {SearchedList<Intention>} */
  const list = new SearchedList(context, "/v1/connect/intentions");
  const state = new TableState(context.update);
  const check = new IntentionCheck(context);
  const services = new ServiceNames(context);
  const mayCreate = context.rightToAny("intention", "write", services.loaded);
  return {
    title: () => "Intentions",
    view: () => [
      heading("Intentions", {
        actions: mayCreate.allowed
          ? h("a", { class: "button main", href: context.link("intentions", "create") }, "Create intention")
          : null,
      }),
      check.view(),
      services.view(),
      list.field("Search intentions", 'Text, or a filter such as Action == "deny"'),
      list.refusal ? null : loaded(list.live, (all) => show(context, list, all, state)),
    ],
  };
}

/**
 * @param {Context} context
 * @param {SearchedList<Intention>} list
 * @param {Intention[]} all
 * @param {TableState} state
 */
function show(context, list, all, state) {
  return [
    hidden(list.live, "intentions", "intention:read"),
    table({
      label: "Intentions",
      rows: list.found(all, texts),
      key: (one) => `${one.SourcePeer ?? ""}/${intentionId(one)}`,
      empty:
        list.text === ""
          ? nothing(list.live, "intentions", "There are no intentions. The default policy applies to all services.")
          : "No intention matches the search.",
      state,
      columns: [
        { label: "Source", sort: (one) => one.SourceName, cell: (one) => source(context, one) },
        { label: "Destination", sort: (one) => one.DestinationName, cell: (one) => serviceName(one.DestinationName) },
        { label: "Action", sort: (one) => one.Action ?? "", cell: decision },
        { label: "Precedence", kind: "number", sort: (one) => one.Precedence, cell: (one) => one.Precedence },
        { label: "Managed by", sort: (one) => managedBy(one.Meta), cell: (one) => managedBy(one.Meta) },
        { label: "Description", cell: (one) => one.Description },
      ],
    }),
  ];
}

/** @param {Intention} intention What a search looks at. */
function texts({ SourceName, SourcePeer, DestinationName, Action, Permissions, Description, Meta }) {
  const names = [SourceName, DestinationName, serviceName(SourceName), serviceName(DestinationName), SourcePeer];
  return [...names, Action, Description, managedBy(Meta), ...(Permissions ?? []).map(describePermission)];
}

/**
 * @param {Context} context
 * @param {Intention} intention
 */
function source(context, intention) {
  const { SourceName, SourcePeer, DestinationName } = intention;
  const name = serviceName(SourceName);
  if (SourcePeer) {
    return `${name} of peer ${SourcePeer}`;
  }
  const label = `${name} to ${serviceName(DestinationName)}`;
  return h("a", { href: context.link("intentions", intentionId(intention)), "aria-label": label }, name);
}
