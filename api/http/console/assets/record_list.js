// The table of records, each in a line.

import { avroText } from "./avro.js";
import { badge, element, show } from "./elements.js";
import { count, time } from "./format.js";
import { hex, jsonAfterSchema, octetsOf, possibleSchemaOf, schemaOf, textOf, visible, withoutSchema } from "./octets.js";
import { createTable } from "./table.js";

const SHOWN_MAX = 5000;
const PREVIEW_CHARACTERS = 300;
const PREVIEW_OCTETS = 40;

/** Returns `{root, records(), clear(), add(found, query)}`; `onOpen` and `onMove` are those of `createTable`. */
export function createRecordList(topic, partitions, { onOpen, onMove }) {
  const columns = [
    { title: "Time", cell: (record) => time(record.timestamp), width: "200px", isWide: true },
    partitions.length > 1 && { title: "Part.", cell: (record) => count(record.partition_id), isNumber: true, width: "min(60px, 12vw)" },
    { title: "Offset", cell: (record) => count(record.offset), isNumber: true, width: "min(110px, 22vw)" },
    { title: "Key", cell: (record) => preview(topic, record.key), width: "22%", class: "mono" },
    { title: "Value", cell: (record) => preview(topic, record.value), class: "mono" },
  ];
  const table = createTable({ label: "Records", columns: columns.filter(Boolean), onOpen, onMove, empty: "No records here" });
  let records = [];

  function clear() {
    records = [];
    table.setRows(null);
  }

  /** Adds records in their order: the newest first, except when one reads on from a place. */
  function add(found, { live, from }) {
    const direction = live || from === "newest" ? -1 : 1;
    const order = (one, other) => direction * (one.timestamp - other.timestamp || one.offset - other.offset || one.partition_id - other.partition_id);
    found.sort(order);
    const isAbove = records.length > 0 && found.length > 0 && order(found.at(-1), records[0]) < 0;
    records = isAbove ? found.concat(records) : records.concat(found).sort(order);
    if (live) records.length = Math.min(records.length, SHOWN_MAX);
    table.setRows(records, isAbove ? found.length : 0);
  }

  return { root: table.root, records: () => records, clear, add };
}

/** The beginning of a key or value, in one line. */
function preview(topic, part) {
  if (part === null) return element("span", { class: "muted" }, "–");
  if (part.type !== "BINARY" && part.data[0] !== "\0") return visible(part.data.slice(0, PREVIEW_CHARACTERS));
  const octets = octetsOf(part);
  const schema = possibleSchemaOf(octets);
  const content = element("span", {}, hex(octets.subarray(0, PREVIEW_OCTETS)));
  if (schema === null) return content;
  const fill = (text) => show(content, badge(`schema ${schema}`), " ", visible(text.slice(0, PREVIEW_CHARACTERS)));
  const rest = withoutSchema(octets);
  const json = part.size ? textOf(rest)?.match(/^\s*[{["][^\0-\b]*$/)?.[0] : jsonAfterSchema(octets); // a cut one does not parse
  if (schemaOf(octets)) fill(json ?? hex(rest.subarray(0, PREVIEW_OCTETS)));
  avroText(topic, schema, octets, PREVIEW_CHARACTERS).then(fill, () => null); // the open record says why
  return content;
}
