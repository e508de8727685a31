// Avro's binary encoding as JSON text, with the schemas that the node gets from its schema registry.

import { toBase64, withoutSchema } from "./octets.js";
import { call } from "./request.js";

const textMax = (bytes) => Math.min(30e6, 1e6 + 100 * bytes); // some bytes may stand for any number of nulls
const FAILED_MS = 10_000;
const schemas = new Map();

/** The JSON of a key or value that begins with the id of a schema; throws why there is none. `wanted`: only so many characters. */
export async function avroText(topic, id, octets, wanted = null) {
  if (!schemas.has(id)) {
    schemas.set(id, loadSchema(topic, id));
    schemas.get(id).catch(() => setTimeout(() => schemas.delete(id), FAILED_MS));
  }
  const type = await schemas.get(id);
  try {
    return decode(type, withoutSchema(octets), wanted);
  } catch (error) {
    throw new Error(`the bytes do not fit it: ${error instanceof RangeError ? "they are nested too deeply" : error.message}`);
  }
}

async function loadSchema(topic, id) {
  const found = await call("getKraftRecordSchema", { topic, schema_id: id });
  if (found.schema_type !== "AVRO") throw new Error(`it is of the type ${found.schema_type}, and only Avro and JSON are read`);
  const named = new Map();
  return [...found.references, found.schema].map((text) => typeOf(JSON.parse(text), "", named)).at(-1);
}

/** A schema in which each type is `{type, ...}`. One that is only named has `find`, since it may be defined later. */
function typeOf(schema, space, named) {
  if (Array.isArray(schema)) return { type: "union", branches: schema.map((one) => typeOf(one, space, named)) };
  if (typeof schema === "string") schema = { type: schema };
  const { type } = schema;
  if (typeof type !== "string") return typeOf(type, space, named);
  if (type === "array" || type === "map") return { type, items: typeOf(schema.items ?? schema.values, space, named) };
  if (!["record", "error", "enum", "fixed"].includes(type)) {
    return { ...schema, find: () => named.get(`${space}.${type}`) ?? named.get(type.includes(".") ? type : `.${type}`) };
  }
  const name = schema.name.includes(".") ? schema.name : `${schema.namespace ?? space}.${schema.name}`;
  const inner = name.slice(0, name.lastIndexOf("."));
  named.set(name, { ...schema, fields: schema.fields?.map((field) => [field.name, typeOf(field.type, inner, named)]) });
  return named.get(name);
}

function decode(root, octets, wanted) {
  let at = 0;
  let text = "";

  function add(part) {
    text += part;
    if (text.length > (wanted ?? textMax(octets.length))) throw new Error("they make too long a text");
  }

  function take(length) {
    if (!(length >= 0 && at + length <= octets.length)) throw new Error("they end too early");
    return octets.subarray(at, (at += length));
  }

  function long() {
    for (let value = 0n, shift = 0n; shift < 70n; shift += 7n) {
      const [octet] = take(1);
      value |= BigInt(octet & 0x7f) << shift;
      if (octet < 0x80) return (value >> 1n) ^ -(value & 1n);
    }
    throw new Error("a number is too long");
  }

  const sized = () => take(Number(long()));
  const string = () => add(JSON.stringify(new TextDecoder("utf-8", { ignoreBOM: true }).decode(sized())));
  const view = (length) => new DataView(take(length).slice().buffer);

  function oneOf(choices) {
    const found = choices[Number(long())];
    if (found === undefined) throw new Error("they name a choice that it lacks");
    return found;
  }

  function blocks([open, close], item) {
    add(open);
    for (let left = long(), comma = ""; left !== 0n; left = long()) {
      if (left < 0n) [left] = [-left, long()]; // the size of the block follows
      for (; left > 0n; left--, comma = ",") item(comma);
    }
    add(close);
  }

  function read(one) {
    switch (one.type) {
      case "null": return add("null");
      case "boolean": return add(take(1)[0] ? "true" : "false");
      case "int": case "long": return add(long());
      case "float": return add(numberText(shortest(view(4).getFloat32(0, true))));
      case "double": return add(numberText(view(8).getFloat64(0, true)));
      case "string": return string();
      case "bytes": return add(bytesText(one, sized()));
      case "fixed": return add(bytesText(one, take(one.size)));
      case "enum": return add(JSON.stringify(oneOf(one.symbols)));
      case "union": return read(oneOf(one.branches));
      case "array": return blocks("[]", (comma) => (add(comma), read(one.items)));
      case "map": return blocks("{}", (comma) => (add(comma), string(), add(":"), read(one.items)));
      case "record": case "error":
        add("{");
        one.fields.forEach(([name, type], index) => (add(`${index ? "," : ""}${JSON.stringify(name)}:`), read(type)));
        return add("}");
    }
    if (!one.find()) throw new Error(`it does not define ${one.type}`);
    read(one.find());
  }

  try {
    read(root);
    if (at < octets.length) throw new Error("some are left over");
  } catch (error) {
    if (wanted === null || text.length <= wanted) throw error;
  }
  return text;
}

const numberText = (value) => (Number.isFinite(value) ? String(value) : `"${value}"`);
const shortest = (float) => [6, 7, 8, 9].map((digits) => Number(float.toPrecision(digits))).find((one) => Math.fround(one) === float) ?? float;

/** A decimal with all its digits; other bytes in Base64. */
function bytesText({ logicalType, scale = 0 }, octets) {
  if (logicalType !== "decimal" || octets.length > 64) return `"${toBase64(octets)}"`;
  const value = BigInt.asIntN(8 * octets.length, octets.reduce((sum, octet) => (sum << 8n) | BigInt(octet), 0n));
  const digits = String(value < 0n ? -value : value).padStart(scale + 1, "0");
  return `${value < 0n ? "-" : ""}${scale ? `${digits.slice(0, -scale)}.${digits.slice(-scale)}` : digits}`;
}
