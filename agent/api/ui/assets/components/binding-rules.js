/** The binding rules of an auth method: what the tokens get that it creates. */

import { path, request } from "../lib/http.js";
import { h } from "../lib/render.js";
import { FormState } from "./form.js";
import { button, dialog, field, loaded, section } from "./parts.js";
import { Question } from "./question.js";
import { TableState, table } from "./table.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("../lib/acls.js").BindingRule} BindingRule */

/** @type {Record<BindingRule["BindType"], string>} */
const TYPES = {
  policy: "Policy",
  role: "Role",
  service: "Service identity",
  node: "Node identity",
  "templated-policy": "Templated policy",
};

export class BindingRules {
  /** The rule that is edited; an empty one if it is new. @type {Partial<BindingRule> | undefined} */
  edited;

  /**
   * @param {Context} context
   * @param {string} method
   */
  constructor(context, method) {
    this.context = context;
    this.method = method;
    /** @type {import("../lib/live.js").Live<BindingRule[]>} */
    this.all = context.live("/v1/acl/binding-rules", { authmethod: method });
    this.state = new TableState(context.update);
    this.form = new FormState(context.update, place);
    this.question = new Question(context);
  }

  /** @param {boolean} canWrite */
  view(canWrite) {
    return section(
      "Binding rules",
      h(
        "p",
        { class: "detail" },
        "Each matching rule adds permissions to the token. A login that matches no rule is denied.",
      ),
      loaded(this.all, (rules) => this.list(rules, canWrite)),
      canWrite ? button("Add a binding rule", { onclick: () => this.edit({}) }) : null,
      this.edited ? this.dialog(this.edited) : null,
      this.question.view(),
    );
  }

  /**
   * @private
   * @param {BindingRule[]} rules
   * @param {boolean} canWrite
   */
  list(rules, canWrite) {
    const text = (/** @type {BindingRule} */ rule) =>
      `${TYPES[rule.BindType]} ${rule.BindName} ${rule.BindVars?.name ?? ""}`;
    return table({
      label: "Binding rules",
      rows: rules,
      key: (rule) => rule.ID,
      empty: "There are no rules.",
      state: this.state,
      columns: [
        {
          label: "Binds to",
          sort: text,
          cell: (rule) =>
            canWrite ? button(text(rule), { class: "as-link", onclick: () => this.edit(rule) }) : text(rule),
        },
        {
          label: "Selector",
          cell: (rule) => (rule.Selector ? h("code", null, rule.Selector) : "all identities"),
        },
        { label: "Description", cell: (rule) => rule.Description },
      ],
    });
  }

  /**
   * @private
   * @param {Partial<BindingRule> | undefined} rule
   */
  edit(rule) {
    this.edited = rule;
    this.form.error = undefined;
    this.context.update();
  }

  /**
   * @private
   * @param {Partial<BindingRule>} rule
   */
  dialog(rule) {
    const { form } = this;
    const title = rule.ID ? "Edit binding rule" : "Add a binding rule";
    const submit = form.submit(async (data, element) => {
      await this.save(rule, data);
      closeDialog(element);
    });
    return dialog(
      title,
      { close: () => this.edit(undefined) },
      h(
        "form",
        { onsubmit: submit },
        this.fields(rule),
        form.failure(),
        h(
          "div",
          { class: "actions" },
          button("Save", { type: "submit", kind: "main", "aria-disabled": String(form.isSending) }),
          button("Cancel", { onclick: ({ currentTarget }) => closeDialog(currentTarget) }),
          rule.ID ? button("Delete", { kind: "danger", onclick: () => this.remove(rule) }) : null,
        ),
      ),
    );
  }

  /**
   * @private
   * @param {Partial<BindingRule>} rule
   */
  remove({ ID = "", BindType = "policy", BindName }) {
    this.edited = undefined;
    this.question.ask({
      title: "Delete this binding rule?",
      text: () =>
        h(
          "p",
          null,
          `New logins will no longer get the ${TYPES[BindType].toLowerCase()} ${BindName} from this rule. Existing tokens keep it.`,
        ),
      action: "Delete binding rule",
      run: async () => {
        await request("DELETE", path`/v1/acl/binding-rule/${ID}`, { query: { dc: this.context.dc } });
        this.context.say("Deleted the binding rule.");
      },
    });
  }

  /**
   * @private
   * @param {Partial<BindingRule>} rule
   */
  fields(rule) {
    const { form } = this;
    return [
      field("Binds to", {
        tag: "select",
        choices: Object.entries(TYPES).map(([type, label]) => h("option", { key: type, value: type }, label)),
        input: {
          id: "rule-type",
          name: "type",
          value: rule.BindType ?? "policy",
          onchange: (event) => this.edit({ ...rule, BindType: typeOf(event.currentTarget.value) }),
        },
      }),
      field("Name", {
        hint: `Can contain identity attributes, such as \${serviceaccount.name} or \${value.name}.`,
        error: form.errorAt("rule-name"),
        input: { id: "rule-name", name: "name", value: rule.BindName ?? "", required: true, spellcheck: "false" },
      }),
      rule.BindType === "templated-policy"
        ? field("Template variable", {
            hint: "The name that the template applies to, if it takes one.",
            error: form.errorAt("rule-vars"),
            input: { id: "rule-vars", name: "vars", value: rule.BindVars?.name ?? "", spellcheck: "false" },
          })
        : null,
      field("Selector", {
        hint: 'A filter, such as serviceaccount.namespace == "default". Leave empty to match all identities.',
        error: form.errorAt("rule-selector"),
        input: { id: "rule-selector", name: "selector", value: rule.Selector ?? "", spellcheck: "false" },
      }),
      field("Description", {
        input: { id: "rule-description", name: "description", value: rule.Description ?? "" },
      }),
    ];
  }

  /**
   * @private
   * @param {Partial<BindingRule>} rule
   * @param {FormData} data
   */
  async save({ ID }, data) {
    const name = String(data.get("vars") ?? "").trim();
    const body = {
      AuthMethod: this.method,
      BindType: data.get("type"),
      BindName: String(data.get("name")).trim(),
      BindVars: name === "" ? undefined : { Name: name },
      Selector: data.get("selector"),
      Description: data.get("description"),
    };
    const target = ID ? path`/v1/acl/binding-rule/${ID}` : "/v1/acl/binding-rule";
    await request("PUT", target, { query: { dc: this.context.dc }, body });
    this.context.say("Saved the binding rule. It applies to new logins.");
  }
}

/**
 * Finds the field that an error of the API is about.
 * @param {string} message
 */
function place(message) {
  if (message.includes("Selector")) {
    return "rule-selector";
  }
  return message.includes("BindVars") ? "rule-vars" : "rule-name";
}

/** @param {string} value */
function typeOf(value) {
  return /** @type {BindingRule["BindType"]} */ (value);
}

/** @param {unknown} inside An element of the dialog. */
function closeDialog(inside) {
  if (inside instanceof Element) {
    // Closing, unlike removing, gives the focus back.
    inside.closest("dialog")?.close();
  }
}
