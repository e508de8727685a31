// What a registered schema expects of a key or value, as far as that helps to type one. Only the node checks it.

import { isJson } from "./json_text.js";

const AVRO_TYPES = ["record", "enum", "fixed", "map", "int", "long", "float", "double", "bytes"];
const SHARED_TYPES = ["string", "boolean", "null", "array"];
const NAMES_SHOWN = 20;

/**
 * Returns `{isString, fieldNames}` for a version of a subject. `isString`: it takes nothing but a string.
 * `fieldNames` are those of its outermost record, and empty if it is no record.
 */
export function shapeOf({ schema, schemaType = "AVRO" }) {
  if (schemaType === "PROTOBUF") return { isString: false, fieldNames: protobufFieldNames(schema) };
  const parsed = isJson(schema) ? JSON.parse(schema) : {}; // the node's parser takes more, such as NaN
  const isAvro = schemaType === "AVRO";
  const fieldNames = isAvro ? (parsed.fields ?? []).map(({ name }) => name) : Object.keys(parsed.properties ?? {});
  return { isString: (parsed.type ?? parsed) === "string", fieldNames };
}

/** The type of a schema in JSON, which may be Avro or JSON Schema. Null if the text fits both or neither. */
export function typeOfJson(text) {
  const parsed = isJson(text) ? JSON.parse(text) : null;
  if (parsed === null) return null;
  if (typeof parsed === "string" || Array.isArray(parsed) || AVRO_TYPES.includes(parsed.type)) return "AVRO";
  const isShared = Object.keys(parsed).every((key) => ["type", "items", "logicalType"].includes(key));
  return isShared && SHARED_TYPES.includes(parsed.type) ? null : "JSON";
}

/** The fields of the first message, which is the one that nodes write. Those of a `oneof` count as its own. */
function protobufFieldNames(schema) {
  const code = schema.replace(/"(?:[^"\\\n]|\\.)*"|\/\/.*|\/\*[^]*?\*\//g, "");
  const start = code.search(/\bmessage\s/);
  const blocks = []; // for each open brace, whether it has fields of the first message
  const names = [];
  for (const [statement] of code.slice(Math.max(0, start)).matchAll(/[^{};]*[{};]?/g)) {
    if (statement.endsWith("{")) blocks.push(blocks.length === 0 || /^\s*oneof\s/.test(statement));
    else if (statement.endsWith("}")) blocks.pop();
    else if (blocks.every(Boolean)) names.push(/\b(\w+)\s*=\s*\d/.exec(statement)?.[1]);
    if (blocks.length === 0) break;
  }
  return names.filter(Boolean);
}

/** What an empty field shows, such as `{"id": …, "total": …}`. */
export function placeholderOf({ isString, fieldNames }) {
  if (isString) return "a string";
  const fields = fieldNames.slice(0, NAMES_SHOWN).map((name) => `${JSON.stringify(name)}: …`);
  return fields.length > 0 ? `{${fields.join(", ")}${fieldNames.length > NAMES_SHOWN ? ", …" : ""}}` : "";
}
