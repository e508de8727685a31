// What the page says about itself: errors in the place of what they prevent, and short notices in a corner.

import { element, show } from "./elements.js";
import { isPassing } from "./request.js";

const SHOWN_MS = 5000;
const GONE = 410; // no retry can bring it back

/** A read is repeated so long after a passing error. */
export const RESUME_MS = 3000;

/** A page says so when a request takes longer than this. */
export const SLOW_MS = 5000;

/**
 * An error. `again` repeats the read that has failed, and replaces the notice. A button calls
 * it, and after a passing error the notice does so by itself, if it is still shown.
 */
export function errorNotice(error, again) {
  const button = again && element("button", { type: "button", onclick: retry }, "Retry");
  const made = element("div", { class: "notice bad", role: "alert" }, element("span", {}, error.message), button);

  function retry() {
    if (button.disabled) return;
    button.disabled = true; // one read at a time
    again();
  }

  if (again && isPassing(error)) setTimeout(() => made.isConnected && retry(), error.retryAfterMs ?? RESUME_MS);
  return made;
}

/** What stands in the place of something whose first request takes long. */
export const waitingNotice = () => notice("warning", "Waiting for the cluster…");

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

/** Loads into `root`, which says so if that takes long. If `load` fails, `root` shows the error, and retries. */
export async function attempt(root, load) {
  const waiting = waitingNotice();
  const timer = setTimeout(() => root.querySelector("[role=alert]") || root.prepend(waiting), SLOW_MS);
  try {
    await load();
  } catch (error) {
    if (error.name !== "AbortError")
      show(root, errorNotice(error, error.status !== GONE && (() => attempt(root, load))));
  } finally {
    clearTimeout(timer);
    waiting.remove();
  }
}
