/** Runs a prepared query, and shows what it finds. */

import { facts, failure, field, health, section } from "../../components/parts.js";
import { TableState, table } from "../../components/table.js";
import { plural } from "../../lib/format.js";
import { get, path } from "../../lib/http.js";
import { showJson } from "../../lib/json.js";
import { h } from "../../lib/render.js";
import { isTemplate } from "./query.js";

/** @typedef {import("./query.js").Query} Query */

/**
 * @typedef {object} Instance
 * @property {{Node: string, Address: string}} Node
 * @property {{ID: string, Address: string, Port: number, Tags: string[] | null}} Service
 * @property {{Status: "passing" | "warning" | "critical"}[]} Checks
 */

/**
 * @typedef {object} Result
 * @property {string} Service
 * @property {Instance[]} Nodes
 * @property {string} Datacenter
 * @property {number} Failovers
 * @property {{TTL: string}} DNS
 */

/** The last run of a query. */
export class QueryRun {
  /** The name that a template is asked for. */
  name = "";
  /** @type {Result | undefined} */
  result;
  /** What a template becomes for the name. @type {Query | undefined} */
  explained;
  /** @type {unknown} */
  error;

  /** @param {import("../../lib/page.js").Context} context */
  constructor(context) {
    this.context = context;
    this.state = new TableState(context.update);
  }

  /**
   * @private
   * @param {Query} query
   */
  async run(query) {
    const { dc, signal, update } = this.context;
    const options = { query: { dc }, signal };
    const name = isTemplate(query) ? this.name || query.Name : query.ID;
    this.error = undefined;
    this.explained = undefined;
    try {
      if (isTemplate(query)) {
        this.explained = (await get(path`/v1/query/${name}/explain`, options)).data.Query;
      }
      this.result = (await get(path`/v1/query/${name}/execute`, options)).data;
    } catch (error) {
      this.result = undefined;
      this.error = error;
    }
    update();
  }

  /** @param {Query} query As it is saved. */
  view(query) {
    return section(
      "Run the saved query",
      h(
        "form",
        {
          class: "question",
          "aria-label": "Run",
          onsubmit: (event) => {
            event.preventDefault();
            this.run(query);
          },
        },
        isTemplate(query) ? this.nameField(query) : null,
        h("button", { type: "submit", class: "button" }, "Run"),
      ),
      h("div", { role: "status" }, this.error ? failure(this.error, "No query matches this name.") : null),
      this.result ? this.found(this.result) : null,
      this.explained
        ? h(
            "details",
            { key: "explained" },
            h("summary", null, "Rendered template"),
            h("pre", null, showJson(this.explained)),
          )
        : null,
    );
  }

  /**
   * @private
   * @param {Query} query
   */
  nameField({ Name }) {
    return field("Name", {
      input: {
        id: "run-name",
        value: this.name,
        placeholder: `${Name}…`,
        autocomplete: "off",
        spellcheck: "false",
        oninput: (event) => {
          this.name = event.currentTarget.value.trim();
        },
      },
    });
  }

  /**
   * @private
   * @param {Result} result
   */
  found({ Service, Nodes, Datacenter, Failovers, DNS }) {
    return [
      facts([
        ["Found", plural(Nodes.length, "instance")],
        ["Service", Service],
        ["Datacenter", Datacenter],
        ["Failovers", Failovers > 0 ? Failovers : undefined],
        ["TTL", DNS.TTL],
      ]),
      table({
        label: "Instances",
        rows: Nodes,
        key: ({ Node, Service }) => `${Node.Node}/${Service.ID}`,
        empty: "No instance matches. Check the health of the service, and the tags and metadata of the query.",
        state: this.state,
        columns: [
          { label: "Node", cell: ({ Node }) => h("a", { href: this.context.link("nodes", Node.Node) }, Node.Node) },
          { label: "Health", cell: ({ Checks }) => health(worst(Checks)) },
          { label: "Address", cell: address },
          {
            label: "Tags",
            cell: ({ Service: { Tags } }) => (Tags ?? []).map((tag) => h("span", { class: "tag" }, tag)),
          },
        ],
      }),
    ];
  }
}

/** @param {Instance["Checks"]} checks */
function worst(checks) {
  const states = new Set(checks.map(({ Status }) => Status));
  return states.has("critical") ? "critical" : states.has("warning") ? "warning" : "passing";
}

/** @param {Instance} instance */
function address({ Node, Service }) {
  const host = Service.Address || Node.Address;
  return h("span", { class: "code" }, `${host.includes(":") ? `[${host}]` : host}:${Service.Port}`);
}
