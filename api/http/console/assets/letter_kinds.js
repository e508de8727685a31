// The summary of a queue's dead letters: reading it page by page, and the list with a row for each task and kind of failure.

import { element } from "./elements.js";
import { count, zonedTime } from "./format.js";
import { call } from "./request.js";

const LETTERS_SHOWN = 200;
const KINDS_SHOWN = 5;
const NO_TASK = "-";
const CANCELLED = "an operator has cancelled the job";

const newestFirst = (one, other) => other.failure_timestamp - one.failure_timestamp || other.offset - one.offset;

/**
 * Splits a kind into rows, each with the filter `task` and the `names` of the tasks to show. Cancelled jobs stay one row,
 * so that a cancelled key comes back whole and in order.
 */
function rowsOf({ tasks, ...whole }) {
  if (whole.kind === CANCELLED) return [{ ...whole, names: Object.keys(tasks) }];
  return Object.entries(tasks).map(([task, part]) => ({ ...part, kind: whole.kind, task, names: [task] }));
}

/**
 * Returns `{kinds, letters, total}`, with the largest rows and the newest letters first. `read` sends a request, and
 * `onPage` gets the total so far. The `cursor` of a dry run limits the summary to the letters of that dry run.
 */
export async function readSummary(read, group, { cursor = null, ...filters }, onPage = () => {}) {
  const kinds = new Map();
  let [letters, total] = [[], 0];
  do {
    const page = await read("listKraftShareGroupDeadLetters", { group, cursor, summary: true, ...filters });
    for (const one of page.kinds.flatMap(rowsOf)) {
      const id = JSON.stringify([one.kind, one.task]);
      const known = kinds.get(id) ?? { ...one, count: 0 };
      const names = [...new Set([...known.names, ...one.names])].filter((name) => name !== NO_TASK);
      kinds.set(id, {
        ...(known.last_timestamp > one.last_timestamp ? known : one),
        count: known.count + one.count,
        names,
      });
      total += one.count;
    }
    letters = [...letters, ...page.letters].sort(newestFirst).slice(0, LETTERS_SHOWN);
    cursor = page.cursor;
    onPage(total);
  } while (cursor !== null);
  return { kinds: [...kinds.values()].sort((one, other) => other.count - one.count), letters, total };
}

/** The oldest letters, for a user who may not read the dead-letter queue. */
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

/** `act(row, discard)` runs when the user wants to retry or discard the letters of one row. */
export function kindList(kinds, act) {
  const item = (one) =>
    element(
      "li",
      {},
      element("b", {}, count(one.count)),
      element(
        "div",
        { title: one.example },
        one.names.length > 0 && [element("strong", {}, one.names.join(", ")), " · "],
        one.kind,
        one.last_timestamp !== null && element("small", {}, "last at ", zonedTime(one.last_timestamp)),
      ),
      element("button", { type: "button", onclick: () => act(one, false) }, "Retry these"),
      element("button", { type: "button", class: "danger", onclick: () => act(one, true) }, "Discard these"),
    );
  const list = element(
    "ul",
    { class: "failure-kinds", "aria-label": "Kinds of failure" },
    kinds.slice(0, KINDS_SHOWN).map(item),
  );
  const more = element(
    "div",
    {},
    element("button", { type: "button", onclick: showAll }, `Show all ${count(kinds.length)} rows`),
  );
  function showAll() {
    for (const one of kinds.slice(KINDS_SHOWN)) list.append(item(one));
    list.children[KINDS_SHOWN].querySelector("button").focus();
    more.remove();
  }
  return [kinds.length > 0 && list, kinds.length > KINDS_SHOWN && more];
}
