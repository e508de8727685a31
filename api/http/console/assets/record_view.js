// One record: its key, value and headers. Key and value each have a decoder, and can be copied and saved as they are shown.

import { copyButton, download } from "./clipboard.js";
import { atPresentNode } from "./connection.js";
import { decode, DECODERS, needsStored } from "./decoders.js";
import { badge, element, select, show } from "./elements.js";
import { bytes, count, time, timeZone } from "./format.js";
import { createJsonView } from "./json_view.js";
import { createLines } from "./lines.js";
import { marked, markedWithEdges, matchesIn } from "./matches.js";
import { announce, attempt } from "./notices.js";
import { fromBase64, hex, octetsOf, textOf, toBase64 } from "./octets.js";
import { openSchemaOfRecord } from "./subject_view.js";

const WRAPPED_MAX = 100_000;
const LINE_MAX = 240;
const HEX_BYTES = 16;

/** `record` is whole, and `stored()` returns a promise of it with its stored bytes. `actions`: more buttons. `queues`: the section on its jobs. */
export function createRecordView({ topic, query, display }, record, { stored, onClose, actions, queues }) {
  const close = element("button", { type: "button", class: "plain", "aria-label": "Close", onclick: onClose }, "×");
  const part = (title, place) =>
    createPart(title, record[place], {
      topic,
      decoder: display[place],
      stored: async () => (await stored())[place],
      matchesOf: (text) => matchesIn(text, query, place),
      fileName: `${topic}-${record.partition_id}-${record.offset}${place === "key" ? "-key" : ""}`,
    });
  const when = `${record.timestamp_type === "LOG_APPEND_TIME" ? "Appended " : ""}${time(record.timestamp)} ${timeZone.get() ?? ""}`;
  return element(
    "aside",
    { class: "record", "aria-label": "Record" },
    element(
      "div",
      { class: "page-head" },
      element(
        "div",
        {},
        element("h2", {}, `Partition ${record.partition_id}, offset ${count(record.offset)}`),
        element("small", {}, when),
      ),
      close,
    ),
    element(
      "div",
      { class: "toolbar" },
      copyButton("Copy record", "Record", async () => JSON.stringify(await stored())),
      copyButton("Copy link", "Link", () => atPresentNode(location.href)),
      actions,
    ),
    queues,
    part("Key", "key"),
    record.headers.length > 0 && createHeaders(record.headers, query),
    part("Value", "value"),
  );
}

function createPart(title, part, { topic, decoder, stored, matchesOf, fileName }) {
  if (part === null) {
    const what = title === "Key" ? "none" : "none: in a compacted topic, this is a tombstone";
    return element(
      "section",
      {},
      element("div", { class: "toolbar" }, element("h2", {}, title), element("span", { class: "muted" }, what)),
    );
  }
  const facts = element("span", { class: "toolbar muted" });
  const place = element("div", { class: "content" });
  const chosen = select({ "aria-label": `${title} as`, onchange: showContent }, DECODERS, decoder);
  let shown = null;

  function showContent() {
    const wanted = chosen.value;
    copy.disabled = saving.disabled = true;
    return attempt(place, async () => {
      const source = needsStored(part, wanted) ? await stored() : part;
      if (wanted !== chosen.value) return;
      const { text, octets, isJson, label, problem } = (shown = decode(source, wanted));
      copy.disabled = saving.disabled = false;
      const sign = source.isDecoded
        ? element(
            "button",
            { type: "button", class: "badge", onclick: () => openSchemaOfRecord(topic, source.schema_id) },
            label,
          )
        : label && badge(label);
      show(facts, !source.isDecoded && bytes(octetsOf(source).length), sign);
      const content = octets
        ? createHexView(octets)
        : isJson
          ? createJsonView(text, matchesOf(text))
          : createTextView(text, matchesOf(text));
      show(place, problem && element("small", { class: "warning-text" }, problem), content);
    });
  }

  /** Text is saved as its stored bytes, which need not be UTF-8. */
  async function save() {
    if (shown.octets) download(`${fileName}.bin`, [shown.octets]);
    else if (shown.isJson) download(`${fileName}.json`, [shown.text]);
    else download(`${fileName}.txt`, [octetsOf(part.isDecoded ? await stored() : part)]);
  }

  const onSave = () => save().catch((error) => announce(`${title} not downloaded: ${error.message}`, "bad"));
  const copy = copyButton("Copy", title, () => shown.text ?? toBase64(shown.octets));
  const saving = element(
    "button",
    { type: "button", "aria-label": `Download ${title.toLowerCase()}`, onclick: onSave },
    "Download",
  );
  copy.setAttribute("aria-label", `Copy ${title.toLowerCase()}`);
  showContent();
  const head = element(
    "div",
    { class: "toolbar" },
    element("h2", {}, title),
    facts,
    element("div", { class: "actions" }, chosen, copy, saving),
  );
  return element("section", { class: title === "Value" && "value" }, head, place);
}

function createTextView(text, matches) {
  if (text.length <= WRAPPED_MAX) return element("pre", { class: "wrapped", tabindex: "0" }, marked(text, matches));
  const lines = []; // [from, to]
  let start = 0;
  for (const { length } of text.split("\n")) {
    for (let at = 0; at === 0 || at < length; at += LINE_MAX)
      lines.push([start + at, start + Math.min(length, at + LINE_MAX)]);
    start += length + 1;
  }
  const view = createLines("Text", (index) => element("div", {}, marked(text, matches, ...lines[index])));
  view.setCount(lines.length);
  if (matches.length) view.reveal(lines.findIndex(([, to]) => to > matches[0][0]));
  return view.root;
}

function createHexView(octets) {
  const digits = Math.max(4, octets.length.toString(16).length);
  const view = createLines("Bytes", (index) => {
    const row = octets.subarray(index * HEX_BYTES, (index + 1) * HEX_BYTES);
    const letters = Array.from(row, (octet) => (octet >= 0x20 && octet < 0x7f ? String.fromCharCode(octet) : "·")).join(
      "",
    );
    const place = (index * HEX_BYTES).toString(16).padStart(digits, "0");
    return element(
      "div",
      {},
      element("span", { class: "muted" }, `${place}  `),
      hex(row).padEnd(3 * HEX_BYTES + 1),
      element("span", { class: "json-text" }, letters),
    );
  });
  view.setCount(Math.ceil(octets.length / HEX_BYTES));
  return view.root;
}

function createHeaders(headers, query) {
  const valueOf = ({ name, value }) => {
    if (value === null) return element("span", { class: "muted" }, "null");
    const text = textOf(fromBase64(value));
    return text === null ? hex(fromBase64(value)) : markedWithEdges(text, matchesIn(text, query, "header", name));
  };
  const nameOf = ({ name }) => markedWithEdges(name, matchesIn(name, query, "header", name));
  return element(
    "section",
    {},
    element("h2", {}, "Headers"),
    element(
      "dl",
      { class: "facts mono" },
      headers.map((header) => [element("dt", {}, nameOf(header)), element("dd", {}, valueOf(header))]),
    ),
  );
}
