// What the messages page reads: where from, and which records. The address has it, so that it can be shared.

import { element, select } from "./elements.js";
import { duration, time, timeOfInput, timeZone } from "./format.js";

const PLACES = [
  ["newest", "Newest"],
  ["oldest", "Oldest"],
  [15, "Last 15 minutes"],
  [60, "Last hour"],
  [1440, "Last 24 hours"],
  ["offset", "From an offset"],
  ["time", "From a time"],
];
const NUMBERED = ["offset", "time", "last"];
const FILTERS = [
  ["contains", "Text"],
  ["key", "Key"],
  ["json", "JSON field"],
  ["header", "Header"],
];
const HINTS = {
  contains: "in key, value or headers",
  key: "the whole key",
  json: "customer.name:Ann or total>200",
  header: "trace:abc123",
};

/**
 * `partition`: a number, or null for all. `from`: newest, oldest, offset, time or last; `at` is its offset, time or minutes.
 * `filter` and `text`: what to search, as the API's parameters have it; no text searches nothing. `live`: follow what is written.
 */
export function readQuery(address) {
  const filter = FILTERS.map(([name]) => name).find((name) => address.has(name)) ?? "contains";
  const place = NUMBERED.find((name) => /^\d+$/.test(address.get(name) ?? ""));
  return {
    partition: address.has("partition") ? Number(address.get("partition")) : null,
    from: place ?? (address.get("from") === "oldest" ? "oldest" : "newest"),
    at: place ? Number(address.get(place)) : null,
    filter,
    text: address.get(filter) ?? "",
    hasCase: address.get("case") === "1",
    live: address.get("live") === "1",
  };
}

/** Whether the newest records come first. */
export const isBackwards = ({ from }) => from === "newest" || from === "last";

/** The search as the API has it. */
export const filterOf = ({ filter, text, hasCase }) =>
  text === "" ? {} : { [filter]: text, ignore_case: hasCase ? null : 1 };

/** The parameters of the address for a query. Another query does not have the open record. */
export function addressOfQuery({ partition, from, at, filter, text, hasCase, live }) {
  const none = {
    contains: null,
    key: null,
    json: null,
    header: null,
    offset: null,
    time: null,
    last: null,
    record: null,
  };
  const place = NUMBERED.includes(from) ? { [from]: at } : {};
  return {
    ...none,
    partition,
    from: from === "oldest" ? from : null,
    ...place,
    [filter]: text,
    case: hasCase ? 1 : null,
    live: live ? 1 : null,
  };
}

/** The controls. `change(next)` gets what the user has changed. */
export function createQueryBar(partitions, query, change, signal) {
  const onPartition = (event) => change({ partition: event.target.value === "" ? null : Number(event.target.value) });
  const numbers = partitions.map((one) => [one.id, `Partition ${one.id}`]);
  const partition = select(
    { onchange: onPartition, "aria-label": "Partition" },
    [["", "All partitions"], ...numbers],
    query.partition ?? "",
  );
  const text = element("input", {
    type: "search",
    value: query.text,
    placeholder: HINTS[query.filter],
    "aria-label": "Search",
  });
  const filter = select(
    { "aria-label": "Search in", onchange: () => (text.placeholder = HINTS[filter.value]) },
    FILTERS,
    query.filter,
  );
  const search = () => change({ filter: filter.value, text: text.value, hasCase: hasCase.checked });
  const hasCase = element("input", { type: "checkbox", checked: query.hasCase, onchange: search });
  text.addEventListener("search", () => text.value === "" && query.text !== "" && search()); // its × was clicked

  function onSubmit(event) {
    event.preventDefault();
    search();
  }

  return element(
    "form",
    { class: "toolbar query", onsubmit: onSubmit },
    partition,
    createPlace(query, change, signal),
    element("span", { class: "joined" }, filter, text, element("button", {}, "Search")),
    element("label", { class: "check" }, hasCase, "Match case"),
  );
}

function createPlace(query, change, signal) {
  const chosen = (from) => (query.from === from ? query.at : null);
  const go = (from, at) => change({ from, at, live: false });
  const inputs = {
    offset: element("input", {
      type: "number",
      min: "0",
      placeholder: "Offset",
      "aria-label": "Offset",
      value: chosen("offset") ?? "",
      onchange: ({ target }) => target.value && go("offset", Number(target.value)),
    }),
    time: element("input", {
      type: "datetime-local",
      step: "1",
      "aria-label": "Time",
      onchange: ({ target }) => target.value && go("time", timeOfInput(target.value)),
    }),
  };

  function choosePlace(from) {
    for (const [name, input] of Object.entries(inputs)) input.hidden = name !== from;
    if (inputs[from]) inputs[from].focus();
    else if (/^\d/.test(from)) go("last", Number(from));
    else go(from, null);
  }

  for (const [name, input] of Object.entries(inputs)) input.hidden = name !== query.from;
  const first = chosen("last") ?? query.from;
  const places = PLACES.some(([one]) => one === first)
    ? PLACES
    : [...PLACES, [first, `Last ${duration(60_000 * first)}`]];
  const showTime = () => chosen("time") !== null && (inputs.time.value = time(query.at).slice(0, 19).replace(" ", "T"));
  signal.addEventListener("abort", timeZone.subscribe(showTime));
  return [
    select({ "aria-label": "From", onchange: ({ target }) => choosePlace(target.value) }, places, first),
    ...Object.values(inputs),
  ];
}
