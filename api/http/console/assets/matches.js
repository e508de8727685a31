// Where a text has what was searched. The node decides which records match; this only finds the places to mark.

import { asSigns, element, innerRange } from "./elements.js";
import { beginsAsDocument, fieldsOf, stringOf } from "./json_text.js";

const MATCHES_MAX = 1000;
const CONDITION = /^((?:"[^"]*"|'[^']*'|[^:=!<>])*)(!=|[<>]=?|[:=]+)?(.*)$/s;

/** Returns ranges `[from, to]`, in order. `place`: "key", "value" or "header"; `name` is that of a header. */
export function matchesIn(text, { filter, text: wanted, hasCase }, place, name = "") {
  const fold = (one) => (hasCase ? one : one.toLowerCase());
  if (wanted === "") return [];
  if (filter === "contains") return placesOf(wanted, text, hasCase);
  if (filter === "key") return place === "key" ? [[0, text.length]] : [];
  const [, path, operator, value] = CONDITION.exec(wanted).map((part = "") => fold(part.trim()));
  if (filter === "header") return place === "header" && fold(name) === unquoted(path) ? [[0, text.length]] : [];
  if (place !== "value" || !beginsAsDocument(text)) return [];
  const names = path
    .replace(/^\$\.?|["']|\[(-?\d+|\*)\]/g, "")
    .split(/[.[\]]+/)
    .filter((step) => !/^(-?\d+|\*|)$/.test(step))
    .join(".");
  const fields = [];
  for (const { steps, from, to } of fieldsOf(text)) {
    const isNamed = fold(steps.filter((step) => typeof step === "string").join(".")) === names;
    if (isNamed && from >= (fields.at(-1)?.[1] ?? 0) && fields.push([from, to]) === MATCHES_MAX) break;
  }
  const meeting = fields.filter(([from, to]) => meets(fold(stringOf(text.slice(from, to))), operator, unquoted(value)));
  return meeting.length ? meeting : fields;
}

const unquoted = (text) => text.replace(/^(["'])(.*)\1$/s, "$2");

function meets(found, operator, wanted) {
  const difference = found - wanted;
  if (operator[0] === "<") return difference < 0 || (operator === "<=" && difference === 0);
  if (operator[0] === ">") return difference > 0 || (operator === ">=" && difference === 0);
  return (found === wanted || difference === 0) !== (operator === "!=");
}

/** Also where JSON has escaped it: `Zürich` is in `Z\u00fcrich`. */
function placesOf(wanted, text, hasCase) {
  const literal = (part) => part.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
  const escaped = (one) => (one === '"' ? one : `u${one.charCodeAt(0).toString(16).padStart(4, "0")}`);
  const cases = (one) => [...new Set(hasCase ? [one] : [one.toLowerCase(), one.toUpperCase()])];
  const spellings = wanted
    .split("")
    .map((one) => `(?:${literal(one)}|\\\\{1,7}(?:${cases(one).map(escaped).join("|")}))`);
  const found = [];
  for (const match of text.matchAll(new RegExp(spellings.join(""), hasCase ? "g" : "gi"))) {
    if (found.push([match.index, match.index + match[0].length]) === MATCHES_MAX) break;
  }
  return found;
}

/** The nodes of a part of a text, with its matches marked. */
export function marked(text, matches, start = 0, end = text.length) {
  const nodes = [];
  let at = start;
  for (const [from, to] of matches) {
    if (to <= at || from >= end) continue;
    const first = Math.max(from, at);
    nodes.push(text.slice(at, first), element("mark", {}, text.slice(first, (at = Math.min(to, end)))));
  }
  return [...nodes, text.slice(at, end)];
}

/** As `marked`, for a list: the white space at the beginning and the end of the whole text is shown as signs. */
export function markedWithEdges(text, matches, start = 0, end = text.length) {
  const [from, to] = innerRange(text).map((at) => Math.min(Math.max(at, start), end));
  const signs = (part) => part !== "" && element("span", { class: "muted" }, asSigns(part));
  return [signs(text.slice(start, from)), marked(text, matches, from, to), signs(text.slice(to, end))];
}
