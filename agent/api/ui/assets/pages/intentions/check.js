/** Answers whether one service may talk to another, and which intention decides that. */

import { failure, field, health } from "../../components/parts.js";
import { SERVICE_NAMES } from "../../components/service-names.js";
import { get } from "../../lib/http.js";
import { deciding, intentionId, serviceName } from "../../lib/intentions.js";
import { Live } from "../../lib/live.js";
import { h } from "../../lib/render.js";
import { may } from "../../lib/rights.js";

/** @typedef {import("../../lib/intentions.js").Intention} Intention */
/** @typedef {import("../../lib/page.js").Context} Context */

/**
 * @typedef {object} Answer
 * @property {string} source
 * @property {string} destination
 * @property {boolean} allowed
 * @property {Intention} [intention] The one that decides, if there is one and the token sees it.
 * @property {boolean} isComplete Whether the token sees all intentions that could decide.
 */

/** A question in the address, and its answer, which follows the intentions. */
export class IntentionCheck {
  /** @type {Answer | undefined} */
  answer;
  /** @type {unknown} */
  error;
  ending = new AbortController();

  /** @param {Context} context */
  constructor(context) {
    this.context = context;
    this.source = context.option("source");
    this.destination = context.option("destination");
    this.ask();
  }

  /** Answers the question for the services that are typed in. */
  ask() {
    const { context, source, destination } = this;
    context.setOption("source", source);
    context.setOption("destination", destination);
    this.ending.abort();
    this.ending = new AbortController();
    this.answer = undefined;
    this.error = undefined;
    if (source && destination) {
      const signal = AbortSignal.any([context.signal, this.ending.signal]);
      const query = { dc: context.dc, by: "destination", name: destination };
      /** @type {Live<Record<string, Intention[]>>} */
      const found = new Live("/v1/connect/intentions/match", {
        signal,
        query,
        changed: () => this.decide(source, destination, found, signal),
      });
    }
  }

  /**
   * @private
   * @param {string} source
   * @param {string} destination
   * @param {Live<Record<string, Intention[]>>} found
   * @param {AbortSignal} signal
   */
  async decide(source, destination, found, signal) {
    try {
      const query = { dc: this.context.dc, source, destination };
      const visible = await Promise.all([destination, "*"].map((name) => may(query.dc, "intention", "read", name)));
      const { data } = await get("/v1/connect/intentions/check", { query, signal });
      const intention = deciding(found.data?.[destination] ?? [], source, destination);
      this.answer = { source, destination, allowed: data.Allowed, intention, isComplete: !visible.includes(false) };
      // What decides is known even if the token may not read the intentions.
      this.error = found.error?.status === 403 ? undefined : found.error;
    } catch (error) {
      this.error = error;
    }
    if (!signal.aborted) {
      this.context.update();
    }
  }

  view() {
    return h(
      "form",
      {
        class: "question",
        "aria-label": "Check a connection",
        onsubmit: (event) => {
          event.preventDefault();
          this.ask();
        },
      },
      this.input("source", "May"),
      this.input("destination", "connect to"),
      h("button", { type: "submit", class: "button" }, "Check"),
      h("div", { role: "status" }, this.result()),
    );
  }

  /**
   * @private
   * @param {"source" | "destination"} name
   * @param {string} label
   */
  input(name, label) {
    return field(label, {
      input: {
        id: `check-${name}`,
        value: this[name],
        autocomplete: "off",
        spellcheck: "false",
        list: SERVICE_NAMES,
        oninput: (event) => {
          this[name] = event.currentTarget.value.trim();
        },
      },
    });
  }

  /** @private */
  result() {
    if (this.error) {
      return failure(this.error);
    }
    if (!this.answer) {
      return null;
    }
    const { source, destination, allowed, intention, isComplete } = this.answer;
    const services = `${source} → ${destination}: `;
    if (!intention) {
      const verdict = health(allowed ? "passing" : "critical", allowed ? "allowed" : "denied");
      const reason = isComplete
        ? " by the default policy, because no intention matches."
        : " by the default policy, or by an intention for which your token lacks intention:read.";
      return h("p", null, services, verdict, reason);
    }
    const { SourceName, DestinationName, Permissions } = intention;
    const name = `${serviceName(SourceName)} → ${serviceName(DestinationName)}`;
    const link = h("a", { href: this.context.link("intentions", intentionId(intention)) }, name);
    const verdict = Permissions
      ? health("unknown", "depends on the request")
      : health(allowed ? "passing" : "critical", allowed ? "allowed" : "denied");
    return h("p", null, services, verdict, Permissions ? ", by the permissions of " : " by ", link);
  }
}
