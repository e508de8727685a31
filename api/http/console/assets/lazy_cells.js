// Cells whose content takes a request of its own. A table draws only the rows in view, and so only theirs is asked for.

import { element, show } from "./elements.js";

const KEPT_MAX = 2000;

/**
 * `read(keys)` returns a value for each of at most `together` keys. Returns `cell(key, draw)`, which makes a node that
 * shows `draw(value)` as soon as that is known; the value is null if the request has failed.
 */
export function createLazyCells({ read, together, freshMs }) {
  const known = new Map(); // {value, at} by key
  let waiting = []; // {key, node, draw}
  let isReading = false;

  async function readWaiting() {
    waiting = waiting.filter(({ node }) => node.isConnected);
    const keys = [...new Set(waiting.map(({ key }) => key))].slice(0, together);
    isReading = keys.length > 0;
    if (!isReading) return;
    const values = await read(keys).catch(() => []);
    if (known.size > KEPT_MAX) known.clear();
    keys.forEach((key, index) => known.set(key, { value: values[index] ?? null, at: Date.now() }));
    for (const { key, node, draw } of waiting.filter(({ key }) => keys.includes(key))) {
      show(node, draw(known.get(key).value));
      node.ariaBusy = null;
    }
    waiting = waiting.filter(({ key }) => !keys.includes(key));
    readWaiting();
  }

  return (key, draw) => {
    const last = known.get(key);
    const node = element("span", {}, last ? draw(last.value) : "…");
    if (last && Date.now() - last.at < freshMs) return node;
    node.ariaBusy = "true";
    waiting.push({ key, node, draw });
    if (!isReading) setTimeout(readWaiting); // when the cell is in the table
    isReading = true;
    return node;
  };
}
