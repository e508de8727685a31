// The table of records, each in a line. Key and fields are as wide as their contents, and the value has the rest.

import { decode, DECODERS, needsStored, UNSEARCHED } from "./decoders.js";
import { badge, element, show, withEdges } from "./elements.js";
import { count, instantOf, time, timeZone } from "./format.js";
import { fieldsOf, stringOf } from "./json_text.js";
import { createLazyCells } from "./lazy_cells.js";
import { markedWithEdges, matchesIn } from "./matches.js";
import { hex } from "./octets.js";
import { readStored } from "./record_reader.js";
import { createTable } from "./table.js";

const PREVIEW_CHARACTERS = 400;
const PREVIEW_OCTETS = 80;
const BEFORE_MATCH = 20; // characters
const CHARACTER_PX = 7.6;
const MEASURED_MAX = 200; // records
const FIELDS_MAX = 300;
const WIDEST = 38; // characters of a key or a field: a UUID fits

/**
 * Shows records as `display` says, with the matches of `query`; `onOpen`, `onMove` and `onSort` are those of `createTable`.
 * Returns `{root, records(), fields(), clear(), append(found), prepend(found, countMax), choose(place), redraw()}`.
 */
export function createRecordList({ topic, partitions, query, display, signal }, { onOpen, onMove, onSort }) {
  const root = element("div", { class: "records" });
  const storedCell = createLazyCells({
    read: (records) => readStored(topic, records, { signal, isWhole: false }),
    together: 100,
    freshMs: 60_000,
  });
  let records = null;
  const guessed = { key: null, value: null }; // such a decoder, once Automatic has chosen it for a row
  let table = null;
  let chosen = null; // {partition_id, offset}
  let widths = {};
  let fieldsByRecord = new WeakMap();

  function redraw() {
    const widthOf = (index) => `var(--width-${index})`;
    const columns = [
      {
        title: `Time${timeZone.get() ? `, ${timeZone.get()}` : ""}`,
        cell: (record) => time(record.timestamp),
        width: "calc(21.5ch + 20px)",
        isWide: true,
        class: "mono",
      },
      partitions.length > 1 && {
        title: "Part.",
        cell: (record) => count(record.partition_id),
        isNumber: true,
        width: "min(54px, 12vw)",
      },
      { title: "Offset", cell: (record) => count(record.offset), isNumber: true, width: widthOf("offset") },
      { title: "Key", cell: (record) => partCell(record, "key"), width: `min(${widthOf("key")}, 24vw)`, class: "mono" },
      ...display.columns.map((path, index) => ({
        title: path,
        hint: path,
        cell: (record) => fieldCell(record, path),
        order: (record) => orderOf(fieldOf(record, path)),
        width: widthOf(index),
        class: "mono",
      })),
      { title: "Value", cell: (record) => partCell(record, "value"), class: "mono" },
    ];
    table = createTable({
      label: "Records",
      columns: columns.filter(Boolean),
      identity: ["partition_id", "offset"],
      onOpen,
      onMove,
      sort: display.sort,
      onSort,
      empty: query.live ? `Waiting for ${query.text === "" ? "records" : "a match"}` : "No records here",
    });
    choose(chosen);
    fieldsByRecord = new WeakMap();
    show(root, table.root);
    fit(records ?? [], true);
    table.setRows(records);
  }

  /** Highlights the row of a record, as soon as the list has it. Null: none, after the next `clear`. */
  function choose(place) {
    chosen = place;
    if (chosen) table?.chooseRow(chosen);
  }

  /** The name of the decoder with which the list shows keys or values, if a search can't see its text; else null. */
  function decoderOf(place) {
    return UNSEARCHED.get(display[place]) ?? (display[place] === "auto" ? guessed[place] : null);
  }

  function partCell(record, place) {
    const draw = (one) => preview(one[place], place);
    return needsStored(record[place], display[place]) ? storedCell(record, draw) : draw(record);
  }

  /** The beginning of a key or value; or the place of its first match, if that would be out of view. */
  function preview(part, place) {
    if (part === null) return element("span", { class: "muted" }, "–");
    const { text, octets, label, problem, isMismatch } = decode(part, display[place]);
    if (label === UNSEARCHED.get("msgpack")) guessed[place] = label;
    else if (octets?.length > 0) guessed[place] ??= UNSEARCHED.get("hex");
    const mismatch = isMismatch && badge(`not ${DECODERS.find(([name]) => name === display[place])[1]}`, "warning");
    const signs = [mismatch, label && badge(label, problem && !isMismatch ? "warning" : "wide")]
      .filter(Boolean)
      .map((one) => [one, " "]);
    if (octets) return [signs, hex(octets.subarray(0, PREVIEW_OCTETS))];
    const matches = matchesIn(text, query, place);
    const inView =
      place === "key" ? WIDEST : (table.root.querySelector("th:last-child").offsetWidth - 100) / CHARACTER_PX;
    const start = matches[0]?.[1] > inView ? Math.max(0, matches[0][0] - BEFORE_MATCH) : 0;
    const end = Math.min(text.length, start + PREVIEW_CHARACTERS);
    return [signs, start > 0 && "…", markedWithEdges(text, matches, start, end)];
  }

  /** The value's text, and the places of its fields by path. */
  function documentOf(record) {
    if (!fieldsByRecord.has(record)) {
      const { text = "", isJson } = record.value
        ? decode(record.value, needsStored(record.value, display.value) ? "auto" : display.value)
        : {};
      fieldsByRecord.set(record, {
        text,
        fields: new Map(Array.from(isJson ? fieldsOf(text) : [], (one) => [one.steps.join("."), one])),
      });
    }
    return fieldsByRecord.get(record);
  }

  /** The JSON of a field; null if the value has none, or its beginning has not. */
  function fieldOf(record, path) {
    const { text, fields } = documentOf(record);
    return fields.has(path) ? text.slice(fields.get(path).from, fields.get(path).to) : null;
  }

  function fieldCell(record, path) {
    const json = fieldOf(record, path);
    const isCut = record.value?.size !== undefined;
    if (json === null)
      return element(
        "span",
        { class: "muted", title: isCut && "The list has only the beginning of this value" },
        isCut ? "…" : "–",
      );
    const { text, fields } = documentOf(record);
    const { from, to } = fields.get(path);
    const shown = fieldText(json).slice(0, PREVIEW_CHARACTERS);
    const isMatch =
      query.filter === "json" && matchesIn(text, query, "value").some(([start, end]) => start < to && end > from);
    return element(
      "span",
      { title: json.slice(0, PREVIEW_CHARACTERS) },
      markedWithEdges(
        shown,
        isMatch ? [[0, shown.length]] : query.filter === "contains" ? matchesIn(shown, query, "value") : [],
      ),
    );
  }

  /** Columns only grow while records are added, so that a live list does not shake. */
  function fit(found, isNew) {
    const measured = found.slice(0, MEASURED_MAX);
    const lengths = {
      offset: [6, (record) => 1.1 * count(record.offset).length],
      key: [4, (record) => keyLength(record.key, display.key)],
      ...display.columns.map((path) => [
        1.15 * path.length + 2,
        (record) => fieldText(fieldOf(record, path) ?? "").length,
      ]),
    };
    if (isNew) widths = {};
    for (const [name, [least, lengthOf]] of Object.entries(lengths)) {
      widths[name] = Math.min(WIDEST, Math.max(widths[name] ?? least, ...measured.map(lengthOf)));
      root.style.setProperty(`--width-${name}`, `${Math.ceil(widths[name] * CHARACTER_PX) + 22}px`);
    }
    const fieldsPx = display.columns.reduce((sum, _, index) => sum + widths[index] * CHARACTER_PX + 22, 0);
    root.style.setProperty("--fields", `${Math.ceil(fieldsPx)}px`);
  }

  function clear() {
    records = null;
    redraw();
  }

  function append(found) {
    setRecords((records ?? []).concat(found), found);
  }

  /** Returns the last records, for which there is no room any more. */
  function prepend(found, countMax) {
    const all = found.concat(records ?? []);
    setRecords(all.slice(0, countMax), found);
    return all.slice(countMax);
  }

  function setRecords(all, added) {
    records = all;
    fit(added, false);
    table.setRows(records);
  }

  /** The paths in the first records, those of later elements of lists left out. Null if the list is empty. */
  function fields() {
    if (!records?.length) return null;
    const inOrder = (record) => [...documentOf(record).fields].sort(([, one], [, other]) => one.from - other.from);
    const found = records
      .slice(0, MEASURED_MAX)
      .flatMap(inOrder)
      .filter(([, { steps }]) => !steps.some((step) => typeof step === "number" && step > 0));
    return [...new Set(found.map(([path]) => path))].slice(0, FIELDS_MAX);
  }

  return { root, records: () => records ?? [], fields, decoderOf, clear, append, prepend, choose, redraw };
}

/** A string without its quotes, and a time in the user's zone. */
function fieldText(json) {
  const text = stringOf(json);
  return instantOf(text) === null ? text : time(instantOf(text));
}

/** Numbers by their value, also those in strings, such as decimals. Whole numbers keep all their digits. */
function orderOf(json) {
  if (json === null) return null;
  const text = fieldText(json);
  if (/^-?\d+$/.test(text)) return BigInt(text);
  return /^-?\d+(\.\d+)?(e[+-]?\d+)?$/i.test(text) ? Number(text) : text;
}

function keyLength(part, decoder) {
  if (part === null) return 0;
  if (needsStored(part, decoder)) return WIDEST;
  const { text, octets, label = "", isMismatch } = decode(part, decoder);
  return (octets ? 3 * octets.length : withEdges(text).length) + (label ? label.length + 3 : 0) + (isMismatch ? 16 : 0);
}
