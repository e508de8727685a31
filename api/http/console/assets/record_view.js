// One record: its key, value and headers, each as JSON, text or bytes.

import { avroText } from "./avro.js";
import { copyButton } from "./clipboard.js";
import { badge, choice, element, show } from "./elements.js";
import { bytes, count, time } from "./format.js";
import { createJsonView } from "./json_view.js";
import { createLines } from "./lines.js";
import { fromBase64, hex, isJson, jsonAfterSchema, octetsOf, possibleSchemaOf, schemaOf, textOf, visible, withoutSchema } from "./octets.js";

const WRAPPED_MAX = 100_000;
const LINE_MAX = 240;
const HEX_BYTES = 16;

/** `record` is whole. `actions`: more buttons. */
export function createRecordView(topic, record, { onClose, actions }) {
  const close = element("button", { type: "button", class: "plain", "aria-label": "Close", onclick: onClose }, "×");
  const link = () => location.href;
  return element(
    "aside",
    { class: "record", "aria-label": "Record" },
    element("div", { class: "page-head" }, element("h2", {}, `Partition ${record.partition_id}, offset ${count(record.offset)}`), close),
    element(
      "div",
      { class: "toolbar" },
      copyButton("Copy value", "Value", () => textOfPart(record.value)),
      copyButton("Copy record", "Record", () => JSON.stringify(record)),
      copyButton("Copy link", "Link", link),
      actions,
    ),
    element(
      "dl",
      { class: "facts" },
      element("dt", {}, record.timestamp_type === "LOG_APPEND_TIME" ? "Appended" : "Time"),
      element("dd", {}, time(record.timestamp)),
      element("dt", {}, "Topic"),
      element("dd", {}, topic),
    ),
    createPart(topic, "Key", record.key),
    record.headers.length > 0 && createHeaders(record.headers),
    createPart(topic, "Value", record.value),
  );
}

/** The text to copy: that of the bytes, or else their base64. */
function textOfPart(part) {
  return part === null ? "" : part.data;
}

function createPart(topic, title, part) {
  if (part === null) {
    const what = title === "Key" ? "none" : "none: a deletion, where the topic is compacted";
    return element("section", {}, element("div", { class: "toolbar" }, element("h2", {}, title), element("span", { class: "muted" }, what)));
  }
  const octets = octetsOf(part);
  const schema = schemaOf(octets);
  const text = textOf(schema === null ? octets : withoutSchema(octets));
  const json = text !== null && isJson(text) ? text : null;
  const root = element("section", { class: title === "Value" && "value" });
  const fill = (shown, found, why) => show(root, createViews(title, octets, shown, found, why));
  const id = possibleSchemaOf(octets);
  const isUnread = id && !jsonAfterSchema(octets);
  const without = (why) => fill(schema, { text, json, isHexFirst: isUnread }, isUnread && schema && `Written with schema ${id}, but ${why}.`);
  if (id) avroText(topic, id, octets).then((decoded) => fill(id, { text: decoded, json: decoded }), (error) => isUnread && without(error.message));
  return without("that is not known yet");
}

/** `text` and `json`: null if the bytes are none. `why`: a line about them. */
function createViews(title, octets, schema, { text, json, isHexFirst }, why) {
  const views = {
    json: json !== null && ["JSON", () => createJsonView(json)],
    text: text !== null && ["Text", () => createTextView(text)],
    hex: ["Hex", () => createHexView(octets)],
  };
  const names = Object.keys(views).filter((name) => views[name]);
  const first = isHexFirst ? "hex" : names[0];
  const place = element("div", { class: "content" });
  const choose = (name) => show(place, views[name][1]());
  const head = element(
    "div",
    { class: "toolbar" },
    element("h2", {}, title),
    element("span", { class: "muted" }, bytes(octets.length)),
    schema !== null && badge(`schema ${schema}`),
    element("span", { class: "spacer" }),
    names.length > 1 && choice(`${title} as`, names.map((name) => [name, views[name][0]]), first, choose),
  );
  choose(first);
  return [head, why && element("small", {}, why), place];
}

function createTextView(text) {
  if (text.length <= WRAPPED_MAX) return element("pre", { class: "wrapped", tabindex: "0" }, visible(text));
  const lines = [];
  for (const line of text.split("\n")) {
    for (let start = 0; start === 0 || start < line.length; start += LINE_MAX) lines.push(line.slice(start, start + LINE_MAX));
  }
  const view = createLines("Text", (index) => element("div", {}, visible(lines[index]) || " "));
  view.setCount(lines.length);
  return view.root;
}

function createHexView(octets) {
  const digits = Math.max(4, octets.length.toString(16).length);
  const view = createLines("Bytes", (index) => {
    const row = octets.subarray(index * HEX_BYTES, (index + 1) * HEX_BYTES);
    const letters = Array.from(row, (octet) => (octet >= 0x20 && octet < 0x7f ? String.fromCharCode(octet) : "·")).join("");
    const place = (index * HEX_BYTES).toString(16).padStart(digits, "0");
    return element("div", {}, element("span", { class: "muted" }, `${place}  `), hex(row).padEnd(3 * HEX_BYTES + 1), element("span", { class: "json-text" }, letters));
  });
  view.setCount(Math.ceil(octets.length / HEX_BYTES));
  return view.root;
}

function createHeaders(headers) {
  const value = (header) => {
    if (header.value === null) return element("span", { class: "muted" }, "null");
    const octets = fromBase64(header.value);
    const text = textOf(octets);
    return text === null ? hex(octets) : visible(text);
  };
  return element(
    "section",
    {},
    element("h2", {}, "Headers"),
    element("dl", { class: "facts mono" }, headers.map((header) => [element("dt", {}, visible(header.name)), element("dd", {}, value(header))])),
  );
}
