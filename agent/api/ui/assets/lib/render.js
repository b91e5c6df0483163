/**
 * Describes elements, and brings a part of the page up to date with a description. Text is always text: nothing here, and
 * nothing that the page's security policy allows, reads markup.
 */

/** @typedef {VNode | string | number | boolean | null | undefined} Child Booleans and null stand for nothing. */
/** @typedef {Child | Nested} Children */
/** @typedef {{readonly length: number, readonly [at: number]: Children}} Nested A list, in lists to any depth. */

/** @typedef {Event & {currentTarget: HTMLInputElement}} FieldEvent */

/**
 * Attributes and event handlers. A handler has its name in lower case: `onclick`.
 * @typedef {object} Known
 * @property {string | number} [key] Identifies an element among its siblings, so that it moves instead of being changed.
 * @property {(element: any) => void} [created] Called when the element is in the page for the first time.
 * @property {(event: MouseEvent) => void} [onclick]
 * @property {(event: FieldEvent) => void} [oninput]
 * @property {(event: FieldEvent) => void} [onchange]
 * @property {(event: SubmitEvent) => void} [onsubmit]
 * @property {(event: KeyboardEvent) => void} [onkeydown]
 * @property {(event: Event) => void} [onclose]
 * @property {(event: Event) => void} [ontoggle]
 */

/** @typedef {Known & Record<string, unknown>} Props */

/**
 * @typedef {object} VNode
 * @property {string} tag
 * @property {Props} props
 * @property {(VNode | string)[]} children
 */

const SVG = "http://www.w3.org/2000/svg";

/** Set as properties, because the attribute of that name is only the initial value. */
const PROPERTIES = new Set(["value", "checked", "indeterminate"]);

/** What each element was made from. @type {WeakMap<Node, VNode>} */
const origins = new WeakMap();

/** Functions to call when the page is up to date. @type {(() => void)[]} */
let pending = [];

/**
 * Describes an element.
 * @param {string} tag
 * @param {Props | null} [props]
 * @param {...Children} children
 * @returns {VNode}
 */
export function h(tag, props, ...children) {
  return { tag, props: props ?? {}, children: flat(children) };
}

/**
 * Gives an element these children. Existing elements are kept where they match, with their focus and what was typed.
 * @param {Element} parent
 * @param {...Children} children
 */
export function render(parent, ...children) {
  patchChildren(parent, flat(children));
  const calls = pending;
  pending = [];
  for (const call of calls) {
    call();
  }
}

/**
 * @param {Children} children
 * @returns {(VNode | string)[]}
 */
function flat(children) {
  if (Array.isArray(children)) {
    return children.flatMap(flat);
  }
  const child = /** @type {Child} */ (children);
  if (child === null || child === undefined || typeof child === "boolean") {
    return [];
  }
  return [typeof child === "object" ? child : String(child)];
}

/**
 * @param {Element} parent
 * @param {(VNode | string)[]} wanted
 */
function patchChildren(parent, wanted) {
  const keys = new Set(wanted.map(keyOf).filter((key) => key !== undefined));
  /** @type {Map<string | number, ChildNode>} */
  const byKey = new Map();
  for (const node of [...parent.childNodes]) {
    const key = keyOf(origins.get(node));
    if (key !== undefined && !keys.has(key)) {
      node.remove();
    } else if (key !== undefined) {
      byKey.set(key, node);
    }
  }
  let at = parent.firstChild;
  // More elements without a key than wanted: some of them have gone, and those after them stay as they are.
  let surplus = [...parent.childNodes].filter(hasNoKey).length - wanted.length + keys.size;
  for (const child of wanted) {
    const key = keyOf(child);
    while (key === undefined && surplus > 0 && at && hasNoKey(at) && !matches(at, child)) {
      const next = at.nextSibling;
      at.remove();
      at = next;
      surplus -= 1;
    }
    const candidate = key === undefined ? at : byKey.get(key);
    const node = candidate && matches(candidate, child) ? candidate : create(parent, child);
    if (node === at) {
      at = at.nextSibling;
    } else {
      parent.insertBefore(node, at);
      surplus += key === undefined ? 1 : 0;
    }
    patch(node, child);
  }
  while (at) {
    const next = at.nextSibling;
    at.remove();
    at = next;
  }
}

/** @param {Node} node */
function hasNoKey(node) {
  return keyOf(origins.get(node)) === undefined;
}

/** @param {VNode | string | undefined} child */
function keyOf(child) {
  return typeof child === "object" ? child.props.key : undefined;
}

/**
 * Whether a node can become what is wanted.
 * @param {Node} node
 * @param {VNode | string} wanted
 */
function matches(node, wanted) {
  if (typeof wanted === "string") {
    return node.nodeType === Node.TEXT_NODE;
  }
  const old = origins.get(node);
  return old?.tag === wanted.tag && old.props.key === wanted.props.key;
}

/**
 * @param {Element} parent
 * @param {VNode | string} child
 * @returns {ChildNode}
 */
function create(parent, child) {
  if (typeof child === "string") {
    return document.createTextNode(child);
  }
  const isSvg = child.tag === "svg" || parent.namespaceURI === SVG;
  const element = isSvg ? document.createElementNS(SVG, child.tag) : document.createElement(child.tag);
  const { created } = child.props;
  if (created) {
    pending.push(() => created(element));
  }
  return element;
}

/**
 * @param {Node} node
 * @param {VNode | string} wanted
 */
function patch(node, wanted) {
  if (typeof wanted === "string") {
    if (node.nodeValue !== wanted) {
      node.nodeValue = wanted;
    }
    return;
  }
  if (origins.get(node) === wanted) {
    // The same description as before: long lists can be described once.
    return;
  }
  const element = /** @type {Element} */ (node);
  const old = origins.get(node)?.props ?? {};
  origins.set(node, wanted);
  // First the children: a list's value is one of its options.
  patchChildren(element, wanted.children);
  for (const name of Object.keys(old)) {
    if (!(name in wanted.props)) {
      set(element, name, undefined);
    }
  }
  for (const [name, value] of Object.entries(wanted.props)) {
    // What has not changed stays as the user left it.
    if (old[name] !== value) {
      set(element, name, value);
    }
  }
}

/**
 * @param {Element} element
 * @param {string} name
 * @param {unknown} value
 */
function set(element, name, value) {
  if (name === "key" || name === "created") {
    return;
  }
  if (name.startsWith("on")) {
    Reflect.set(element, name, value ?? null);
  } else if (PROPERTIES.has(name)) {
    Reflect.set(element, name, value ?? "");
  } else if (value === undefined || value === null || value === false) {
    element.removeAttribute(name);
  } else {
    element.setAttribute(name, value === true ? "" : String(value));
  }
}
