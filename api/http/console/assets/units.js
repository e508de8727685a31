// Units in the values of settings, such as `30d` and `1GB`, by the rules of the `kraft` command.

const DURATION = /(\d{1,12}(?:\.\d{1,6})?)\s*(ms|s|m|h|d|w)/gi;
const UNIT_MS = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000, w: 604_800_000 };
const SIZE = /^(\d{1,12}(?:\.\d{1,6}(?=\s*[kmgt]))?)\s*(?:([kmgt])(i)?)?b?$/i;
const POWERS = { k: 1, m: 2, g: 3, t: 4 };

export const takesUnit = (name) => /\.(ms|bytes)$/.test(name);

/** Returns the value in milliseconds or bytes. Any other text stays as it is, so that the node says what is wrong. */
export function withoutUnit(name, text) {
  if (!takesUnit(name)) return text;
  const number = name.endsWith(".ms") ? parseMilliseconds(text.trim()) : parseBytes(text.trim());
  return Number.isSafeInteger(number) ? String(number) : text;
}

/** Adds up a duration such as `1h30m`. Returns null for `6M`, which could mean months, and for units that do not fall. */
export function parseMilliseconds(text) {
  if (text === "" || text.replace(DURATION, "") !== "") return null;
  let totalMs = 0;
  let previousUnitMs = Infinity;
  for (const [, number, unit] of text.matchAll(DURATION)) {
    const unitMs = UNIT_MS[unit.toLowerCase()];
    if (unit === "M" || unitMs >= previousUnitMs) return null;
    totalMs += number * unitMs;
    previousUnitMs = unitMs;
  }
  return Math.round(totalMs);
}

function parseBytes(text) {
  const match = SIZE.exec(text);
  if (match === null) return null;
  const [, number, prefix = "", isBinary] = match;
  const base = isBinary ? 1024 : 1000;
  return Math.floor(number * base ** (POWERS[prefix.toLowerCase()] ?? 0));
}
