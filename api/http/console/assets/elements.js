// Builds elements. Text is always text: nothing here, and nothing that uses it, parses markup.
// What cannot be seen gets a sign here, so that no name or record looks like another one.

const SVG = "http://www.w3.org/2000/svg";
const COMMAND = /(?<![^\s(])`([^`]+)`(?!\w)/;
const SHOWN_ATTRIBUTES = ["title", "aria-label", "placeholder"];
const HIDDEN = /(?![\t\n\u200c\u200d\ufe00-\ufe0f])[\p{Cc}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]/gu; // not what joins letters
// A text that is alone in one of these is a name or a value, whose edges get signs. So a page passes its own spaces as
// children of their own.
const OF_LISTS = ["TD", "DT", "DD", "A", "OPTION"];
const listeners = new WeakMap(); // of each node, by type, so that `update` can hand them over

/**
 * `element("button", {class: "primary", onclick: save}, "Save")`. Functions are listeners; `style` and `dataset` take
 * objects; booleans and `value` are properties; the rest are attributes. null and false are left out, as properties
 * and as children.
 */
export function element(name, properties = {}, ...children) {
  return fill(document.createElement(name), properties, children);
}

/** The same for SVG. */
export function drawing(name, properties = {}, ...children) {
  return fill(document.createElementNS(SVG, name), properties, children);
}

function fill(node, properties, children) {
  for (const [name, value] of Object.entries(properties)) {
    if (value === null || value === undefined || value === false) continue;
    if (typeof value === "function") listen(node, name.slice(2), value);
    else if (name === "style" || name === "dataset") Object.assign(node[name], value);
    else if (name === "value" || value === true) node[name] = value;
    else node.setAttribute(name, SHOWN_ATTRIBUTES.includes(name) ? visible(String(value)) : value);
  }
  node.append(...shownChildren(node, children));
  return node;
}

function listen(node, type, listener) {
  node.addEventListener(type, listener);
  listeners.set(node, { ...listeners.get(node), [type]: listener });
}

function shownChildren(node, children) {
  const present = children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false);
  const isListed = present.length === 1 && OF_LISTS.includes(node.nodeName);
  const shown = (text) => visible(isListed ? withEdges(text) : text);
  return present.map((child) => (typeof child === "string" ? shown(child) : child));
}

/** Each character as its number: ‹1b›. */
export const asSigns = (text) =>
  Array.from(text, (character) => `‹${character.codePointAt(0).toString(16).padStart(2, "0")}›`).join("");

/** Returns `[from, to]` of the part that is left without the white space at the text's beginning and end. */
export function innerRange(text) {
  const from = text.length - text.trimStart().length;
  return [from, Math.max(from, text.trimEnd().length)];
}

/** The white space at the beginning and the end as signs, because `ann ` would look like `ann`. */
export function withEdges(text) {
  const [from, to] = innerRange(text);
  return asSigns(text.slice(0, from)) + text.slice(from, to) + asSigns(text.slice(to));
}

/** Characters that control a terminal, hide themselves or turn the text around, as their numbers: ‹1b›. */
export function visible(text) {
  return text.replace(HIDDEN, asSigns);
}

/** Replaces what a node contains. */
export function show(node, ...children) {
  node.replaceChildren(...shownChildren(node, children));
  return node;
}

/**
 * As `show`, but the nodes that are there stay, with their focus and selected text, and become like the new ones.
 * So nobody may keep a new node to change it later, unless it is `aria-busy`: such a node is put in itself.
 */
export function update(node, ...children) {
  const wanted = shownChildren(node, children).map((child) => (child instanceof Node ? child : new Text(child)));
  const present = [...node.childNodes];
  for (const old of present.slice(wanted.length)) old.remove();
  wanted.forEach((next, index) => (present[index] ? assimilate(present[index], next) : node.append(next)));
  return node;
}

function assimilate(old, next) {
  if (old.nodeName !== next.nodeName || old.ariaBusy || next.ariaBusy) return old.replaceWith(next);
  if (old instanceof Text) return old.data !== next.data && old.replaceData(0, old.length, next.data);
  for (const name of old.getAttributeNames()) if (!next.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) === value) continue;
    if (name === "style")
      old.style.cssText = value; // the content security policy forbids the attribute
    else old.setAttribute(name, value);
  }
  for (const [type, listener] of Object.entries(listeners.get(old) ?? {})) old.removeEventListener(type, listener);
  for (const [type, listener] of Object.entries(listeners.get(next) ?? {})) listen(old, type, listener);
  update(old, [...next.childNodes]);
}

/** A message in which each command between two backticks is code. Backticks inside a name stay as they are. */
export function withCode(text) {
  return element(
    "span",
    {},
    text.split(COMMAND).map((part, index) => (index % 2 ? element("code", {}, part) : part)),
  );
}

/** `kind`: "good", "warning", "bad" or none. */
export function badge(text, kind = "") {
  return element("span", { class: `badge ${kind}` }, text);
}

/** A page's head: its title and, at the right, what one can do. */
export function pageHead(title, ...actions) {
  return element(
    "div",
    { class: "page-head" },
    element("h1", {}, title),
    element("div", { class: "actions" }, actions),
  );
}

/** What stands in the place of a list that has nothing, with what to do about it. */
export function emptyState(title, text, ...actions) {
  return element("div", { class: "empty" }, element("h2", {}, title), text && element("p", {}, text), actions);
}

/** A labelled control of a form; `hint` stands below it. */
export function field(label, control, hint) {
  return element("label", { class: "field" }, element("span", {}, label), control, hint && element("small", {}, hint));
}

/** `options`: `[value, text]` or texts. */
export function select(properties, options, chosen) {
  const made = options.map((one) => {
    const [value, text] = Array.isArray(one) ? one : [one, one];
    return element("option", { value, selected: String(value) === String(chosen) }, text);
  });
  return element("select", properties, made);
}

/** Exactly one of several: `options` are `[value, text]`. */
export function choice(label, options, chosen, onChoose) {
  const buttons = options.map(([value, text]) =>
    element("button", { type: "button", "aria-pressed": String(value === chosen), onclick: () => choose(value) }, text),
  );
  function choose(value) {
    buttons.forEach((button, index) => button.setAttribute("aria-pressed", String(options[index][0] === value)));
    onChoose(value);
  }
  return element("div", { class: "choice", role: "group", "aria-label": label }, buttons);
}

/** Links to the parts of a page, of which one is shown: `options` are `[value, text, address]`. */
export function tabs(label, options, chosen, onChoose) {
  const links = options.map(([value, text, href]) =>
    element("a", { href, "aria-current": value === chosen && "page", onclick: (event) => choose(event, value) }, text),
  );
  function choose(event, value) {
    if (!isPlainClick(event)) return;
    event.preventDefault();
    links.forEach((link) =>
      link === event.target ? link.setAttribute("aria-current", "page") : link.removeAttribute("aria-current"),
    );
    onChoose(value);
  }
  return element("nav", { class: "tabs", "aria-label": label }, links);
}

/** Whether a click on a link means to open it in this tab. */
export const isPlainClick = (event) =>
  event.button === 0 && !event.ctrlKey && !event.metaKey && !event.shiftKey && !event.altKey;

/** The title of a page about one thing, after a link to the list of them. */
export function trail(list, address, name) {
  return [element("a", { href: address }, list), " / ", name];
}

/** A part of a page under a title; `title` may be `[text, link]`. */
export function pane(title, ...children) {
  const [text, link] = [title].flat();
  return element(
    "section",
    { class: "pane" },
    element("div", { class: "pane-head" }, element("h2", {}, text), link),
    children,
  );
}

/** The field that `/` leads to. */
export function searchBox(label, value, oninput) {
  return element("input", { type: "search", placeholder: label, "aria-label": label, value: value ?? "", oninput });
}
