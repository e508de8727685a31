// Cells whose content takes a request of its own. A table draws only the rows in view, and so only theirs is asked for.

import { element, show } from "./elements.js";
import { RESUME_MS } from "./notices.js";
import { isPassing } from "./request.js";

const KEPT_MAX = 2000;

/** What stands for a value whose request has failed. It differs from "–", which says that there is no value. */
const unreadCell = (error) =>
  element("span", { class: "muted", title: error.message }, error.status === 403 ? "hidden" : "unknown");

/**
 * `read(keys)` returns a value, or a promise of one, for each of at most `together` keys. Returns
 * `cell(key, draw, drawError?)`, which makes a node that shows `draw(value)` as soon as that is known. After a failure
 * it shows `drawError(error)`, and reads again if the error is a passing one.
 */
export function createLazyCells({ read, together, freshMs }) {
  const known = new Map(); // {value, error, at} by key
  let waiting = []; // {key, node, drawOutcome}
  let isReading = false;

  async function readOutcomes(keys) {
    const all = Promise.resolve(read(keys));
    const outcomes = await Promise.allSettled(keys.map(async (_, index) => (await all)[index]));
    return outcomes.map(({ value, reason = null }) => ({ value, error: reason, at: Date.now() }));
  }

  async function readWaiting() {
    waiting = waiting.filter(({ node }) => node.isConnected);
    const keys = [...new Set(waiting.map(({ key }) => key))].slice(0, together);
    isReading = keys.length > 0;
    if (!isReading) return;
    const outcomes = await readOutcomes(keys);
    if (known.size > KEPT_MAX) known.clear();
    keys.forEach((key, index) => known.set(key, outcomes[index]));
    for (const cell of waiting.filter(({ key }) => keys.includes(key))) {
      const outcome = known.get(cell.key);
      show(cell.node, cell.drawOutcome(outcome));
      if (isSettled(outcome)) cell.node.ariaBusy = null;
      else setTimeout(enqueue, RESUME_MS, cell);
    }
    waiting = waiting.filter(({ key }) => !keys.includes(key));
    readWaiting();
  }

  function enqueue(cell) {
    waiting.push(cell);
    if (!isReading) setTimeout(readWaiting); // when the cell is in the table
    isReading = true;
  }

  return (key, draw, drawError = unreadCell) => {
    const drawOutcome = ({ value, error }) => (error ? drawError(error) : draw(value));
    const last = known.get(key);
    const node = element("span", {}, last ? drawOutcome(last) : "…");
    if (last && isSettled(last) && Date.now() - last.at < freshMs) return node;
    node.ariaBusy = "true";
    enqueue({ key, node, drawOutcome });
    return node;
  };
}

const isSettled = ({ error }) => error === null || !isPassing(error);
