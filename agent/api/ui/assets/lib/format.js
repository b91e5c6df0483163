/** Numbers, times and sizes as people read them. */

const relative = new Intl.RelativeTimeFormat("en", { numeric: "auto" });
const absolute = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });
const count = new Intl.NumberFormat("en");

/** @type {[Intl.RelativeTimeFormatUnit, number][]} */
const UNITS = [
  ["year", 365 * 86_400],
  ["month", 30 * 86_400],
  ["day", 86_400],
  ["hour", 3_600],
  ["minute", 60],
];

/**
 * Such as "3 minutes ago" or "in 20 days".
 * @param {string | number | Date} time
 * @param {number} [now]
 */
export function fromNow(time, now = Date.now()) {
  const seconds = (new Date(time).getTime() - now) / 1_000;
  for (const [unit, length] of UNITS) {
    if (Math.abs(seconds) >= length) {
      return relative.format(Math.trunc(seconds / length), unit);
    }
  }
  return relative.format(Math.trunc(seconds), "second");
}

/** @param {string | number | Date} time */
export function dateTime(time) {
  return absolute.format(new Date(time));
}

/** @param {number} number */
export function number(number) {
  return count.format(number);
}

/**
 * Such as "3 servers" or "1 server".
 * @param {number} amount
 * @param {string} one
 * @param {string} [many]
 */
export function plural(amount, one, many = `${one}s`) {
  return `${number(amount)} ${amount === 1 ? one : many}`;
}

/** @param {number} bytes */
export function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB"];
  const power = bytes < 1 ? 0 : Math.min(Math.floor(Math.log2(bytes) / 10), units.length - 1);
  const amount = bytes / 1_024 ** power;
  return `${power === 0 || amount >= 100 ? Math.round(amount) : amount.toFixed(1)} ${units[power]}`;
}

/**
 * A duration as Consul writes it, such as "1m30s" or "250ms".
 * @param {number} nanoseconds
 */
export function duration(nanoseconds) {
  const seconds = nanoseconds / 1e9;
  if (seconds < 1) {
    return nanoseconds === 0 ? "0s" : `${nanoseconds / 1e6}ms`;
  }
  const parts = [Math.floor(seconds / 3_600), Math.floor(seconds / 60) % 60, Number((seconds % 60).toFixed(3))];
  return parts.map((part, at) => (part > 0 ? `${part}${"hms"[at]}` : "")).join("");
}

/**
 * Such as "0.62 ms".
 * @param {number} seconds
 */
export function milliseconds(seconds) {
  const ms = seconds * 1_000;
  return `${ms.toFixed(ms < 10 ? 2 : 0)} ms`;
}

/** Stands for a value that is not known. */
export const UNKNOWN = "–";

/**
 * The version of an agent.
 * @param {string} [release] Empty or undefined if no agent is known.
 */
export function version(release) {
  return release || UNKNOWN;
}
