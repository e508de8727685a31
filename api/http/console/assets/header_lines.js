// The headers of a record as lines of a form: `name: text`, `name=text`, `name:: base64`, or a name without a value.

import { visible } from "./elements.js";
import { fromBase64, textOf, toBase64 } from "./octets.js";

export function lineOf({ name, value }) {
  const shownName = visible(name).replaceAll("\n", "‹0a›");
  if (value === null) return shownName;
  const text = textOf(fromBase64(value));
  const isPlain = text !== null && visible(text) === text && !text.includes("\n");
  return isPlain ? `${shownName}: ${text}` : `${shownName}:: ${value}`;
}

/** Returns the headers of these lines. A line that still shows one of the `originals` stands for exactly that header. */
export function parseHeaders(text, originals) {
  const unused = Map.groupBy(originals, lineOf);
  return text.split("\n").flatMap((line) => unused.get(line)?.shift() ?? (line.trim() ? parseHeader(line) : []));
}

/** A name may have colons, as `urn:trace:id` does, so a colon without a space separates only if nothing else does. */
function parseHeader(line) {
  const [, name, separator, value] = /^(.*?)(::? |=)(.*)$/s.exec(line) ?? /^(.*?)(::?)(.*)$/s.exec(line) ?? [];
  if (!separator) return { name: line, value: null };
  return { name, value: separator.startsWith("::") ? value.trim() : toBase64(new TextEncoder().encode(value)) };
}
