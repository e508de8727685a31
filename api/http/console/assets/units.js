// Units in the values of settings, such as `30d` and `1GB`: those of the `kraft` command, and what the console prints.

const DURATION = /((?:[1-9]\d{0,2}(?:,\d{3}){1,3}|\d{1,12})(?:\.\d{1,6})?)\s*([a-z]+)\s*/gi;
const UNITS_MS = [
  [/^(ms|milliseconds?)$/i, 1],
  [/^(s|secs?|seconds?)$/i, 1000],
  [/^(m|mins?|minutes?)$/i, 60_000],
  [/^(h|hours?)$/i, 3_600_000],
  [/^(d|days?)$/i, 86_400_000],
  [/^(w|weeks?)$/i, 604_800_000],
];
const SIZE = /^(\d{1,12}(?:\.\d{1,6}(?=\s*[kmgt]))?)\s*(?:([kmgt])(i)?)?b?$/i;
const POWERS = { k: 1, m: 2, g: 3, t: 4 };

/** What a setting counts, by its name: "ms", "bytes", "bytes/s", or null if it takes no unit. */
export function unitOf(name) {
  if (name.endsWith(".ms")) return "ms";
  if (/\.(bytes|buffer\.size|receive\.size)$/.test(name)) return "bytes";
  return /\.(bytes\.per\.second|throttled\.rate)$/.test(name) ? "bytes/s" : null;
}

/** Returns the value in milliseconds or bytes. Any other text stays as it is, so that the node says what is wrong. */
export function withoutUnit(name, text) {
  const unit = unitOf(name);
  if (unit === null) return text;
  const amount = unit === "bytes/s" ? text.trim().replace(/\/s$/i, "") : text.trim();
  const number = unit === "ms" ? parseMilliseconds(amount) : parseBytes(amount);
  return Number.isSafeInteger(number) ? String(number) : text;
}

/**
 * Adds up a duration such as `1h30m`, `1 h 30 min` or `30 days`. Returns null for any other text, for `6M`, which could
 * mean months, and for units that do not fall.
 */
export function parseMilliseconds(text) {
  if (text === "" || text.replace(DURATION, "") !== "") return null;
  let totalMs = 0;
  let previousUnitMs = Infinity;
  for (const [, number, unit] of text.matchAll(DURATION)) {
    const unitMs = UNITS_MS.find(([names]) => names.test(unit))?.[1];
    if (unitMs === undefined || unit === "M" || unitMs >= previousUnitMs) return null;
    totalMs += number.replaceAll(",", "") * unitMs;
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
