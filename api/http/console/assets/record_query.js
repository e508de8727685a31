// What the messages page reads: where from, and which records. The address has it, so that it can be shared.

import { element, select, show, update } from "./elements.js";
import { exactDuration, time, timeOfInput, timeZone } from "./format.js";

const PLACES = [
  ["newest", "Newest"],
  ["oldest", "Oldest"],
  [15, "Last 15 minutes"],
  [60, "Last hour"],
  [1440, "Last 24 hours"],
  ["offset", "From an offset"],
  ["time", "A range of time"],
];
const ROWS_MAX = 100_000;
const NUMBERED = ["offset", "time", "last"];
const FILTERS = [
  ["contains", "Text"],
  ["key", "Key"],
  ["json", "JSON field"],
  ["header", "Header"],
];
const SEARCHED_PLACES = { contains: ["key", "value"], key: ["key"], json: ["value"], header: [] };
const HINTS = {
  contains: "in key, value or headers",
  key: "the whole key",
  json: "customer.name:Ann or total>200",
  header: "trace:abc123",
};

/**
 * `partition`: a number, or null for all. `from`: newest, oldest, offset, time or last; `at` is its offset, time or minutes.
 * `until`: with a time, the first time that is left out, or null.
 * `filter` and `text`: what to search, as the API's parameters have it; no text searches nothing. `live`: follow what is written.
 * `rowsCount`: how many records to list, after More; null for one page.
 */
export function readQuery(address) {
  const filter = FILTERS.map(([name]) => name).find((name) => address.has(name)) ?? "contains";
  const live = address.get("live") === "1";
  const isNumber = (name) => !live && /^\d+$/.test(address.get(name) ?? "");
  const place = NUMBERED.find(isNumber);
  return {
    partition: address.has("partition") ? Number(address.get("partition")) : null,
    from: place ?? (address.get("from") === "oldest" && !live ? "oldest" : "newest"),
    at: place ? Number(address.get(place)) : null,
    until: place === "time" && isNumber("until") ? Number(address.get("until")) : null,
    filter,
    text: address.get(filter) ?? "",
    hasCase: address.get("case") === "1",
    live,
    rowsCount: isNumber("rows") ? Math.min(ROWS_MAX, Number(address.get("rows"))) || null : null,
  };
}

/** What `openPages` needs to read the records of a query now. */
export function viewOf(topic, { partition, from, at, until, filter, text, hasCase }) {
  const sinceTimes = { time: at, last: Math.max(0, Date.now() - 60_000 * at) };
  return {
    topic,
    partition,
    filter: text === "" ? {} : { [filter]: text, ignore_case: hasCase ? null : 1 },
    isBack: from === "newest" || from === "last",
    offset: from === "offset" ? at : null,
    sinceMs: sinceTimes[from] ?? null,
    untilMs: until,
  };
}

/** The parameters of the address for a query. Another query does not have the open record, or the rows of More. */
export function addressOfQuery({ partition, from, at, until, filter, text, hasCase, live }) {
  const none = {
    contains: null,
    key: null,
    json: null,
    header: null,
    offset: null,
    time: null,
    last: null,
    record: null,
    rows: null,
  };
  const place = NUMBERED.includes(from) ? { [from]: at } : {};
  return {
    ...none,
    partition,
    from: from === "oldest" ? from : null,
    ...place,
    until,
    [filter]: text,
    case: hasCase ? 1 : null,
    live: live ? 1 : null,
  };
}

/**
 * The controls. `change(next)` gets the partition or place that the user has changed, and applies `search()` with it.
 * Returns `{root, unapplied, search(), refresh()}`. `unapplied` names what the controls show and the list does not use,
 * and `refresh` is for changes by others.
 */
export function createQueryBar(partitions, query, change, signal) {
  const onPartition = (event) => change({ partition: event.target.value === "" ? null : Number(event.target.value) });
  const partition = select({ onchange: onPartition, "aria-label": "Partition" }, []);
  const place = createPlace(query, change, signal);
  const text = element("input", {
    type: "search",
    value: query.text,
    placeholder: HINTS[query.filter],
    "aria-label": "Search",
  });
  const filter = select({ "aria-label": "Search in", onchange: onFilter }, FILTERS, query.filter);
  const hasCase = element("input", { type: "checkbox", checked: query.hasCase, onchange: () => change({}) });
  const unapplied = element("div", { role: "status" });
  const search = () => ({ filter: filter.value, text: text.value, hasCase: hasCase.checked });
  text.addEventListener("search", () => text.value === "" && query.text !== "" && change({})); // its × was clicked

  function onFilter() {
    text.placeholder = HINTS[filter.value];
    if (text.value !== "") change({});
  }

  function onSubmit(event) {
    event.preventDefault();
    change({});
  }

  function showUnapplied() {
    const reason = place.whyUnapplied() || (text.value !== query.text && "press Enter to search");
    const remark = reason ? `Not applied yet: ${reason}.` : timeAdvice(query.text);
    update(unapplied, remark && element("small", { class: "warning-text" }, remark));
    unapplied.hidden = !remark;
  }

  function refresh() {
    const options = [["", "All partitions"], ...partitions.map((one) => [one.id, `Partition ${one.id}`])];
    show(partition, [...select({}, options).children]).value = query.partition ?? "";
    place.refresh();
    showUnapplied();
  }

  const root = element(
    "form",
    { class: "toolbar query", noValidate: true, onsubmit: onSubmit },
    partition,
    place.root,
    element("span", { class: "joined" }, filter, text, element("button", {}, "Search")),
    element("label", { class: "check" }, hasCase, "Match case"),
  );
  // A part of a date causes no `input` event.
  for (const type of ["input", "change", "search", "submit", "keyup", "focusout"])
    root.addEventListener(type, showUnapplied);
  refresh();
  return { root, unapplied, search, refresh };
}

/** Says if the search looks at a part that the list shows in another form. `decoderOf(place)` names that form, or is null. */
export function decoderAdvice({ filter, text }, decoderOf) {
  const places = text === "" ? [] : SEARCHED_PLACES[filter].filter(decoderOf);
  if (places.length === 0) return null;
  const forms = places.map((place) => `${place}s as ${decoderOf(place)}`).join(" and ");
  return `The list shows ${forms}, but a search can't see that. It reads only text, JSON and what has a schema, so it may miss records.`;
}

/** A column shows a time in the user's zone, but a search reads the record. Returns null for a text without such a time. */
function timeAdvice(text) {
  const [, date, clock] = /(\d{4}-\d\d-\d\d) (\d\d:\d\d:\d\d)/.exec(text) ?? [];
  const ms = date ? timeOfInput(`${date}T${clock}`) : NaN;
  if (Number.isNaN(ms)) return null;
  const inUtc = new Date(ms).toISOString().slice(0, -5);
  return `A search matches a time as the record has it, and not as a column shows it. For Avro, search the text ${inUtc}.`;
}

function createPlace(query, change, signal) {
  const go = (from, at, until = null) => change({ from, at, until, live: false });
  const offset = element("input", {
    type: "number",
    min: "0",
    placeholder: "Offset",
    "aria-label": "Offset",
    onchange: () => offset.value && offset.validity.valid && go("offset", Number(offset.value)),
  });
  const timeInput = (label) =>
    element("input", { type: "datetime-local", step: "1", "aria-label": label, onchange: onTimes });
  const since = timeInput("Time");
  const until = timeInput("Until");
  const parts = {
    offset,
    time: element("span", { class: "toolbar" }, since, element("label", { class: "check" }, "to before", until)),
  };

  const hasPartialTime = () => since.validity.badInput || until.validity.badInput;

  function whyUnapplied() {
    if (chooser.value === "time" && hasPartialTime()) return "enter both a date and a time";
    if (chooser.value === "time") return query.from !== "time" && "enter a range of time";
    const isApplied = query.from === "offset" && offset.valueAsNumber === query.at;
    return chooser.value === "offset" && !isApplied && "enter an offset, and press Enter";
  }

  /** An empty field leaves its end of the range open. */
  function onTimes() {
    if (hasPartialTime()) return;
    const [sinceMs, untilMs] = [since, until].map(({ value }) => (value ? Math.max(0, timeOfInput(value)) : null));
    if (!Number.isNaN(sinceMs + untilMs)) go("time", sinceMs ?? 0, untilMs);
  }

  function showPart(from) {
    for (const [name, part] of Object.entries(parts)) part.hidden = name !== from;
  }

  function choosePlace(from) {
    showPart(from);
    if (from === "offset") offset.focus();
    else if (from === "time") since.focus();
    else if (/^\d/.test(from)) go("last", Number(from));
    else go(from, null);
  }

  function showTimes() {
    const asInput = (ms) => (ms ? time(ms).replace(" ", "T") : "");
    since.value = asInput(query.from === "time" && query.at);
    until.value = asInput(query.until);
  }

  function refresh() {
    chooser.value = query.from === "last" ? query.at : query.from;
    offset.value = query.from === "offset" ? query.at : "";
    showPart(query.from);
    showTimes();
  }

  const isOther = query.from === "last" && !PLACES.some(([minutes]) => minutes === query.at);
  const places = isOther ? [...PLACES, [query.at, `Last ${exactDuration(60_000 * query.at)}`]] : PLACES;
  const chooser = select({ "aria-label": "From", onchange: () => choosePlace(chooser.value) }, places);
  signal.addEventListener("abort", timeZone.subscribe(showTimes));
  return { root: [chooser, ...Object.values(parts)], whyUnapplied, refresh };
}
