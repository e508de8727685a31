// Names that may not fit into their column.

import { element, withEdges } from "./elements.js";

const WHOLE_MAX = 16;
const END_LENGTH = 8;

/** A name that is cut in its middle if it must be, because similar names mostly differ at their end. Its tooltip has all. */
export function longName(name) {
  const shown = withEdges(name);
  const characters = [...shown];
  if (characters.length <= WHOLE_MAX) return element("span", { title: shown }, shown);
  const parts = [characters.slice(0, -END_LENGTH), characters.slice(-END_LENGTH)];
  return element(
    "span",
    { class: "long-name", title: shown },
    parts.map((part) => element("span", {}, part.join(""))),
  );
}
