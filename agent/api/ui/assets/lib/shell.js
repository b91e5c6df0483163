/** Commands to copy into a shell. */

/**
 * A word as a POSIX shell reads it, whatever is in it.
 * @param {string} text
 */
export function quote(text) {
  return /^[\w.,:/@%+-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}
