// Numbers and times as people read them.

import { createStore } from "./store.js";

const ZONE = "kraft.zone";
const TIME_MAX = 8e15; // a Date ends soon after
const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const UNITS = ["B", "kB", "MB", "GB", "TB", "PB"];
const PERIODS = [
  [86_400_000, "d"],
  [3_600_000, "h"],
  [60_000, "min"],
  [1000, "s"],
  [1, "ms"],
];

/** `12,345`; a dash for what is not known. */
export function count(value) {
  return value === null || value === undefined ? "–" : whole.format(value);
}

/** `1.5 MB`: decimal units, as the `kraft` command prints them. */
export function bytes(value) {
  if (value === null || value === undefined) return "–";
  let unit = 0;
  for (; value >= 1000 && unit < UNITS.length - 1; unit++) value /= 1000;
  return `${(unit || value < 10 ? short : whole).format(value)} ${UNITS[unit]}`;
}

/** `7 d`, `1.5 h`, `20 ms`: a measured time, rounded. */
export function duration(ms) {
  if (ms === null || ms === undefined) return "–";
  const [length, unit] = PERIODS.find(([length]) => ms >= length) ?? PERIODS.at(-1);
  return `${short.format(ms / length)} ${unit}`;
}

/** `7 d`, `1 d 1 h`, `1 s 500 ms`: a time that somebody has set, which is never rounded. */
export function exactDuration(ms) {
  if (!(ms >= 1)) return duration(ms);
  const parts = [];
  let restMs = Math.round(ms);
  for (const [length, unit] of PERIODS) {
    if (restMs >= length) parts.push(`${count(Math.floor(restMs / length))} ${unit}`);
    restMs %= length;
  }
  return parts.join(" ");
}

/** The zone that the user has chosen for all times, such as `Asia/Tokyo`; null for the browser's. */
export const storedZone = () => localStorage.getItem(ZONE);

/** The zone in which times are shown now: the stored one, or that of a shared address. */
export const timeZone = createStore(storedZone());

export function storeZone(zone) {
  zone ? localStorage.setItem(ZONE, zone) : localStorage.removeItem(ZONE);
  timeZone.set(zone);
}

let offsets = null;
timeZone.subscribe((zone) => {
  try {
    offsets = zone && new Intl.DateTimeFormat("en", { timeZone: zone, timeZoneName: "longOffset" });
  } catch {
    timeZone.set(null); // the browser does not know it
  }
});

/** How far the user's zone is ahead of UTC at this time. */
function offsetMs(ms) {
  if (!offsets) return -new Date(ms).getTimezoneOffset() * 60_000;
  const [, sign, hours = 0, minutes = 0] = /GMT(?:([+-])(\d+):(\d+))?/.exec(offsets.format(ms));
  return (sign === "-" ? -60_000 : 60_000) * (60 * hours + Number(minutes));
}

/** `2026-12-22 19:25:21.123`, in the user's zone; a dash for Kafka's -1. */
export function time(ms) {
  if (ms === null || ms === undefined || ms === -1) return "–";
  if (Math.abs(ms) > TIME_MAX) return String(ms);
  return new Date(ms + offsetMs(ms)).toISOString().replace("T", " ").replace("Z", "");
}

/** `2026-12-22 19:25:21 UTC+01:00`, for a time that stands where nothing else names the zone. */
export function zonedTime(ms) {
  if (ms === null || ms === undefined || ms === -1 || Math.abs(ms) > TIME_MAX) return time(ms);
  const aheadMs = offsetMs(ms);
  const offset = aheadMs ? `${aheadMs < 0 ? "-" : "+"}${new Date(Math.abs(aheadMs)).toISOString().slice(11, 16)}` : "";
  return `${time(ms).slice(0, -4)} UTC${offset}`;
}

/** The time of a `datetime-local` field, which is in the user's zone. */
export function timeOfInput(text) {
  const asUtc = Date.parse(`${text}Z`);
  return Number.isNaN(asUtc) ? NaN : asUtc - offsetMs(asUtc - offsetMs(asUtc));
}

/** The time of a text such as `2026-12-22T18:25:21Z`; null for all else, also for a time without a zone. */
export function instantOf(text) {
  const ms = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?(Z|[+-]\d\d:\d\d)$/.test(text) ? Date.parse(text) : NaN;
  return Number.isNaN(ms) ? null : ms;
}

/** `1,204`, `0.2`: how many a second. */
export function rate(value) {
  return value === null || value === undefined ? "–" : (value < 100 ? short : whole).format(value);
}

/** `1 record`, `1,204 records`. */
export function counted(number, noun) {
  return `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
}

/** Marks the text of a figure that is only a minimum. */
export const atLeast = (text, isLowerBound) => (isLowerBound && text !== "–" ? `≥ ${text}` : text);
