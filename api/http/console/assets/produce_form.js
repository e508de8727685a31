// Writes a record, also one like another.

import { openForm } from "./dialog.js";
import { element, field, select } from "./elements.js";
import { count } from "./format.js";
import { beginsAsDocument, indented, isJson } from "./json_text.js";
import { fromBase64, octetsOf, schemaOf, textOf, toBase64, withoutSchema } from "./octets.js";
import { call } from "./request.js";

const SCHEMA_BYTES = 5;
const KINDS = [
  ["text", "Text"],
  ["json", "JSON"],
  ["schema", "JSON, written with the schema"],
  ["base64", "Base64"],
  ["none", "None"],
];

/**
 * Asks for a record and writes it. Returns its receipt, or null. It begins with the record `like`, if there is one;
 * `stored` is the same with its stored bytes.
 */
export async function produce(topic, partitions, like = null, stored = like) {
  const subjects = await call("listSubjects", { subjectPrefix: `${topic}-` }).catch(() => []);
  const contentOf = (title, place, rows) => {
    const subject = subjects.find((one) => one === `${topic}-${place}`);
    return createContent(title, { part: like?.[place], stored: stored?.[place], subject }, rows);
  };
  const choices = [["", "by key"], ...partitions.map((one) => [one.id, String(one.id)])];
  const partition = select({}, choices, like?.partition_id ?? "");
  const [key, value] = [contentOf("Key", "key", 1), contentOf("Value", "value", 10)];
  const headers = element("textarea", {
    rows: 2,
    spellcheck: "false",
    placeholder: "name: value",
    value: (like?.headers ?? []).map(lineOf).join("\n"),
  });
  let receipt = null;

  /** The body is put together as text, so that the numbers of typed JSON keep their digits. */
  async function submit() {
    const outdated = [key.isEncoded() && "__key_schema_id", value.isEncoded() && "__value_schema_id"]; // the node writes the id before the bytes
    const rest = {
      headers: headers.value
        .split("\n")
        .filter(Boolean)
        .map(parseHeader)
        .filter(({ name }) => !outdated.includes(name)),
    };
    if (partition.value !== "") rest.partition_id = Number(partition.value);
    receipt = await call(
      "produceRecord",
      { topic },
      { body: `{"key":${key.read()},"value":${value.read()},${JSON.stringify(rest).slice(1)}` },
    );
  }

  const fields = [
    field("Partition", partition),
    key.fields,
    value.fields,
    field("Headers", headers, "One per line. name:: value is Base64."),
  ];
  await openForm({ title: `Produce to ${topic}`, fields, action: "Produce", submit, isWide: true });
  return (
    receipt && { ...receipt, text: `Written to partition ${receipt.partition_id} at offset ${count(receipt.offset)}` }
  );
}

/** `[kind, text, prefix]` with which the form begins. `prefix`: the id of an unknown schema, which stays before JSON. */
function beginningOf(title, { part, subject }) {
  if (part === undefined) return [subject ? "schema" : title === "Key" ? "none" : "text", ""];
  if (part === null) return ["none", ""];
  if (part.isDecoded) return ["schema", title === "Key" ? part.data : indented(part.data)];
  const octets = octetsOf(part);
  const hasId = schemaOf(octets) !== null;
  const text = textOf(hasId ? withoutSchema(octets) : octets);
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
    { "aria-label": `Type of the ${title.toLowerCase()}`, onchange: clear },
    KINDS.filter(([one]) => schema || one !== "schema"),
    kind,
  );
  const content = element("textarea", {
    rows,
    spellcheck: "false",
    "aria-label": title,
    autofocus: title === "Value",
    oninput: type,
    value: text,
  });
  const isUnchanged = () => source.part?.isDecoded && content.value === text;

  function clear() {
    if (chosen.value === "none") content.value = "";
  }

  function type() {
    if (chosen.value === "none") chosen.value = "text";
  }

  function read() {
    if (chosen.value === "json" || chosen.value === "schema") checkJson(title, content.value);
    if (chosen.value === "schema" && isLaterMessage(source) && !isUnchanged())
      throw new Error(
        `${title} is not the first message of its Protobuf schema, which is the only one that nodes write. Leave it as it is, or use a client.`,
      );
    if (chosen.value === "schema")
      return isUnchanged()
        ? JSON.stringify(source.stored)
        : `{"data":${content.value},${JSON.stringify(schema).slice(1)}`;
    if (chosen.value === "none") return "null";
    if (chosen.value === "base64") return JSON.stringify({ type: "BINARY", data: content.value.trim() });
    if (!prefix) return JSON.stringify({ type: "STRING", data: content.value });
    return JSON.stringify({
      type: "BINARY",
      data: toBase64(new Uint8Array([...prefix, ...new TextEncoder().encode(content.value)])),
    });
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
    isEncoded: () => chosen.value === "schema" && !isUnchanged(),
    fields: element("div", { class: "field" }, head, content),
  };
}

/** After the id, Protobuf has the indexes of the message; a lone 0 is the first. */
function isLaterMessage({ part, stored }) {
  return (
    part?.decodedFrom === "PROTOBUF" &&
    schemaOf(octetsOf(stored)) === part.schema_id &&
    octetsOf(stored)[SCHEMA_BYTES] !== 0
  );
}

/** JSON is stored as it is written, so it is sent as text; the browser only checks it. */
function checkJson(title, text) {
  try {
    JSON.parse(text);
  } catch (error) {
    throw new Error(`${title} is not JSON: ${error.message}. Correct it, or choose Text.`);
  }
}

function lineOf(header) {
  if (header.value === null) return header.name;
  const text = textOf(fromBase64(header.value));
  return text === null || text.includes("\n") ? `${header.name}:: ${header.value}` : `${header.name}: ${text}`;
}

function parseHeader(line) {
  const [, name, colons, value] = /^([^:]*)(::?)? ?(.*)$/.exec(line);
  if (!colons) return { name, value: null };
  return { name, value: colons === "::" ? value : toBase64(new TextEncoder().encode(value)) };
}
