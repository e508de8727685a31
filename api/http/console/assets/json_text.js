// JSON as text, so that long numbers keep their digits and fields their order. There is no recursion: documents may be
// deeper than any stack.

const FIELD_DEPTH_MAX = 8;

/** Yields `[kind, from, to]`, also for a document that was cut off. */
export function* tokensOf(text, start = 0) {
  const word = /[^\s,:[\]{}"]+/y;
  for (let at = start; at < text.length;) {
    const character = text[at];
    let to = at + 1;
    let kind = null;
    if (character === '"') {
      do to = text.indexOf('"', to) + 1;
      while (to > 0 && isEscaped(text, to - 1));
      if (to === 0) to = text.length;
      kind = "string";
    } else if (character === "{" || character === "[") kind = "open";
    else if (character === "}" || character === "]") kind = "close";
    else if (character === ",") kind = "comma";
    else if (character === ":") kind = "colon";
    else {
      word.lastIndex = at;
      if (word.test(text)) [kind, to] = ["word", word.lastIndex];
    }
    if (kind !== null) yield [kind, at, to];
    at = to;
  }
}

function isEscaped(text, quote) {
  let backslashes = 0;
  while (text[quote - 1 - backslashes] === "\\") backslashes++;
  return backslashes % 2 === 1;
}

/** Where the value ends that begins at `start`. */
export function endOfValue(text, start) {
  let depth = 0;
  for (const [kind, , to] of tokensOf(text, start)) {
    depth += (kind === "open") - (kind === "close");
    if (depth === 0) return to;
  }
  return text.length;
}

/** Yields `{steps, from, to}` of each whole value within a document; `steps` are names, and the numbers of elements. */
export function* fieldsOf(text) {
  const open = []; // {from, step}; in an object the step is null until a name has come
  const steps = () => open.map((one) => one.step);
  for (const [kind, from, to] of tokensOf(text)) {
    const inner = open.at(-1);
    if (kind === "open") open.push({ from, step: text[from] === "[" ? 0 : null });
    else if (!inner) return;
    else if (kind === "comma") inner.step = typeof inner.step === "number" ? inner.step + 1 : null;
    else if (kind === "string" && inner.step === null) inner.step = stringOf(text.slice(from, to));
    else if (kind !== "colon") {
      const start = kind === "close" ? open.pop().from : from;
      const isWhole = kind === "close" || to < text.length;
      if (isWhole && open.length > 0 && open.length <= FIELD_DEPTH_MAX) yield { steps: steps(), from: start, to };
    }
  }
}

/** The text of a JSON string; any other token as it is. */
export function stringOf(token) {
  try {
    return token[0] === '"' ? JSON.parse(token) : token;
  } catch {
    return token;
  }
}

export function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** Whether a text begins as an object or a list does. */
export const beginsAsDocument = (text) => /^\s*[{[]/.test(text);

/**
 * The lines of a valid document: `{depth, part: [start, end], closes}`; `part` is of the text, and `closes` is the index
 * of the line that closes what this one opens.
 */
export function linesOf(text) {
  const lines = [];
  const open = []; // indexes of lines
  let start = -1;
  let end = 0;
  let hasOpened = false;

  function finish() {
    if (start >= 0) lines.push({ depth: open.length, part: [start, end], closes: 0 });
    start = -1;
  }

  for (const [kind, from, to] of tokensOf(text)) {
    if (hasOpened && kind !== "close") {
      finish();
      open.push(lines.length - 1);
    } else if (kind === "close" && !hasOpened) {
      finish();
      lines[open.pop()].closes = lines.length;
    }
    hasOpened = kind === "open";
    if (start < 0) start = from;
    end = to;
    if (kind === "comma") finish();
  }
  finish();
  return lines;
}

export const INDENTED_MAX = 40;

/** A valid document with a line for each value. */
export function indented(text) {
  const spaced = (part) =>
    [...tokensOf(part)].map(([kind, from, to]) => (kind === "colon" ? ": " : part.slice(from, to))).join("");
  return linesOf(text)
    .map(({ depth, part }) => "  ".repeat(Math.min(depth, INDENTED_MAX)) + spaced(text.slice(...part)))
    .join("\n");
}
