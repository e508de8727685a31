// What the page says about itself: errors in the place of what they prevent, and short notices in a corner.

import { element, show } from "./elements.js";

const SHOWN_MS = 5000;

/** An error, in the API's own words; `again` adds a button. */
export function errorNotice(error, again) {
  return element(
    "div",
    { class: "notice bad", role: "alert" },
    element("span", {}, error.message),
    again && element("button", { type: "button", onclick: again }, "Retry"),
  );
}

/** A line that says more than an error; `kind`: "good", "warning", "bad" or none. */
export function notice(kind, ...content) {
  return element("div", { class: `notice ${kind}` }, content);
}

/** Shows a text in the corner for some seconds. A failure stays until the user closes it. */
export function announce(text, kind = "good") {
  const close = () => made.remove();
  const made = element(
    "div",
    { class: `notice ${kind}` },
    element("span", {}, text),
    element("button", { type: "button", class: "plain", "aria-label": "Close", onclick: close }, "×"),
  );
  document.getElementById("notices").append(made);
  if (kind !== "bad") setTimeout(close, SHOWN_MS);
}

/** Loads into `root`: shows the error, with a button that tries again, if `load` fails. */
export async function attempt(root, load) {
  try {
    await load();
  } catch (error) {
    if (error.name !== "AbortError")
      show(
        root,
        errorNotice(error, () => attempt(root, load)),
      );
  }
}
