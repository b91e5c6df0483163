/** The form for an intention. */

import { identifier, json, radios, text } from "../../components/object-fields.js";
import { list } from "../../components/object-lists.js";
import { requestFields } from "../../components/request-fields.js";
import { SERVICE_NAMES } from "../../components/service-names.js";

/** @typedef {import("../../components/object-form.js").FormField} FormField */

/** Whom a new intention is about. @type {FormField[]} */
export const SERVICES = [
  identifier("SourceName", "Source", {
    hint: "The service that connects. * stands for all services.",
    list: SERVICE_NAMES,
  }),
  identifier("DestinationName", "Destination", {
    hint: "The service that it connects to. * stands for all services.",
    list: SERVICE_NAMES,
  }),
];

/** @type {[string, string][]} */
const ACTIONS = [
  ["allow", "Allow"],
  ["deny", "Deny"],
];

const PERMISSIONS = list("Permissions", "Permissions", {
  one: "permission",
  isOrdered: true,
  hint: "The first matching permission applies. Without a match, the default policy applies.",
  fresh: { Action: "allow" },
  fields: [
    radios("Action", "Action", ACTIONS),
    ...requestFields("HTTP"),
    json("JWT", "JWT requirements", { hint: 'For example {"Providers": [{"Name": "okta"}]}. Optional.' }),
  ],
});

/** What an intention decides. @type {FormField[]} */
export const RULE = [
  radios("Action", "Action", [...ACTIONS, ["", "Application aware (L7 permissions)"]]),
  (slot) => (slot.read("Action") ? null : PERMISSIONS(slot)),
  text("Description", "Description"),
];
