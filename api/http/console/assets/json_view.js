// A JSON document, coloured and folded. The text is shown as it is written, so that long numbers keep their digits.

import { element } from "./elements.js";
import { count, instantOf, time } from "./format.js";
import { INDENTED_MAX, linesOf, tokensOf } from "./json_text.js";
import { createLines } from "./lines.js";
import { marked } from "./matches.js";

const TEXT_MAX = 2000;

/** `matches`: ranges of the text to mark. */
export function createJsonView(text, matches = []) {
  const lines = linesOf(text);
  const folded = new Set();
  let shown = [];

  const view = createLines("JSON", (at) => {
    const index = shown[at];
    const line = lines[index];
    const isFolded = folded.has(index);
    const fold =
      line.closes > 0 &&
      element(
        "button",
        {
          type: "button",
          class: "fold",
          "aria-expanded": String(!isFolded),
          "aria-label": "Fold",
          onclick: () => toggle(index),
        },
        isFolded ? "▸" : "▾",
      );
    const rest = isFolded && [
      element("span", { class: "muted" }, ` … ${count(line.closes - index - 1)} lines `),
      coloured(lines[line.closes].part),
    ];
    const indent = { paddingLeft: `${2 + 2 * Math.min(line.depth, INDENTED_MAX)}ch` };
    return element("div", { style: indent }, fold, coloured(line.part), rest);
  });

  /** The nodes of a line. A time is followed by the same in the user's zone. */
  function coloured([start, end]) {
    const tokens = [...tokensOf(text.slice(start, end))].map(([kind, from, to]) => [kind, start + from, start + to]);
    let instant = null;
    const nodes = tokens.map(([kind, from, to], index) => {
      if (kind === "colon") return ": ";
      const content = [
        marked(text, matches, from, Math.min(to, from + TEXT_MAX)),
        to - from > TEXT_MAX && `… ${count(to - from)} characters`,
      ];
      if (kind === "word") return element("span", { class: "json-word" }, content);
      if (kind !== "string") return content;
      instant = instantOf(text.slice(from + 1, to - 1));
      return element("span", { class: tokens[index + 1]?.[0] === "colon" ? "json-key" : "json-text" }, content);
    });
    return [nodes, instant !== null && element("time", {}, time(instant))];
  }

  function toggle(index) {
    if (!folded.delete(index)) folded.add(index);
    layOut();
  }

  function layOut() {
    shown = [];
    for (let index = 0; index < lines.length; index++) {
      shown.push(index);
      if (folded.has(index)) index = lines[index].closes;
    }
    view.setCount(shown.length);
  }

  layOut();
  if (matches.length) view.reveal(lines.findIndex(({ part }) => part[1] > matches[0][0]));
  return view.root;
}
