/** One policy: its rules, and who uses it. */

import { AclObjects } from "../components/acl-objects.js";
import { AclUsage } from "../components/acl-usage.js";
import { DraftForm } from "../components/draft-form.js";
import { button, facts, field } from "../components/parts.js";
import { Question } from "../components/question.js";
import { isBuiltIn, splitNames } from "../lib/acls.js";
import { path } from "../lib/http.js";
import { h } from "../lib/render.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("../lib/acls.js").Policy & {Rules: string}} Policy */

const EXAMPLE = `key_prefix "web/" {
  policy = "write"
}
service_prefix "" {
  policy = "read"
}`;

/** @type {Policy} */
const NEW = { ID: "", Name: "", Description: "", Rules: "", ModifyIndex: 0 };

/**
 * @param {Context} context
 * @returns {import("../lib/page.js").Page}
 */
export default function policy(context) {
  const { id = "" } = context.params;
  const policies = new AclObjects(context, "policy");
  if (id === "create") {
    const form = policyForm(context, "Create policy", (body) => policies.create(body));
    return {
      isUnsaved: () => form.isUnsaved,
      title: () => "Create a policy",
      view: () => [policies.heading("Create a policy"), form.view(NEW)],
    };
  }
  const write = context.right("acl", "write");
  /** @type {import("../lib/live.js").Live<Policy>} */
  const live = context.live(path`/v1/acl/policy/${id}`);
  const form = policyForm(context, "Save", (body) => policies.save(id, body));
  const usage = new AclUsage(context, "policy", id);
  const question = new Question(context);
  const remove = (/** @type {string} */ name) =>
    policies.remove(question, { id, name, text: () => usage.warning(name), isReady: () => usage.isKnown });
  const view = (/** @type {Policy} */ data) => {
    const canWrite = write.allowed && !isBuiltIn(data);
    return [
      policies.heading(
        data.Name,
        canWrite ? button("Delete", { kind: "danger", onclick: () => remove(data.Name) }) : null,
      ),
      canWrite ? form.view(data) : show(data),
      usage.view(data.Name),
      question.view(),
    ];
  };
  return {
    isUnsaved: () => form.isUnsaved,
    title: () => live.data?.Name ?? "Policy",
    view: () => policies.page(live, view),
  };
}

/**
 * @param {Context} context
 * @param {string} label Of the button.
 * @param {(body: object) => Promise<Policy>} save
 */
function policyForm(context, label, save) {
  /** @type {DraftForm<Policy>} */
  const form = new DraftForm(context.update, {
    label,
    fields,
    place: (message) =>
      /^Invalid Policy: (no|invalid|A Policy with) Name/.test(message) ? "policy-name" : "policy-rules",
    save: (data) =>
      save({
        Name: data.get("name"),
        Description: data.get("description"),
        Rules: data.get("rules"),
        Datacenters: splitNames(data.get("datacenters")),
      }),
  });
  return form;
}

/**
 * @param {Policy} base
 * @param {import("../components/form.js").FormState} state
 */
function fields(base, state) {
  return [
    field("Name", {
      hint: "Letters, digits, dashes, underscores and slashes.",
      error: state.errorAt("policy-name"),
      input: {
        id: "policy-name",
        name: "name",
        value: base.Name,
        required: true,
        autocomplete: "off",
        spellcheck: "false",
      },
    }),
    field("Description", { input: { id: "policy-description", name: "description", value: base.Description } }),
    field("Rules", {
      tag: "textarea",
      hint: "HCL or JSON. The default policy applies where no rule matches.",
      error: state.errorAt("policy-rules"),
      input: {
        id: "policy-rules",
        name: "rules",
        value: base.Rules,
        placeholder: EXAMPLE,
        spellcheck: "false",
        rows: 14,
      },
    }),
    field("Valid datacenters", {
      hint: "Comma-separated. Leave empty for all.",
      input: { id: "policy-datacenters", name: "datacenters", value: base.Datacenters?.join(", ") ?? "" },
    }),
  ];
}

/** @param {Policy} policy */
function show(policy) {
  return [
    isBuiltIn(policy) ? h("p", { class: "detail" }, "This policy is built in and cannot be changed.") : null,
    facts([
      ["Description", policy.Description],
      ["Datacenters", policy.Datacenters?.join(", ") ?? "all"],
    ]),
    h("pre", null, h("code", null, policy.Rules || "No rules.")),
  ];
}
