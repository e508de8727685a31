// The fields of a record, and the dialog that writes one, also one like another.

import { openForm } from "./dialog.js";
import { element, field, select } from "./elements.js";
import { watchEdits } from "./form.js";
import { count } from "./format.js";
import { lineOf, parseHeaders } from "./header_lines.js";
import { beginsAsDocument, indented, isJson } from "./json_text.js";
import { octetsOf, possibleSchemaOf, schemaOf, textOf, toBase64, withoutSchema } from "./octets.js";
import { call, ifDenied } from "./request.js";
import { placeholderOf, shapeOf } from "./schema_shapes.js";

const SCHEMA_BYTES = 5;
const KINDS = [
  ["text", "Text"],
  ["json", "JSON"],
  ["schema", "JSON, written with the schema"],
  ["base64", "Base64"],
  ["none", "None"],
];

/**
 * Asks for a record and writes it. Returns whether it has. It begins with the record `like`, if there is one;
 * `stored` is the same with its stored bytes.
 */
export function produce(topic, partitions, like = null, stored = like) {
  const choices = [["", "by key"], ...partitions.map((one) => [one.id, String(one.id)])];
  let isPartitionChosen = false;
  const partition = select({ oninput: () => (isPartitionChosen = true) }, choices, like?.partition_id ?? "");
  let record;

  /** The partition of the original belongs to the original's key. */
  function onKey(isEdited) {
    if (like && !isPartitionChosen) partition.value = isEdited ? "" : like.partition_id;
  }

  return openForm({
    title: `Produce to ${topic}`,
    action: "Produce",
    isWide: true,
    async fields(read) {
      record = await loadRecordFields(read, topic, { like, stored, onKey });
      return [field("Partition", partition), record.fields];
    },
    async submit() {
      const body = record.body(partition.value === "" ? {} : { partition_id: Number(partition.value) });
      const receipt = await call("produceRecord", { topic }, { body });
      return `Written to partition ${receipt.partition_id} at offset ${count(receipt.offset)}`;
    },
  });
}

/** Returns `{fields, body(rest)}` for a key, a value and headers. `onKey(isEdited)` runs when the user types a key. */
export async function loadRecordFields(read, topic, { like = null, stored = like, valueRows = 10, onKey = () => {} }) {
  const subjects = await read("listSubjects", { subjectPrefix: `${topic}-` }).catch(ifDenied([]));

  async function contentOf(title, place, rows) {
    const subject = subjects.find((one) => one === `${topic}-${place}`);
    const part = like?.[place];
    const isLatest = subject !== undefined && !part?.isDecoded; // a decoded part keeps its own schema
    const latest = isLatest && (await read("getSubjectVersion", { subject, version: "latest" }).catch(ifDenied(null)));
    return createContent(title, { part, stored: stored?.[place], subject, shape: latest && shapeOf(latest) }, rows);
  }

  const [key, value] = await Promise.all([contentOf("Key", "key", 1), contentOf("Value", "value", valueRows)]);
  const originals = (stored?.headers ?? []).map(({ name, value }) => ({ name, value }));
  const lines = element("textarea", {
    rows: 2,
    spellcheck: "false",
    placeholder: "name: value",
    value: originals.map(lineOf).join("\n"),
  });
  key.fields.addEventListener("input", () => onKey(key.isEdited()));

  /** The body is put together as text, so that the numbers of typed JSON keep their digits. */
  function body(rest) {
    const outdated = [key.isEncoded() && "__key_schema_id", value.isEncoded() && "__value_schema_id"]; // the node writes the id before the bytes
    const headers = parseHeaders(lines.value, originals).filter(({ name }) => !outdated.includes(name));
    return `{"key":${key.read()},"value":${value.read()},${JSON.stringify({ headers, ...rest }).slice(1)}`;
  }

  const hint = "One per line, as name: value or name=value. name:: value is Base64.";
  return { fields: [key.fields, value.fields, field("Headers", lines, hint)], body };
}

/** A text area has only one kind of line end, so it can't hold a text that has several. */
const hasMixedLineEnds = (text) => text.includes("\r") && /\r(?!\n)|(?<!\r)\n/.test(text);

/** `[kind, text, prefix]` with which the form begins. `prefix`: the id of an unknown schema, which stays before JSON. */
function beginningOf(title, { part, subject }) {
  if (part === undefined) return [subject ? "schema" : title === "Key" ? "none" : "text", ""];
  if (part === null) return ["none", ""];
  if (part.isDecoded) return ["schema", title === "Key" ? part.data : indented(part.data)];
  const octets = octetsOf(part);
  const hasId = schemaOf(octets) !== null;
  const text = textOf(hasId ? withoutSchema(octets) : octets);
  if (text !== null && hasMixedLineEnds(text)) return ["base64", toBase64(octets)];
  if (text !== null && beginsAsDocument(text) && isJson(text))
    return ["json", text, hasId ? octets.subarray(0, SCHEMA_BYTES) : undefined];
  return text === null || hasId ? ["base64", toBase64(octets)] : ["text", text];
}

/** The controls of a key or a value. `read()` returns it as JSON text. */
function createContent(title, source, rows) {
  const [kind, text, prefix] = beginningOf(title, source);
  const schema = source.part?.isDecoded
    ? { schema_id: source.part.schema_id }
    : source.subject && { subject: source.subject };
  const chosen = select(
    { "aria-label": `Type of the ${title.toLowerCase()}`, oninput: onKind },
    KINDS.filter(([one]) => schema || one !== "schema"),
    kind,
  );
  const content = element("textarea", {
    rows,
    spellcheck: "false",
    "aria-label": title,
    autofocus: title === "Value",
    oninput: onType,
    onkeydown: rows === 1 && ignoreEnter,
    value: text,
  });
  const isTextEdited = watchEdits(content);
  const isEdited = () => source.stored === undefined || isTextEdited() || chosen.value !== kind;
  let setAside = "";
  let isKindImplied = false;
  showPlaceholder();

  function showPlaceholder() {
    content.placeholder = chosen.value === "schema" && source.shape ? placeholderOf(source.shape) : "";
  }

  /** The text that None hides comes back with the next type. */
  function onKind() {
    isKindImplied = false;
    if (chosen.value === "none") setAside = content.value;
    content.value = chosen.value === "none" ? "" : content.value || setAside;
    if (chosen.value !== "none") setAside = "";
    showPlaceholder();
  }

  /** Typing turns None into Text, or into JSON if there is a schema. Erasing the text turns it back. */
  function onType() {
    isKindImplied ||= chosen.value === "none";
    const typedKind = schema ? "schema" : "text";
    if (isKindImplied) chosen.value = content.value === "" ? "none" : typedKind;
  }

  function read() {
    if (!isEdited()) return JSON.stringify(source.stored);
    if (chosen.value === "none") return "null";
    if (chosen.value === "base64") return JSON.stringify({ type: "BINARY", data: content.value.trim() });
    if (chosen.value === "json") checkJson(title, content.value, "Correct it, or choose Text.");
    if (chosen.value === "schema") {
      if (isLaterMessage(source))
        throw new Error(
          `${title} is not the first message of its Protobuf schema, which is the only one that nodes write. Leave it as it is, or use a client.`,
        );
      return `{"data":${jsonForSchema(title, content.value, source.shape)},${JSON.stringify(schema).slice(1)}`;
    }
    const typed = text.includes("\r\n") ? content.value.replaceAll("\n", "\r\n") : content.value;
    if (!prefix) return JSON.stringify({ type: "STRING", data: typed });
    const octets = new Uint8Array([...prefix, ...new TextEncoder().encode(typed)]);
    return JSON.stringify({ type: "BINARY", data: toBase64(octets) });
  }

  const hint = prefix
    ? "after the id of its schema"
    : schema && (schema.subject ? `${schema.subject}, latest version` : `schema ${schema.schema_id}`);
  const head = element(
    "div",
    { class: "toolbar" },
    element("strong", {}, title),
    chosen,
    hint && element("small", {}, hint),
  );
  return {
    read,
    isEdited,
    isEncoded: () => chosen.value === "schema" && isEdited(),
    fields: element("div", { class: "field" }, head, content),
  };
}

/** In a field of one line, nobody would see the line break. Shift+Enter still adds one. */
function ignoreEnter(event) {
  if (event.key === "Enter" && !event.shiftKey && !event.isComposing) event.preventDefault();
}

/** After the id, Protobuf has the indexes of the message; a lone 0 is the first. */
function isLaterMessage({ part, stored }) {
  return (
    part?.decodedFrom === "PROTOBUF" &&
    possibleSchemaOf(octetsOf(stored)) === part.schema_id &&
    octetsOf(stored)[SCHEMA_BYTES] !== 0
  );
}

/** Returns typed text as the JSON that the node encodes. If the schema takes only a string, quotes are optional. */
function jsonForSchema(title, text, shape) {
  if (text === "") throw new Error(`${title} is empty. Fill it in, or choose None.`);
  const isQuoted = isJson(text) && text.trimStart().startsWith('"');
  if (shape?.isString && !isQuoted) return JSON.stringify(text);
  checkJson(title, text, "The schema needs JSON, in which a string has quotes.");
  return text;
}

/** JSON is stored as it is written, so it is sent as text; the browser only checks it. */
function checkJson(title, text, advice) {
  try {
    JSON.parse(text);
  } catch (error) {
    throw new Error(`${title} is not JSON: ${error.message}. ${advice}`);
  }
}
