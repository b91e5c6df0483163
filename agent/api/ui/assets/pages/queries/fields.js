/** The form for a prepared query. */

import { choice, flag, identifier, lines, number, pairs, part, text } from "../../components/object-fields.js";
import { SERVICE_NAMES } from "../../components/service-names.js";

/** @typedef {import("../../components/object-form.js").FormField} FormField */

const TEMPLATE = choice(
  "Template.Type",
  "Match",
  [
    ["", "exact name"],
    ["name_prefix_match", "name prefix (template)"],
  ],
  { hint: `In a template, the fields below can contain \${name.full}, \${name.suffix} or \${match(1)}.` },
);

/** @type {FormField[]} */
const OF_TEMPLATES = [
  text("Template.Regexp", "Regular expression", { hint: `Its groups are \${match(1)} and so on.` }),
  flag("Template.RemoveEmptyTags", "Remove empty tags"),
];

/** @type {FormField[]} */
export const QUERY = [
  identifier("Name", "Name", { hint: "Clients look up the query by this name." }),
  TEMPLATE,
  (slot) => (slot.read("Template.Type") ? OF_TEMPLATES.map((field) => field(slot)) : null),
  part("Instances", [
    identifier("Service.Service", "Service", { list: SERVICE_NAMES }),
    identifier("Service.Near", "Near", {
      hint: "Sorts by round-trip time from this node, or from the queried agent with _agent. Leave empty for random order.",
    }),
    lines("Service.Tags", "Tags", { hint: "One per line. Prefix a tag with ! to exclude it." }),
    pairs("Service.ServiceMeta", "Service metadata"),
    pairs("Service.NodeMeta", "Node metadata"),
    flag("Service.OnlyPassing", "Only passing instances"),
    flag("Service.Connect", "Only instances in the service mesh"),
  ]),
  part("Failover", [
    lines("Service.Failover.Datacenters", "Datacenters", { hint: "In this order, one per line." }),
    number("Service.Failover.NearestN", "Nearest datacenters", {
      hint: "The number of nearest datacenters to try first.",
    }),
  ]),
  text("DNS.TTL", "DNS TTL", { hint: "Such as 10s. Defaults to the agent's setting." }),
  identifier("Session", "Session", { hint: "The query is deleted when this session is invalidated. Optional." }),
  identifier("Token", "Token", { hint: "The query runs with this token. Defaults to the token of the request." }),
];
