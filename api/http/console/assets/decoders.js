// The ways to show a key or value. The node decodes what was written with a schema; all other decoders run here.

import { beginsAsDocument, isJson } from "./json_text.js";
import { messagePackText } from "./message_pack.js";
import { jsonAfterSchema, octetsOf, schemaOf, textOf, withoutSchema } from "./octets.js";

export const DECODERS = [
  ["auto", "Automatic"],
  ["text", "Text"],
  ["json", "JSON"],
  ["schema", "Schema"],
  ["integer", "Integer"],
  ["msgpack", "MessagePack"],
  ["hex", "Hex"],
];

/** The names of the decoders whose text a node's search does not have. */
export const UNSEARCHED = new Map(DECODERS.filter(([name]) => ["integer", "msgpack", "hex"].includes(name)));

/** Whether the decoder needs the stored bytes of a part that the node has decoded. */
export const needsStored = (part, decoder) => Boolean(part?.isDecoded) && !["auto", "json", "schema"].includes(decoder);

/**
 * Returns `{text, isJson}`, or `{octets}` to show as hex. It may have a `label`, such as "schema 7", and a `problem`:
 * why the chosen decoder does not fit, in which case it is what the automatic one makes of the part.
 */
export function decode(part, decoder) {
  try {
    return WAYS[decoder](part, part.size !== undefined);
  } catch (error) {
    return { ...automatic(part, part.size !== undefined), problem: error.message, isMismatch: true };
  }
}

const WAYS = {
  auto: automatic,
  hex: (part) => ({ octets: octetsOf(part) }),
  text: (part) => ({ text: new TextDecoder("utf-8", { ignoreBOM: true }).decode(octetsOf(part)) }),
  json(part, isCut) {
    const found = automatic(part, isCut);
    if (found.label === "MessagePack" || !(found.isJson || (found.text !== undefined && isJson(found.text))))
      throw new Error("This is not JSON.");
    return { ...found, isJson: true };
  },
  schema(part, isCut) {
    if (!part.isDecoded) throw new Error(part.error ? whyUndecoded(part) : "This was not written with a schema.");
    return automatic(part, isCut);
  },
  integer(part) {
    const octets = octetsOf(part);
    if (![1, 2, 4, 8].includes(part.size ?? octets.length))
      throw new Error("This is not an integer of 1, 2, 4 or 8 bytes.");
    return {
      text: String(
        BigInt.asIntN(
          8 * octets.length,
          octets.reduce((sum, octet) => (sum << 8n) + BigInt(octet), 0n),
        ),
      ),
      isJson: true,
    };
  },
  msgpack(part, isCut) {
    try {
      return { text: messagePackText(octetsOf(part), isCut), isJson: true };
    } catch (error) {
      throw new Error(`This is not MessagePack: ${error.message}.`);
    }
  },
};

const whyUndecoded = (part) => `This is not decoded: ${part.error}`;

function automatic(part, isCut) {
  if (part.isDecoded) return { text: part.data, isJson: true, label: `schema ${part.schema_id}` };
  const problem = part.error && whyUndecoded(part);
  if (part.type === "STRING" && part.data[0] !== "\0")
    return { text: part.data, isJson: beginsAsDocument(part.data) && (isCut || isJson(part.data)), problem };
  const octets = octetsOf(part);
  const schema = schemaOf(octets);
  if (schema !== null) {
    const text = isCut ? textOf(withoutSchema(octets))?.match(/^\s*[{["][^\0-\b]*$/)?.[0] : jsonAfterSchema(octets); // a cut one does not parse
    return { ...(text ? { text, isJson: true } : { octets }), label: `schema ${schema}`, problem };
  }
  return (!problem && guessMessagePack(octets, isCut)) || { octets, problem: octets[0] !== 0 && problem };
}

/** Only a map whose first key is a string: too many other bytes are MessagePack by chance. */
function guessMessagePack(octets, isCut) {
  if ((octets[0] & 0xf0) !== 0x80 && octets[0] !== 0xde) return null;
  if ((octets[octets[0] === 0xde ? 3 : 1] & 0xe0) !== 0xa0) return null;
  try {
    return { text: messagePackText(octets, isCut), isJson: true, label: "MessagePack" };
  } catch {
    return null;
  }
}
