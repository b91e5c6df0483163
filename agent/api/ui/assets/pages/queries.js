/** Prepared queries: the list, a new one, or one that exists. */

import { queryList } from "./queries/list.js";
import { newQuery } from "./queries/new.js";
import { oneQuery } from "./queries/one.js";

/** @type {import("../lib/page.js").PageModule["default"]} */
export default function queries(context) {
  const { id = "" } = context.params;
  if (id === "") {
    return queryList(context);
  }
  return id === "create" ? newQuery(context) : oneQuery(context, id);
}
