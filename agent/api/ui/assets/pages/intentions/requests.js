/** What the pages about an intention ask the agent to do. */

import { FieldError } from "../../components/object-form.js";
import { notice } from "../../components/parts.js";
import { ApiError, get, path, request } from "../../lib/http.js";
import { h } from "../../lib/render.js";

/** @typedef {import("../../lib/intentions.js").Intention} Intention */
/** @typedef {import("../../lib/page.js").Context} Context */

export const EXACT = "/v1/connect/intentions/exact";

/**
 * What the user can change, and what the agent wants back.
 * @param {Intention & Record<string, unknown>} intention
 */
export function editable(intention) {
  const { Precedence, CreatedAt, UpdatedAt, CreateIndex, ModifyIndex, ...rest } = intention;
  return rest;
}

/**
 * @param {Context} context
 * @param {Omit<Intention, "Precedence">} intention
 */
export async function save({ dc }, intention) {
  const { ID, Meta, SourceName: source, DestinationName: destination, ...rest } = intention;
  const rule = rest.Action ? { ...rest, Permissions: undefined } : rest;
  // Only the way with the id keeps metadata. Without an id, the metadata belongs to the config entry.
  const saved = ID
    ? request("PUT", path`/v1/connect/intentions/${ID}`, {
        query: { dc },
        body: { ...rule, Meta, SourceName: source, DestinationName: destination },
      })
    : request("PUT", EXACT, { query: { dc, source, destination }, body: rule });
  await saved.catch((error) => {
    // The agent names the place in the config entry. The user sees only one of its sources.
    throw error instanceof ApiError
      ? new ApiError(error.status, error.message.replace(/^Sources\[\d+\]\./, ""))
      : error;
  });
}

/**
 * Fails if there is an intention for these services: saving would replace it.
 * @param {Context} context
 * @param {Intention} intention
 */
export async function checkNew({ dc }, { SourceName: source, DestinationName: destination }) {
  if (!source) {
    throw new FieldError("SourceName", "Enter the name of a service, or * for all services.");
  }
  if (!destination) {
    throw new FieldError("DestinationName", "Enter the name of a service, or * for all services.");
  }
  const isThere = await get(EXACT, { query: { dc, source, destination } }).then(
    () => true,
    (error) => {
      if (error instanceof ApiError && error.status === 404) {
        return false;
      }
      throw error;
    },
  );
  if (isThere) {
    throw new FieldError("DestinationName", "An intention for these two services already exists. Edit it instead.");
  }
}

/**
 * @param {Context} context
 * @param {Pick<Intention, "SourceName" | "DestinationName">} intention
 */
export async function remove({ dc }, { SourceName: source, DestinationName: destination }) {
  await request("DELETE", EXACT, { query: { dc, source, destination } });
}

/**
 * What to do about an error that one can do something about elsewhere.
 * @param {Context} context
 * @param {string} message
 */
export function remedy(context, message) {
  const service = /^service "(.+)" has protocol ".*L7 intentions/.exec(message)?.[1];
  if (!service) {
    return null;
  }
  const link = h("a", { href: context.link("config", "service-defaults", service) }, `service-defaults of ${service}`);
  return notice("info", "L7 permissions require an HTTP-based protocol. Set it in the ", link, ".");
}
