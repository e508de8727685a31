// Whether ACLs limit what the user sees in lists. A node says so in a header, whether or not it has left anything out.

import { createStore } from "./store.js";

/** An operation whose last response was marked as limited, or null. */
export const limitedBy = createStore(null);

/** Takes the headers of a successful response. Only some operations are ever marked, so the others prove nothing. */
export function noteLimits(operation, headers) {
  if (headers.has("Kraft-Limited")) limitedBy.set(operation);
  else if (limitedBy.get() === operation) limitedBy.set(null);
}

/** The text for an empty list, which does not claim to a limited user that nothing exists. */
export const amongVisible = (text) => (limitedBy.get() === null ? text : `${text}, as far as you may see`);

/** Shows or hides what `emptyState` has made with this title. */
export function showIfEmpty(state, title, isEmpty) {
  state.querySelector("h2").textContent = amongVisible(title);
  state.hidden = !isEmpty;
}
