/** Restores the scroll position on Back, Forward and reload. The browser would try before the data has loaded. */

const NAME = "consul-scroll";
/** Browsers keep about 50 history entries for a tab. */
const ENTRIES_MAX = 100;

/** By position in the tab's history. @type {Map<number, number>} */
const offsets = new Map(JSON.parse(sessionStorage.getItem(NAME) ?? "[]"));

/** The offset to scroll to once the page is long enough. @type {number | undefined} */
let wanted;

history.scrollRestoration = "manual";
for (const type of ["wheel", "touchstart", "pointerdown", "keydown"]) {
  addEventListener(type, cancelRestore, { passive: true });
}

/** @param {number} position The history entry that is being left. */
export function saveScroll(position) {
  offsets.delete(position);
  const offset = wanted ?? scrollY;
  if (offset > 0) {
    offsets.set(position, offset);
  }
  cancelRestore();
}

/** @param {number} position The history entry that is being opened again. */
export function restoreScroll(position) {
  wanted = offsets.get(position) ?? 0;
}

/** Keeps the offsets for when this tab loads the interface again. */
export function persistScroll() {
  sessionStorage.setItem(NAME, JSON.stringify([...offsets].slice(-ENTRIES_MAX)));
}

/** Called after each render. */
export function applyScroll() {
  if (wanted !== undefined) {
    scrollTo(0, wanted);
    if (Math.abs(scrollY - wanted) < 1) {
      cancelRestore();
    }
  }
}

function cancelRestore() {
  wanted = undefined;
}
