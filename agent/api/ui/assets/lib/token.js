/**
 * The ACL token of this page. It lives as long as the tab, unless the user asks to keep it.
 */

const NAME = "consul-token";

/**
 * @typedef {object} Token
 * @property {string} secret
 * @property {string} [accessor]
 * @property {boolean} [fromLogin] Whether an auth method made it, so that logging out deletes it.
 */

/** @typedef {(isRenewal: boolean) => void} Listener `isRenewal` is whether it replaces a token that had ended. */

/** @type {Set<Listener>} */
const listeners = new Set();

/** @type {Set<(isAction: boolean) => void>} */
const endListeners = new Set();

/** The secret that the listeners know of. */
let announced = token()?.secret;

/** The secret of a token that the agent no longer knows. */
let ended = "";

/** @returns {Token | undefined} */
export function token() {
  const text = sessionStorage.getItem(NAME) ?? localStorage.getItem(NAME);
  return text === null ? undefined : JSON.parse(text);
}

/**
 * @param {Token} next
 * @param {boolean} keep Whether it outlives the tab.
 */
export function setToken(next, keep) {
  forget();
  (keep ? localStorage : sessionStorage).setItem(NAME, JSON.stringify(next));
  announce();
}

export function removeToken() {
  forget();
  announce();
}

/** Whether the token outlives the tab. */
export function isKept() {
  return localStorage.getItem(NAME) !== null;
}

/**
 * Called when the agent no longer knows a token: it has expired, or somebody deleted it.
 * @param {string} secret
 * @param {boolean} isAction Whether the user was about to change something.
 */
export function endToken(secret, isAction) {
  if (token()?.secret === secret) {
    ended = secret;
    for (const listener of endListeners) {
      listener(isAction);
    }
  }
}

/** Whether the token of this page has expired or was deleted. */
export function isEnded() {
  return ended !== "" && token()?.secret === ended;
}

/**
 * Calls a function after each change of the token, in other tabs too.
 * @param {Listener} listener
 * @param {AbortSignal} [signal] Ends that.
 */
export function onTokenChange(listener, signal) {
  listeners.add(listener);
  signal?.addEventListener("abort", () => listeners.delete(listener));
}

/**
 * Calls a function each time when the agent refuses the token because it has ended.
 * @param {(isAction: boolean) => void} listener
 */
export function onTokenEnd(listener) {
  endListeners.add(listener);
}

function forget() {
  sessionStorage.removeItem(NAME);
  localStorage.removeItem(NAME);
}

function announce() {
  const isRenewal = ended !== "" && token() !== undefined;
  ended = "";
  announced = token()?.secret;
  for (const listener of [...listeners]) {
    listener(isRenewal);
  }
}

addEventListener("storage", () => {
  // Another tab may have changed what this one does not use.
  if (token()?.secret !== announced) {
    announce();
  }
});
