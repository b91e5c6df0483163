/** Text that a user types for a value, and that is not always one yet. */

/** @typedef {import("../lib/json.js").Mistake} TextError */

/**
 * Reads a text: its value, or where and why it has none.
 * @typedef {(text: string) => {value?: any, error?: TextError}} Parse
 */

/** What such a field remembers between two views. A page makes one for each field. */
export class TypedText {
  /** What is wrong; undefined until the text is read. @type {TextError | undefined} */
  error;

  /**
   * @param {string} text
   * @param {Parse} parse
   * @param {() => void} update
   */
  constructor(text, parse, update) {
    this.text = text;
    this.parse = parse;
    this.update = update;
  }

  /** @param {string} text */
  change(text) {
    this.text = text;
    this.error = undefined;
    this.update();
  }

  /**
   * The value; undefined if there is none. The field then says why.
   * @returns {{value?: any} | undefined}
   */
  read() {
    const { value, error } = this.parse(this.text);
    this.error = error;
    this.update();
    return error ? undefined : { value };
  }

  /**
   * Puts the cursor where the text is wrong.
   * @param {string} id The text area.
   */
  showError(id) {
    const area = document.getElementById(id);
    if (area instanceof HTMLTextAreaElement) {
      area.focus();
      if (this.error) {
        area.setSelectionRange(this.error.at, this.error.at);
      }
    }
  }
}
