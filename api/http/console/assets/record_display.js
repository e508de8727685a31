// How the list shows records: the decoders of key and value, fields as columns, sorting and the time zone.
//
// The address has all of that, so that it can be shared. For an address with none of it, the browser remembers the
// decoders and columns of each topic.

import { HOME } from "./addresses.js";
import { DECODERS } from "./decoders.js";
import { openForm } from "./dialog.js";
import { element, searchBox, select } from "./elements.js";
import { storedZone, storeZone, timeZone } from "./format.js";

const NAMES = ["key_as", "value_as", "column", "zone"];
const LOCAL_ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;
const NO_RECORDS = "The fields come from the listed records, and the list is empty. Change or clear its search first.";
const NO_FIELDS =
  "No field was found. A column needs JSON or a schema, and a field that ends within the first 4 KiB of the value.";
const storageKey = (topic) => `kraft.display ${HOME} ${topic}`;

/** Returns `{key, value, columns, sort}`: two names of `DECODERS`, the paths of fields, and the `sort` of a table. */
export function readDisplay(topic, address) {
  const given = NAMES.some((name) => address.has(name))
    ? address
    : new URLSearchParams(localStorage.getItem(storageKey(topic)) ?? "");
  const decoder = (name) => DECODERS.find(([one]) => one === given.get(name))?.[0] ?? "auto";
  const sort = address.has("sort") ? { title: address.get("sort"), isDescending: address.has("descending") } : null;
  return { key: decoder("key_as"), value: decoder("value_as"), columns: given.getAll("column"), sort };
}

/** Shows times in the address's zone until `signal` aborts. The user's own choice stays stored. */
export function useZoneOf(address, signal) {
  if (!address.has("zone")) return;
  const zone = address.get("zone");
  if (zone !== (timeZone.get() ?? LOCAL_ZONE)) timeZone.set(zone);
  signal.addEventListener("abort", () => timeZone.set(storedZone()));
}

function rememberedParts({ key, value, columns }) {
  return { key_as: key === "auto" ? [] : [key], value_as: value === "auto" ? [] : [value], column: columns };
}

/** The `sort` that applies: that of a column which is still shown, or null. */
export const sortOf = ({ columns, sort }) => (columns.includes(sort?.title) ? sort : null);

export function addressOfDisplay(display) {
  const sort = sortOf(display);
  return {
    ...rememberedParts(display),
    sort: sort?.title,
    descending: sort?.isDescending ? 1 : null,
    zone: timeZone.get() ?? LOCAL_ZONE,
  };
}

function remember(topic, display) {
  const kept = new URLSearchParams(
    Object.entries(rememberedParts(display)).flatMap(([name, values]) => values.map((one) => [name, one])),
  );
  kept.size ? localStorage.setItem(storageKey(topic), kept) : localStorage.removeItem(storageKey(topic));
}

/** The controls, which change `display` and then call `onChange`. `fields()` returns the paths that the records have, or null without records. */
export function createDisplayBar(topic, display, { fields, onChange }) {
  function change(next) {
    remember(topic, Object.assign(display, next));
    onChange();
  }

  function changeZone({ target }) {
    storeZone(target.value || null);
    onChange();
  }

  async function chooseColumns() {
    const columns = await askForColumns(display.columns, fields());
    if (columns) change({ columns });
  }

  const labelled = (text, control) => element("label", { class: "check muted" }, text, control);
  const decoder = (name) =>
    select(
      { "aria-label": `Decoder of ${name}s`, onchange: ({ target }) => change({ [name]: target.value }) },
      DECODERS,
      display[name],
    );
  const zones = [
    ["", "Local time"],
    ...new Set(["UTC", timeZone.get() ?? "UTC", ...Intl.supportedValuesOf("timeZone")]),
  ];
  const controls = element(
    "div",
    { class: "actions display" },
    labelled("Key", decoder("key")),
    labelled("Value", decoder("value")),
    select({ "aria-label": "Time zone", class: "zones", onchange: changeZone }, zones, timeZone.get() ?? ""),
    element("button", { type: "button", onclick: chooseColumns }, "Columns"),
  );
  const toggle = ({ target }) => target.setAttribute("aria-expanded", controls.classList.toggle("is-open"));
  return [
    element("button", { type: "button", class: "narrow", "aria-expanded": "false", onclick: toggle }, "Display"),
    controls,
  ];
}

/** Returns the chosen paths, in the order of the choice; null if the dialog was closed. */
async function askForColumns(before, found) {
  const chosen = new Set(before);
  const labels = [...new Set([...before, ...(found ?? [])])].map((path) => {
    const onchange = ({ target }) => (target.checked ? chosen.add(path) : chosen.delete(path));
    return element(
      "label",
      { class: "check mono" },
      element("input", { type: "checkbox", checked: chosen.has(path), onchange }),
      path,
    );
  });
  const noMatch = element("p", { class: "muted", hidden: true }, "No field matches.");
  const search = searchBox("Search fields", "", () => {
    for (const label of labels) label.hidden = !label.textContent.toLowerCase().includes(search.value.toLowerCase());
    noMatch.hidden = labels.some((label) => !label.hidden);
  });

  /** Enter confirms the dialog. After a search it first ticks the first match, and does nothing without one. */
  function onKey(event) {
    if (event.key !== "Enter" || search.value === "") return;
    const box = labels.find((label) => !label.hidden)?.control;
    if (!box) event.preventDefault();
    else if (!box.checked) box.click();
  }

  search.addEventListener("keydown", onKey);
  const none = element("p", { class: "muted" }, found === null ? NO_RECORDS : NO_FIELDS);
  const fields = labels.length ? [search, element("div", { class: "checks" }, labels), noMatch] : none;
  return (await openForm({ title: "Fields as columns", fields, action: "Show", submit: () => null }))
    ? [...chosen]
    : null;
}
