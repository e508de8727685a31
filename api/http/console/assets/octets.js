// The bytes of keys and values, and their text.

import { isJson } from "./json_text.js";

const SCHEMA_BYTES = 5;
const SCHEMA_ID_MAX = 10_000_000; // registries count from 1; a larger number is part of other bytes

/** The bytes of a key or value as the API has it, `{type, data}`; null for none. */
export function octetsOf(part) {
  if (part === null) return null;
  return part.type === "BINARY" ? fromBase64(part.data) : new TextEncoder().encode(part.data);
}

/** The text, or null if the bytes are not UTF-8. */
export function textOf(octets) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(octets);
  } catch {
    return null;
  }
}

/** The id that serializers for a schema registry write before a value: a byte 0, then 4 bytes. Null if there is none. */
export function possibleSchemaOf(octets) {
  if (octets.length <= SCHEMA_BYTES || octets[0] !== 0) return null;
  const id = new DataView(octets.buffer, octets.byteOffset).getUint32(1);
  return id > 0 && id <= SCHEMA_ID_MAX ? id : null;
}

/** The same, but 8 bytes may be a number, which only the node can tell. */
export const schemaOf = (octets) => (octets.length === 8 ? null : possibleSchemaOf(octets));

/** The JSON behind the id, or null. Avro may begin as JSON does. */
export function jsonAfterSchema(octets) {
  const text = textOf(withoutSchema(octets));
  return text !== null && /^\s*[{["]/.test(text) && isJson(text) ? text : null;
}

export const withoutSchema = (octets) => octets.subarray(SCHEMA_BYTES);

export function fromBase64(text) {
  const characters = atob(text);
  const octets = new Uint8Array(characters.length);
  for (let index = 0; index < octets.length; index++) octets[index] = characters.charCodeAt(index);
  return octets;
}

export function toBase64(octets) {
  let characters = "";
  for (let start = 0; start < octets.length; start += 0x8000) {
    characters += String.fromCharCode(...octets.subarray(start, start + 0x8000));
  }
  return btoa(characters);
}

/** `00 1f a0`. */
export function hex(octets) {
  return Array.from(octets, (octet) => octet.toString(16).padStart(2, "0")).join(" ");
}
