// The summary of a queue's dead letters: reading it page by page, and the list of the largest kinds of failure.

import { element } from "./elements.js";
import { count, counted, zonedTime } from "./format.js";
import { call } from "./request.js";

const LETTERS_SHOWN = 200;
const KINDS_SHOWN = 5;

const newestFirst = (one, other) => other.failure_timestamp - one.failure_timestamp || other.offset - one.offset;

/** Returns `{kinds, letters, total}`, with the largest kinds and the newest letters first. `onPage` gets the total so far. */
export async function readSummary(group, filters, signal, onPage) {
  const kinds = new Map();
  let [letters, total, cursor] = [[], 0, null];
  do {
    const page = await call("listKraftShareGroupDeadLetters", { group, cursor, summary: true, ...filters }, { signal });
    for (const one of page.kinds) {
      const known = kinds.get(one.kind) ?? { ...one, count: 0 };
      kinds.set(one.kind, { ...(known.last_timestamp > one.last_timestamp ? known : one), count: known.count + one.count });
      total += one.count;
    }
    letters = [...letters, ...page.letters].sort(newestFirst).slice(0, LETTERS_SHOWN);
    cursor = page.cursor;
    onPage(total);
  } while (cursor !== null);
  return { kinds: [...kinds.values()].sort((one, other) => other.count - one.count), letters, total };
}

/** The oldest letters, for a user who may not read the dead-letter queue, and for a coordinator of release 0.7.0. */
export async function readOldest(group, signal) {
  const letters = [];
  let cursor = null;
  do {
    const page = await call("listKraftShareGroupDeadLetters", { group, cursor }, { signal });
    letters.push(...page.letters);
    cursor = page.cursor;
  } while (cursor !== null && letters.length < LETTERS_SHOWN);
  return { kinds: [], letters: letters.slice(0, LETTERS_SHOWN), total: null };
}

/** `act(kind, discard)` runs when the user wants to retry or discard one kind. */
export function kindList(kinds, act) {
  const item = (one) =>
    element(
      "li",
      {},
      element("b", {}, count(one.count)),
      element("div", { title: one.example }, one.kind, one.last_timestamp !== null && element("small", {}, "last at ", zonedTime(one.last_timestamp))),
      element("button", { type: "button", onclick: () => act(one, false) }, "Retry these"),
      element("button", { type: "button", class: "danger", onclick: () => act(one, true) }, "Discard these"),
    );
  return [
    kinds.length > 0 && element("ul", { class: "failure-kinds", "aria-label": "Kinds of failure" }, kinds.slice(0, KINDS_SHOWN).map(item)),
    kinds.length > KINDS_SHOWN && element("small", {}, `Search to see ${counted(kinds.length - KINDS_SHOWN, "smaller kind")}.`),
  ];
}
