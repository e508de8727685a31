// MessagePack as JSON text: bytes and extensions in Base64, timestamps as times, and keys that are no strings in quotes.

import { textOf, toBase64 } from "./octets.js";

const DEPTH_MAX = 100;
const TIMESTAMP = -1;
const NUMBERS = [
  ["Float32", 4],
  ["Float64", 8],
  ["Uint8", 1],
  ["Uint16", 2],
  ["Uint32", 4],
  ["BigUint64", 8],
  ["Int8", 1],
  ["Int16", 2],
  ["Int32", 4],
  ["BigInt64", 8],
];

/** Throws why the bytes are none. `isCut`: they are only the beginning, and so is the text. */
export function messagePackText(octets, isCut = false) {
  const view = new DataView(octets.buffer, octets.byteOffset, octets.length);
  const early = new Error("it ends too early");
  let at = 0;
  let text = "";

  function skip(length) {
    if (length > octets.length - at) throw early;
    return (at += length) - length;
  }

  const number = (index) => view[`get${NUMBERS[index][0]}`](skip(NUMBERS[index][1]));
  const length = (size) => number(2 + size); // of 1, 2 or 4 bytes
  const bytes = (count) => octets.subarray(skip(count), at);

  function string(count) {
    const found = textOf(bytes(count));
    if (found === null) throw new Error("a string is not UTF-8");
    text += JSON.stringify(found);
  }

  function extension(count) {
    const [type, start] = [view.getInt8(skip(1)), skip(count)];
    if (type !== TIMESTAMP || ![4, 8, 12].includes(count))
      return (text += `{"extension":${type},"data":"${toBase64(octets.subarray(start, at))}"}`);
    const first = view.getUint32(start);
    const [seconds, nanoseconds] =
      count === 4
        ? [first, 0]
        : count === 8
          ? [(first & 3) * 2 ** 32 + view.getUint32(start + 4), first >>> 2]
          : [Number(view.getBigInt64(start + 4)), first];
    text += JSON.stringify(new Date(seconds * 1000)).replace(
      "000Z",
      `${String(nanoseconds)
        .padStart(9, "0")
        .replace(/(000){1,2}$/, "")}Z`,
    );
  }

  function items(count, depth, isMap) {
    if (depth > DEPTH_MAX) throw new Error("it is nested too deeply");
    text += isMap ? "{" : "[";
    for (let index = 0; index < count; index++) {
      if (index) text += ",";
      if (isMap) key(depth + 1);
      value(depth + 1);
    }
    text += isMap ? "}" : "]";
  }

  function key(depth) {
    if ((octets[at] & 0xe0) === 0x80 || (octets[at] & 0xfc) === 0xdc) throw new Error("a key is a list or a map");
    const before = text;
    text = "";
    try {
      value(depth);
    } finally {
      text = `${before}${text[0] === '"' ? text : JSON.stringify(text)}:`;
    }
  }

  function value(depth) {
    const code = octets[skip(1)];
    if (code < 0x80 || code >= 0xe0) text += (code << 24) >> 24;
    else if (code < 0xa0) items(code & 15, depth, code < 0x90);
    else if (code < 0xc0) string(code & 31);
    else if (code === 0xc1) throw new Error("it has the unused byte c1");
    else if (code < 0xc4) text += ["null", "", "false", "true"][code - 0xc0];
    else if (code < 0xc7) text += `"${toBase64(bytes(length(code - 0xc4)))}"`;
    else if (code < 0xca) extension(length(code - 0xc7));
    else if (code < 0xd4) text += numberText(number(code - 0xca), code === 0xca);
    else if (code < 0xd9) extension(1 << (code - 0xd4));
    else if (code < 0xdc) string(length(code - 0xd9));
    else items(length(1 + (code & 1)), depth, code >= 0xde);
  }

  try {
    value(0);
  } catch (error) {
    if (error === early && isCut) return text;
    throw error;
  }
  if (at < octets.length || isCut) throw new Error("bytes are left over");
  return text;
}

/** A float of 32 bits with the fewest digits that name it. */
function numberText(number, isShort) {
  if (typeof number === "number" && !Number.isFinite(number)) return `"${number}"`;
  for (let digits = 1; isShort && digits < 9; digits++)
    if (Math.fround(number.toPrecision(digits)) === number) return String(Number(number.toPrecision(digits)));
  return String(number);
}
