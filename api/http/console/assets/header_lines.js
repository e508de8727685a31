// The headers of a record as lines of a form: `name: text`, `name=text`, `name:: base64`, or a name without a value.

import { visible, withEdges } from "./elements.js";
import { fromBase64, textOf, toBase64 } from "./octets.js";

const WITH_COLONS = /^([\w.-]+(?::[\w.-]+)+)(::?) (.*)$/s;
const BASE64 = /^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/;
const FIRST_SEPARATOR = /^(.*?)(::|[:=])(.*)$/s;

export function lineOf({ name, value }) {
  const shownName = withEdges(visible(name)).replaceAll("\n", "‹0a›");
  if (value === null) return shownName;
  const text = textOf(fromBase64(value));
  const isPlain = text !== null && withEdges(visible(text)) === text && !text.includes("\n");
  return isPlain ? `${shownName}: ${text}` : `${shownName}:: ${value}`;
}

/** Returns the headers of these lines. A line that still shows one of the `originals` stands for exactly that header. */
export function parseHeaders(text, originals) {
  const unused = Map.groupBy(originals, lineOf);
  return text.split("\n").flatMap((line) => unused.get(line)?.shift() ?? (line.trim() ? parseHeader(line) : []));
}

/**
 * The first `:` or `=` ends the name, and white space around both parts is left out. Only before a colon with a space
 * may a name have colons of its own, as in `urn:trace:id: 7`.
 */
function parseHeader(line) {
  const [, name = line, separator, value] = WITH_COLONS.exec(line.trim()) ?? FIRST_SEPARATOR.exec(line) ?? [];
  if (name.trim() === "") throw new Error(`Headers has a line without a name: ${line}`);
  if (!separator) return { name: name.trim(), value: null };
  const text = value.trim();
  if (separator === "::" && !BASE64.test(text))
    throw new Error(
      `Headers has a line in which no base64 follows the two colons. For a text, write one colon: ${line}`,
    );
  return { name: name.trim(), value: separator === "::" ? text : toBase64(new TextEncoder().encode(text)) };
}
