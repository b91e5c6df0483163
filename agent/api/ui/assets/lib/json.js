/**
 * Checks and formats JSON as text. So numbers keep all their digits, names that occur twice stay, and an error has a line in
 * every browser.
 */

/** A string, a sign, or anything else up to the next one of these. */
const TOKEN = /"[^"\\\n]*(?:\\.[^"\\\n]*)*"|[{}[\],:]|[^\s{}[\],:"]+/y;
const SPACE = /[ \t\r\n]*/y;
/** Deeper levels are not indented further, so that the result is not much longer than the text. */
const INDENTED_LEVELS = 32;

/** How much of the text an error shows. */
const FOUND_MAX = 20;

/** A syntax error, with its place in the text. */
export class TextError extends Error {
  /**
   * @param {string} text
   * @param {number} at The position in the text.
   * @param {string} message
   */
  constructor(text, at, message) {
    const lines = text.slice(0, at).split("\n");
    super(`Line ${lines.length}, column ${(lines.at(-1) ?? "").length + 1}: ${message}`);
    this.at = at;
  }
}

/** @typedef {"value" | "name" | "colon" | "comma" | "first" | "end"} Expected `first` is after an opening bracket. */

/**
 * Puts each value on a line of its own.
 * @param {string} text
 * @throws {TextError}
 */
export function formatJson(text) {
  /** The brackets that will close what is open. @type {string[]} */
  const open = [];
  /** @type {Expected} */
  let expected = "value";
  let result = "";
  const line = () => `\n${"  ".repeat(Math.min(open.length, INDENTED_LEVELS))}`;
  for (const { token, at } of tokens(text)) {
    const closing = open.at(-1);
    const isFirst = expected === "first";
    const takesName = expected === "name" || (isFirst && closing === "}");
    const takesValue = expected === "value" || (isFirst && closing === "]");
    if (token === closing && (isFirst || expected === "comma")) {
      open.pop();
      result += isFirst ? token : line() + token;
      expected = open.length > 0 ? "comma" : "end";
    } else if (token === "," && expected === "comma") {
      result += token + line();
      expected = closing === "}" ? "name" : "value";
    } else if (token === ":" && expected === "colon") {
      result += ": ";
      expected = "value";
    } else if (takesName && token.startsWith('"') && isValid(token)) {
      result += isFirst ? line() + token : token;
      expected = "colon";
    } else if (takesValue && (token === "{" || token === "[")) {
      result += isFirst ? line() + token : token;
      open.push(token === "{" ? "}" : "]");
      expected = "first";
    } else if (takesValue && isValid(token)) {
      result += isFirst ? line() + token : token;
      expected = open.length > 0 ? "comma" : "end";
    } else if ((takesName || takesValue) && token.startsWith('"')) {
      const problem = token === '"' ? "does not end on its line" : "contains something that needs a correct escape";
      throw new TextError(text, at, `this string ${problem}`);
    } else {
      throw new TextError(text, at, `expected ${describe(expected, closing)}, found ${shorten(token)}`);
    }
  }
  if (expected !== "end") {
    throw new TextError(text, text.length, `expected ${describe(expected, open.at(-1))}, but the text ends`);
  }
  return result;
}

/** @typedef {{at: number, message: string}} Mistake Where something that people typed is wrong, and why. */

/**
 * @param {string} text
 * @returns {{value: any, error?: undefined} | {value?: undefined, error: Mistake}}
 */
export function parseJson(text) {
  try {
    return { value: JSON.parse(text) };
  } catch {
    return { error: findError(text) };
  }
}

/**
 * A value as people read it.
 * @param {unknown} value
 */
export function showJson(value) {
  return JSON.stringify(value, null, 2);
}

/** @param {string} text */
function findError(text) {
  try {
    formatJson(text);
  } catch (error) {
    if (error instanceof TextError) {
      return error;
    }
  }
  return new TextError(text, 0, "this is not JSON");
}

/** @param {string} text */
function* tokens(text) {
  for (let at = after(SPACE, text, 0); at < text.length;) {
    // A quote that is never closed is a token, too: no rule accepts it.
    const end = Math.max(after(TOKEN, text, at), at + 1);
    yield { token: text.slice(at, end), at };
    at = after(SPACE, text, end);
  }
}

/**
 * Where a match ends that starts at a position.
 * @param {RegExp} pattern
 * @param {string} text
 * @param {number} at
 */
function after(pattern, text, at) {
  pattern.lastIndex = at;
  return pattern.test(text) ? pattern.lastIndex : at;
}

/**
 * Whether this is a string, a number, true, false or null.
 * @param {string} token
 */
function isValid(token) {
  try {
    JSON.parse(token);
    return true;
  } catch {
    return false;
  }
}

/**
 * @param {Expected} expected
 * @param {string | undefined} closing
 */
function describe(expected, closing) {
  const name = "a name in double quotes";
  switch (expected) {
    case "value":
      return "a value";
    case "name":
      return name;
    case "colon":
      return "a colon";
    case "comma":
      return `a comma or ${closing}`;
    case "first":
      return `${closing === "}" ? name : "a value"} or ${closing}`;
    case "end":
      return "nothing more";
  }
}

/** @param {string} token */
function shorten(token) {
  return token.length > FOUND_MAX ? `${token.slice(0, FOUND_MAX)}…` : token;
}
