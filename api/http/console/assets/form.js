// The controls of forms. A form stores what the user sees, and what the user has not edited keeps its bytes.

import { element, select } from "./elements.js";

const UNCHOSEN = ["", "Choose…"];

/** A line of text that the browser neither completes nor corrects. */
export function textInput(properties = {}) {
  return element("input", { autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...properties });
}

/** The name of something new. With a space at its beginning or end, it would look like another name. */
export function nameInput(properties = {}) {
  const input = textInput(properties);
  input.addEventListener("input", () => input.setCustomValidity(nameProblem(input.value)));
  return input;
}

function nameProblem(name) {
  if (name !== name.trim()) return "Remove the space at the beginning or the end.";
  return /^\.\.?$/.test(name) ? "Choose another name. A browser could never request or delete this one." : "";
}

export const checkbox = (properties = {}) => element("input", { type: "checkbox", ...properties });

/** A checkbox with its text. */
export const labelled = (box, text) => element("label", { class: "check" }, box, text);

/** Fields beside each other. */
export const columns = (...fields) => element("div", { class: "columns" }, fields);

/** A choice without a default, which the user must make. */
export function requiredSelect(properties, options, chosen = "") {
  return select({ required: true, ...properties }, [UNCHOSEN, ...options], chosen);
}

/** Gives a `requiredSelect` other options. It keeps the choice if that is among them, and never makes another one. */
export function replaceOptions(control, options) {
  const chosen = control.value;
  control.replaceChildren(...requiredSelect({}, options).children);
  control.value = options.some(([value]) => value === chosen) ? chosen : "";
}

/** Shows or hides a field. A hidden control is disabled, so that the form does not wait for its value. */
export function showField(made, isShown) {
  made.hidden = !isShown;
  for (const control of made.querySelectorAll("input, select, textarea")) control.disabled = !isShown;
}

/**
 * Returns a function that says whether the control differs from what it holds now. A browser changes the line ends of
 * a text that it is given, so a form sends the stored value, not the control's, unless the user has edited it.
 */
export function watchEdits(control) {
  const first = control.value;
  return () => control.value !== first;
}
