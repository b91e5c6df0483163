/** Checks YAML and HCL with the agent's parsers. */

import { path, request } from "../../lib/http.js";
import { TextError } from "../../lib/json.js";

/**
 * The language that the name of a key suggests.
 * @param {string} key
 * @returns {"yaml" | "hcl" | undefined}
 */
export function languageOf(key) {
  if (/\.ya?ml$/i.test(key)) {
    return "yaml";
  }
  return /\.hcl$/i.test(key) ? "hcl" : undefined;
}

/**
 * @param {string} key The agent requires the permission to write it.
 * @param {"yaml" | "hcl"} format
 * @param {string} text
 * @param {AbortSignal} signal
 * @returns {Promise<string | undefined>} Why the text was not checked, such as a blocked endpoint.
 * @throws {TextError} At the first syntax error.
 */
export async function checkSyntax(key, format, text, signal) {
  const options = { query: { format }, body: text, signal };
  let data;
  try {
    ({ data } = await request("POST", path`/v1/internal/ui/syntax/${key}`, options));
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
  if (typeof data?.Line === "number") {
    const lines = text.split("\n");
    const start = lines.slice(0, data.Line - 1).reduce((sum, line) => sum + line.length + 1, 0);
    // The agent counts characters, a text area UTF-16 units.
    const before = [...(lines[data.Line - 1] ?? "")].slice(0, data.Column - 1).join("");
    throw new TextError(text, Math.min(start + before.length, text.length), data.Message);
  }
  return data === null ? undefined : "Unexpected response.";
}
