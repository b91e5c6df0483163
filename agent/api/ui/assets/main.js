/** Starts the page: finds what to show by the address, and shows it again after each change. */

import { Access } from "./components/access.js";
import { frame } from "./components/frame.js";
import { button, failure, heading, notice } from "./components/parts.js";
import { config } from "./lib/config.js";
import { Leader } from "./lib/leader.js";
import { Live } from "./lib/live.js";
import { Context } from "./lib/page.js";
import { forgetReload, reloadWhenAgentIsUp } from "./lib/reload.js";
import { h, render } from "./lib/render.js";
import { may } from "./lib/rights.js";
import { address, find, isOtherPart } from "./lib/routes.js";
import { applyScroll, persistScroll, restoreScroll, saveScroll } from "./lib/scroll.js";
import { isEnded, onTokenChange } from "./lib/token.js";
import { resetWarnings, warningEvents } from "./lib/warnings.js";

const DATACENTERS_MS = 60_000;
const MESSAGE_MS = 6_000;
/** The longest time that the page stands still for a click. */
const PRESS_MS = 1_000;

/** @type {import("./lib/page.js").Page} */
const loading = { title: () => "Loading", view: () => null };

let place = find(location.pathname);
let page = loading;
/** What the open page works with; undefined while the next one loads. @type {Context | undefined} */
let context;
/** How many pages were opened. */
let opened = 0;
/** Ends the requests of the open page. */
let closing = new AbortController();
/** The place of the open page in the tab's history. */
let position = history.state?.position ?? 0;
let isPlanned = false;
/** Runs while a button or a link is pressed, otherwise 0. */
let pressTimer = 0;
/** Whether the token had ended already when the page was opened. */
let isOpenedWithout = false;
/** @type {{text: string, isError: boolean} | undefined} */
let message;
/** The one that the page shows. */
let shownMessage = message;
let messageTimer = 0;

const always = new AbortController().signal;
const leader = new Leader(update);
/** @type {Live<string[]>} */
const datacenters = new Live("/v1/catalog/datacenters", { signal: always, changed: update, every: DATACENTERS_MS });

const access = new Access(update, say);

/** Shows the page again, once for all changes until the next frame. */
function update() {
  if (!isPlanned) {
    isPlanned = true;
    requestAnimationFrame(showPlanned);
  }
}

/** What is pressed must not move: without it under the pointer at the end, there is no click. So `release` calls this again. */
function showPlanned() {
  if (isPlanned && pressTimer === 0) {
    show();
  }
}

/** @param {PointerEvent} event */
function press({ target }) {
  if (target instanceof Element && target.closest("a, button")) {
    clearTimeout(pressTimer);
    pressTimer = setTimeout(release, PRESS_MS);
  }
}

function release() {
  clearTimeout(pressTimer);
  pressTimer = 0;
  // The click comes before the next frame.
  requestAnimationFrame(showPlanned);
}

function show() {
  isPlanned = false;
  const state = {
    dc: place.dc,
    segments: place.segments,
    datacenters: datacenters.data ?? [],
    leader,
    access,
    opened,
    message,
    go,
  };
  shownMessage = message;
  document.title = `${page.title()} · ${place.dc} · consulcluster`;
  render(document.body, frame(state, page.view()));
  if (context) {
    applyScroll();
  }
}

/** Opens the page of the current address, or another part of the open page. */
async function open() {
  const next = find(location.pathname);
  if (context && isOtherPart(place, next)) {
    place = next;
    context.params = next.params;
    update();
    return;
  }
  context = undefined;
  closing.abort();
  closing = new AbortController();
  const { signal } = closing;
  isOpenedWithout = isEnded();
  place = next;
  const dc = place.dc || config.LocalDatacenter;
  leader.follow(dc);
  access.follow(dc);
  if (place.segments.join("") === "") {
    page = loading;
    place = { ...place, dc };
    update();
    const start = await startPage(dc);
    if (!signal.aborted) {
      go(address(dc, start), true);
    }
    return;
  }
  const opening = new Context(place, signal, update, go, say);
  const loaded = await load(opening);
  if (!signal.aborted) {
    page = loaded;
    context = opening;
    opened += 1;
    show();
    document.querySelector("h1")?.focus({ preventScroll: true });
  }
}

/**
 * The overview if the token may read it, otherwise the services.
 * @param {string} dc
 */
async function startPage(dc) {
  return (await may(dc, "operator", "read")) ? "overview" : "services";
}

/**
 * @param {Context} context
 * @returns {Promise<import("./lib/page.js").Page>}
 */
async function load(context) {
  if (!place.route) {
    return {
      title: () => "Not found",
      view: () => [heading("Not found"), notice("info", "There is no page at this address.")],
    };
  }
  if (!config.ACLsEnabled && ["acls", "login"].includes(place.segments[0] ?? "")) {
    return { title: () => "Access control", view: aclsAreOff };
  }
  const module = await place.route.load().catch(() => undefined);
  if (!module) {
    reloadWhenAgentIsUp(context.signal);
    return { title: () => "Not loaded", view: notLoaded };
  }
  forgetReload();
  try {
    return module.default(context);
  } catch (error) {
    return { title: () => "Error", view: () => [heading("Error"), failure(error)] };
  }
}

function notLoaded() {
  return [
    heading("Not loaded"),
    h(
      "p",
      null,
      "The scripts of this page could not be loaded. If the agent is down, the page reloads when it is back.",
    ),
    button("Reload", { onclick: () => location.reload() }),
  ];
}

function aclsAreOff() {
  return [
    heading("Access control"),
    notice(
      "info",
      h("p", null, "ACLs are disabled: anyone who can reach an agent has full access."),
      h("p", null, "To enable them, set ", h("code", null, "acl { enabled = true }"), " on each agent."),
    ),
  ];
}

/**
 * @param {string} target
 * @param {boolean} [replace] Whether the back button skips the page that was open.
 */
function go(target, replace = false) {
  if (replace) {
    history.replaceState({ position }, "", target);
  } else if (mayLeave()) {
    saveScroll(position);
    position += 1;
    history.pushState({ position }, "", target);
    if (!isOtherPart(place, find(location.pathname))) {
      scrollTo(0, 0);
    }
  } else {
    return;
  }
  open();
}

/** Asks the user if leaving the page would lose something. */
function mayLeave() {
  return !page.isUnsaved?.() || confirm("Leave this page? Your changes are not saved.");
}

/** @param {PopStateEvent} event */
function moved({ state }) {
  if (state === null) {
    // A link to a part of the page: the page stays open.
    position += 1;
    history.replaceState({ position }, "");
  } else if (state.position !== position) {
    if (mayLeave()) {
      saveScroll(position);
      position = state.position;
      restoreScroll(position);
      resetWarnings();
      open();
    } else {
      history.go(position - state.position);
    }
  }
}

/**
 * Shows the result of an action for some seconds.
 * @param {string} text
 * @param {boolean} [isError]
 */
function say(text, isError = false) {
  message = { text, isError };
  clearTimeout(messageTimer);
  messageTimer = setTimeout(() => {
    message = undefined;
    update();
  }, MESSAGE_MS);
  update();
}

// What an earlier action said must not be taken for the result of the next one.
addEventListener("click", ({ target }) => {
  if (message && message === shownMessage && target instanceof Element && target.closest("button")) {
    message = undefined;
    show();
  }
});
// Links within the page open without loading it again.
addEventListener("click", (event) => {
  const link = event.target instanceof Element ? event.target.closest("a") : null;
  const isPlain = event.button === 0 && !event.metaKey && !event.ctrlKey && !event.shiftKey && !event.altKey;
  const isInside = link?.origin === location.origin && link.pathname.startsWith(config.ContentPath) && !link.hash;
  if (link && isPlain && isInside && !link.target && !link.hasAttribute("download") && !event.defaultPrevented) {
    event.preventDefault();
    resetWarnings();
    go(link.href);
  }
});
// Warnings outlive the navigation that follows a save, but not the user's next step.
addEventListener("submit", resetWarnings);
warningEvents.addEventListener("change", update);
addEventListener("pointerdown", press);
addEventListener("pointerup", release);
addEventListener("pointercancel", release);
addEventListener("popstate", moved);
addEventListener("beforeunload", (event) => {
  if (page.isUnsaved?.()) {
    event.preventDefault();
  }
});
onTokenChange((isRenewal) => {
  // A page that was complete until the token ended goes on as it is.
  if (isRenewal && !isOpenedWithout) {
    update();
  } else if (mayLeave()) {
    open();
  }
});
addEventListener("pagehide", () => {
  saveScroll(position);
  persistScroll();
});
if (history.state) {
  restoreScroll(position);
}
history.replaceState({ position }, "");
open();
