/** Logs in at an identity provider (OpenID Connect), which sends the browser back to this interface. */

import { ApiError, get, request } from "./http.js";
import { callbackPath } from "./routes.js";

/** @typedef {import("./token.js").Token} Token */

/** @typedef {{Name: string, DisplayName: string}} Provider An auth method of type `oidc`. */

/**
 * A login that has begun. It is kept while the provider has the browser, in this tab alone.
 * @typedef {object} Begun
 * @property {string} method
 * @property {string} nonce Shows the agent that the same tab completes the login.
 * @property {string} from The address to go back to.
 * @property {boolean} keep Whether the token outlives the tab.
 */

const NAME = "consul-oidc-login";

/**
 * Where people can log in. Without an answer there is still the login with a token.
 * @returns {Promise<Provider[]>}
 */
export async function findProviders() {
  try {
    return (await get("/v1/internal/ui/oidc-auth-methods", { secret: "" })).data;
  } catch {
    return [];
  }
}

/**
 * Leaves this interface for the login page of a provider.
 * @param {string} method
 * @param {{from: string, keep: boolean}} options
 */
export async function begin(method, options) {
  const random = crypto.getRandomValues(new Uint8Array(16));
  const nonce = Array.from(random, (byte) => byte.toString(16).padStart(2, "0")).join("");
  const { AuthURL } = await post("/v1/acl/oidc/auth-url", {
    AuthMethod: method,
    RedirectURI: location.origin + callbackPath,
    ClientNonce: nonce,
  });
  sessionStorage.setItem(NAME, JSON.stringify({ method, nonce, ...options }));
  location.assign(AuthURL);
}

/**
 * The login that the provider has sent the browser back for. It can be completed once.
 * @returns {Begun | undefined}
 */
export function takeBegun() {
  const text = sessionStorage.getItem(NAME);
  sessionStorage.removeItem(NAME);
  return text === null ? undefined : JSON.parse(text);
}

/**
 * Completes a login with what the provider has put into the address.
 * @param {Begun | undefined} begun
 * @param {URLSearchParams} sent
 * @returns {Promise<Token>}
 */
export async function complete(begun, sent) {
  if (!begun) {
    throw new Error("No login has begun in this tab, or it is complete.");
  }
  const refusal = sent.get("error");
  if (refusal !== null) {
    throw new Error(`The identity provider refused the login: ${sent.get("error_description") ?? refusal}`);
  }
  const data = await post("/v1/acl/oidc/callback", {
    AuthMethod: begun.method,
    State: sent.get("state") ?? "",
    Code: sent.get("code") ?? "",
    ClientNonce: begun.nonce,
  });
  return { secret: data.SecretID, accessor: data.AccessorID, fromLogin: true };
}

/**
 * @param {string} path
 * @param {object} body
 */
async function post(path, body) {
  try {
    return (await request("POST", path, { body, secret: "" })).data;
  } catch (error) {
    // It is no question of what the page may do.
    throw error instanceof ApiError && error.status === 403 ? new Error(error.message) : error;
  }
}
