// Numbers and times as people read them.

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
const PERIODS = [[86_400_000, "d"], [3_600_000, "h"], [60_000, "min"], [1000, "s"]];

/** `12,345`; a dash for what is not known. */
export function count(value) {
  return value === null || value === undefined ? "–" : whole.format(value);
}

/** `1.5 MiB`. */
export function bytes(value) {
  if (value === null || value === undefined) return "–";
  let unit = 0;
  for (; value >= 1024 && unit < UNITS.length - 1; unit++) value /= 1024;
  return `${(unit || value < 10 ? short : whole).format(value)} ${UNITS[unit]}`;
}

/** `7 d`, `1.5 h`, `20 ms`. */
export function duration(ms) {
  if (ms === null || ms === undefined) return "–";
  const [length, unit] = PERIODS.find(([length]) => ms >= length) ?? [1, "ms"];
  return `${short.format(ms / length)} ${unit}`;
}

/** `2026-12-22 19:25:21.123`, in the browser's time zone. */
export function time(ms) {
  if (ms === null || ms === undefined || ms < 0) return "–";
  const date = new Date(ms);
  if (Number.isNaN(date.getTime())) return String(ms);
  const local = new Date(ms - date.getTimezoneOffset() * 60_000);
  return local.toISOString().replace("T", " ").replace("Z", "");
}

/** `1,204`, `0.2`: how many a second. */
export function rate(value) {
  return value === null || value === undefined ? "–" : (value < 100 ? short : whole).format(value);
}

/** `1 record`, `1,204 records`. */
export function counted(number, noun) {
  return `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
}
