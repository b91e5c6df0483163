/** Changes what a token or a role has. It is a part of a form, which sends the result. */

import { grantsOf, holderOf, splitNames } from "../lib/acls.js";
import { grantNames, templates } from "../lib/grant-names.js";
import { h } from "../lib/render.js";
import { FieldError } from "./form.js";
import { grantKey, grantName, KINDS } from "./grants.js";
import { icon } from "./icons.js";
import { button, field } from "./parts.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("../lib/acls.js").Grant} Grant */
/** @typedef {import("../lib/acls.js").GrantKind} GrantKind */
/** @typedef {import("../lib/acls.js").Holder} Holder */

/** The field that errors are shown at. */
export const NAME_ID = "grant-name";

/** How the API refuses one of them. */
const REFUSAL = /^No such ACL|identity|templated policy/i;

/** @type {Record<GrantKind, string>} */
const HINTS = {
  policy: "Grants the permissions in its rules.",
  role: "Grants the permissions of the role, including later changes.",
  service: "Lets a service and its sidecar proxy register and discover other services.",
  node: "Lets an agent register its node and discover services.",
  template: "Grants a predefined set of permissions for a common use case.",
};

export class GrantsEditor {
  /** @type {Holder | undefined} */
  base;
  /** @type {Grant[]} */
  grants = [];

  // What is entered and not added yet.
  /** @type {GrantKind} */
  kind = "policy";
  name = "";
  template = "";
  datacenters = "";
  /** @type {string | undefined} */
  error;

  /** @type {string[]} */
  names = [];
  /** Whether each templated policy takes a name. @type {Map<string, boolean>} */
  templates = new Map();

  /**
   * @param {Context} context
   * @param {GrantKind[]} kinds What the holder can have.
   * @param {() => void} touch Called when the user changes something.
   */
  constructor(context, kinds, touch) {
    this.context = context;
    this.kinds = kinds;
    this.touch = touch;
    this.choose("policy");
  }

  /**
   * @param {Holder} base What the holder has, until the user changes it.
   * @param {string} [refusal] Why the API refused it.
   */
  view(base, refusal) {
    if (this.base !== base) {
      this.base = base;
      this.grants = grantsOf(base);
    }
    return h(
      "fieldset",
      { class: "grants", key: "grants" },
      h("legend", null, "Grants"),
      this.grants.length === 0 ? h("p", { class: "empty" }, "None.") : null,
      h(
        "ul",
        null,
        this.grants.map((grant) => this.row(grant)),
      ),
      this.entry(refusal ?? this.error),
    );
  }

  /**
   * What the user wants the holder to have.
   * @returns {Holder}
   */
  result() {
    if (this.name.trim() !== "") {
      // Somebody who typed a name wants it, even if the button was not pressed.
      this.add();
    }
    if (this.error) {
      throw new FieldError(NAME_ID, this.error);
    }
    return holderOf(this.grants);
  }

  /**
   * Finds the field that an error of the API is about.
   * @param {string} message
   */
  static place(message) {
    return REFUSAL.test(message) ? NAME_ID : undefined;
  }

  /**
   * @private
   * @param {Grant} grant
   */
  row(grant) {
    const { context } = this;
    const remove = () => {
      this.grants = this.grants.filter((one) => one !== grant);
      this.changed();
      // The button that was pressed goes away.
      document.getElementById("grant-kind")?.focus();
    };
    const label = ["Remove", KINDS[grant.kind].toLowerCase(), grant.template, grant.name].filter(Boolean).join(" ");
    return h(
      "li",
      { key: grantKey(grant) },
      h("span", { class: "detail" }, KINDS[grant.kind]),
      h("span", null, grantName(context, grant), where(grant)),
      button([icon("remove")], { "aria-label": label, title: "Remove", onclick: remove }),
    );
  }

  /**
   * The fields that add one.
   * @private
   * @param {string | undefined} error
   */
  entry(error) {
    const { kind, template } = this;
    const add = (/** @type {Event} */ event) => {
      event.preventDefault();
      this.add();
      this.changed();
    };
    const isEnter = (/** @type {KeyboardEvent} */ event) =>
      event.key === "Enter" && event.target instanceof HTMLInputElement;
    return h(
      "div",
      { class: "adding", onkeydown: (event) => (isEnter(event) ? add(event) : undefined) },
      field("Kind", {
        tag: "select",
        choices: this.kinds.map((one) => h("option", { key: one, value: one }, KINDS[one])),
        hint: HINTS[kind],
        input: {
          id: "grant-kind",
          value: kind,
          oninput: unnoticed,
          onchange: (event) => this.choose(kindOf(event.currentTarget.value)),
        },
      }),
      kind === "template"
        ? field("Template", {
            tag: "select",
            choices: [...this.templates.keys()].map((one) => h("option", { key: one, value: one }, one)),
            input: {
              id: "grant-template",
              value: template,
              oninput: unnoticed,
              onchange: (event) => this.take("template", event),
            },
          })
        : null,
      this.hasName ? this.nameField(error) : null,
      kind === "service" || kind === "template"
        ? this.datacenterField("Valid datacenters", "Comma-separated. Leave empty for all.")
        : null,
      kind === "node" ? this.datacenterField("In datacenter") : null,
      button([icon("add"), "Add"], { onclick: add }),
    );
  }

  /**
   * @private
   * @param {string | undefined} error
   */
  nameField(error) {
    return [
      field("Name", {
        error,
        input: {
          id: NAME_ID,
          value: this.name,
          list: "grant-names",
          autocomplete: "off",
          spellcheck: "false",
          oninput: (event) => this.take("name", event),
        },
      }),
      h(
        "datalist",
        { id: "grant-names", key: "names" },
        this.names.map((name) => h("option", { key: name, value: name })),
      ),
    ];
  }

  /**
   * @private
   * @param {string} label
   * @param {string} [hint]
   */
  datacenterField(label, hint) {
    return field(label, {
      hint,
      input: { id: "grant-datacenters", value: this.datacenters, oninput: (event) => this.take("datacenters", event) },
    });
  }

  /**
   * Whether what is chosen needs a name: some templates do not.
   * @private
   */
  get hasName() {
    return this.kind !== "template" || this.templates.get(this.template) !== false;
  }

  /**
   * @private
   * @param {"name" | "template" | "datacenters"} part
   * @param {import("../lib/render.js").FieldEvent} event
   */
  take(part, event) {
    this[part] = event.currentTarget.value;
    this.error = undefined;
    this.context.update();
  }

  /**
   * @private
   * @param {GrantKind} kind
   */
  async choose(kind) {
    const { context } = this;
    this.kind = kind;
    this.names = [];
    this.error = undefined;
    this.datacenters = kind === "node" ? context.dc : "";
    context.update();
    if (kind === "template" && this.templates.size === 0) {
      this.templates = await templates(context);
      this.template = [...this.templates.keys()][0] ?? "";
    }
    const names = await grantNames(context, kind);
    if (kind === this.kind) {
      this.names = names;
    }
    context.update();
  }

  /** @private */
  add() {
    const { kind } = this;
    const name = this.hasName ? this.name.trim() : "";
    if (this.hasName && name === "") {
      this.error = "Enter a name.";
      return;
    }
    const template = kind === "template" ? this.template : undefined;
    /** @type {Grant} */
    const grant = { kind, name, template, datacenters: splitNames(this.datacenters) };
    this.grants = [...this.grants.filter((one) => grantKey(one) !== grantKey(grant)), grant];
    this.name = "";
    this.error = undefined;
  }

  /** @private */
  changed() {
    this.touch();
    this.context.update();
  }
}

/** @param {Grant} grant */
function where({ kind, datacenters }) {
  return datacenters.length === 0 || kind === "policy" || kind === "role" ? null : ` in ${datacenters.join(", ")}`;
}

/** @param {string} value */
function kindOf(value) {
  return /** @type {GrantKind} */ (value);
}

/**
 * Choosing what to add changes nothing yet.
 * @param {Event} event
 */
function unnoticed(event) {
  event.stopPropagation();
}
