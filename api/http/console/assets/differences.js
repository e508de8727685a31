// The lines in which two texts differ, by the algorithm of Eugene Myers (1986).

import { element } from "./elements.js";
import { counted } from "./format.js";
import { createLines } from "./lines.js";

const EDITS_MAX = 2000;
const AROUND = 4; // equal lines beside a change
const KINDS = { "+": "added", "-": "removed" };

/** Returns `[sign, line]` for all lines, the sign being " ", "-" or "+". A comma at the end of a line does not count. */
export function differencesOf(before, after) {
  const [a, b] = [before, after].map((lines) => lines.map((line) => line.replace(/,$/, "")));
  const rounds = []; // after each number of edits: how far in `a` the best path on each diagonal gets
  const reach = (edits, diagonal) => rounds[edits]?.[(diagonal + edits) / 2] ?? -1;
  const isInsertion = (edits, diagonal) => reach(edits - 1, diagonal - 1) < reach(edits - 1, diagonal + 1);
  const last = a.length - b.length;
  for (let edits = 0; reach(edits - 1, last) < a.length; edits++) {
    if (edits > EDITS_MAX) return [...before.map((line) => ["-", line]), ...after.map((line) => ["+", line])];
    rounds.push(
      Int32Array.from({ length: edits + 1 }, (_, index) => {
        const diagonal = 2 * index - edits;
        let x = isInsertion(edits, diagonal) ? reach(edits - 1, diagonal + 1) : reach(edits - 1, diagonal - 1) + 1;
        while (x < a.length && a[x] === b[x - diagonal]) x++;
        return x;
      }),
    );
  }
  const found = [];
  for (let [edits, diagonal, x] = [rounds.length - 1, last, a.length]; edits >= 0; edits--) {
    const isAdded = isInsertion(edits, diagonal);
    const start = isAdded ? reach(edits - 1, diagonal + 1) : reach(edits - 1, diagonal - 1) + 1;
    while (x > start) found.push([" ", after[--x - diagonal]]);
    if (edits > 0) found.push(isAdded ? ["+", after[x - diagonal - 1]] : ["-", before[--x]]);
    diagonal += isAdded ? 1 : -1;
  }
  return found.reverse();
}

/** The changes with some lines around them. */
export function createDifferences(before, after) {
  const all = differencesOf(before.split("\n"), after.split("\n"));
  const added = all.filter(([sign]) => sign === "+").length;
  const removed = all.filter(([sign]) => sign === "-").length;
  if (added + removed === 0) return element("p", { class: "muted" }, "The texts are the same.");
  const shown = [];
  all.forEach((line, index) => {
    if (all.slice(Math.max(0, index - AROUND), index + AROUND + 1).some(([sign]) => sign !== " ")) shown.push(line);
    else if (typeof shown.at(-1) === "number") shown[shown.length - 1]++;
    else shown.push(1);
  });
  const view = createLines("Differences", (index) => {
    if (typeof shown[index] === "number")
      return element("div", { class: "muted" }, `  ⋯ ${counted(shown[index], "equal line")}`);
    const [sign, line] = shown[index];
    return element("div", { class: KINDS[sign] }, `${sign} ${line}`);
  });
  view.setCount(shown.length);
  return [element("small", {}, `${counted(added, "line")} added, ${counted(removed, "line")} removed`), view.root];
}
