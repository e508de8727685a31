// Dialogs that ask for something. Escape closes them, and the browser keeps the focus inside.

import { element, isPlainClick, show, visible } from "./elements.js";
import { notice } from "./notices.js";

/** What `submit()` returns if it has only shown a question, so that the dialog stays. */
export const STAY_OPEN = Symbol("stay open");

/**
 * Shows a form. `submit()` does the work: the dialog closes when it has succeeded, and else shows its error and stays.
 * Without an `action` it only shows something. `buttons` stand before Cancel, for which `dismissal` is another word.
 * A caller that changes the look of the action's `button` passes that element.
 * `title` may be a link, and following a link closes the dialog. Returns a promise: true if it was submitted, false if it was closed.
 */
export function openForm({
  title,
  fields,
  action,
  submit,
  buttons = [],
  isDangerous = false,
  button = element("button"),
  isWide = false,
  dismissal = action ? "Cancel" : "Close",
}) {
  const problem = element("div", { role: "alert" });
  button.className = isDangerous ? "danger" : "primary";
  show(button, action);
  const form = element(
    "form",
    { onsubmit: onSubmit },
    element("h1", {}, title),
    fields,
    problem,
    element(
      "div",
      { class: "actions" },
      buttons,
      element("button", { type: "button", onclick: () => dialog.close() }, dismissal),
      action && button,
    ),
  );
  const onclick = (event) =>
    isPlainClick(event) && event.target.closest("a[href]:not([target], [download])") && dialog.close();
  const dialog = element(
    "dialog",
    { class: isWide && "is-wide", "aria-label": title.textContent ?? title, onclick },
    form,
  );
  let isDone = false;

  async function onSubmit(event) {
    event.preventDefault();
    button.disabled = true;
    show(problem);
    try {
      if ((await submit()) === STAY_OPEN) return;
      isDone = true;
      dialog.close();
    } catch (error) {
      show(problem, notice("bad", error.message)).scrollIntoView({ block: "nearest" });
    } finally {
      button.disabled = false;
    }
  }

  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      dialog.remove();
      resolve(isDone);
    });
  });
}

/** Asks before something that cannot be undone; with `nameToType` the user types that name first. `losses` shows counts. */
export function confirmDeed({ title, text, losses, action, nameToType = null, submit, dismissal }) {
  const typed = nameToType === null ? null : element("input", { autocomplete: "off", required: true, autofocus: true });
  typed?.addEventListener("input", () =>
    typed.setCustomValidity(visible(typed.value) === visible(nameToType) ? "" : `Type ${visible(nameToType)}`),
  );
  const fields = [
    element("p", {}, text),
    losses,
    typed &&
      element(
        "label",
        { class: "field" },
        element("span", {}, "Type ", element("code", {}, nameToType), " to confirm"),
        typed,
      ),
  ];
  return openForm({ title, fields, action, submit, dismissal, isDangerous: true });
}
