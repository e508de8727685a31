// Saves records as lines of JSON, in the format of `kraft consume --format ndjson`.

import { HOME } from "./addresses.js";
import { copyButton, download } from "./clipboard.js";
import { authorityField, authorityFile, curlAccess, kraftCommand, quoted } from "./commands.js";
import { connection } from "./connection.js";
import { openForm } from "./dialog.js";
import { element, show } from "./elements.js";
import { counted } from "./format.js";
import { announce } from "./notices.js";
import { fromBase64, textOf } from "./octets.js";
import { findPartitions, formatOf, readStored } from "./record_reader.js";
import { addressOf } from "./request.js";

const END_OF_TIME_MS = Date.UTC(9999, 0);
const IMPORT = "kraft produce --input ndjson";
const KEEP_IDS = "--schema-ids keep";

const asWritten = (one, other) => one.partition_id - other.partition_id || one.offset - other.offset;
const placeOf = (record) => `${record.partition_id}:${record.offset}`;

/** Asks whether to save the records of the list, and says how to get all pages of its `view`, which is that of `openPages`. */
export async function openExport(view, partitions, records, signal) {
  const { topic } = view;
  const isSearch = Object.keys(view.filter).length > 0;
  const commandText = () => `${isSearch ? searchCommand(view, partitions) : consumeCommand(view)} > ${topic}.jsonl`;
  const command = element("pre", { class: "wrapped", tabindex: "0" });
  const closing = new AbortController();

  async function submit() {
    const stored = await readStored(topic, records.toSorted(asWritten), { signal, skipsDeleted: true });
    if (stored.length < records.length)
      announce(`The file lacks ${counted(records.length - stored.length, "record")}, deleted meanwhile.`, "warning");
    const latestPartitions = await findPartitions(topic, null, signal); // the page may not know of added ones yet
    const withNumbers = new Set(records.filter((record) => hasNumberAsKey(topic, record)).map(placeOf));
    const lines = stored.map((record) => ({
      ...lineOf(topic, record),
      ...(withNumbers.has(placeOf(record)) && { key_schema: null }),
      key_schema_id: null, // no key is decoded; by this field an import knows the console's file, and checks it whole
      partitions_count: latestPartitions.length,
    }));
    download(
      `${topic}.jsonl`,
      lines.map((line) => `${JSON.stringify(line)}\n`),
    );
  }

  const fields = [
    element(
      "p",
      {},
      records.length === 0
        ? "The list has no records to save."
        : `Save the list's ${counted(records.length, "record")} as lines of JSON, with keys and values as they are stored.`,
    ),
    records.length > 0 &&
      element("p", {}, importAdvice(records.filter((record) => !hasNumberAsKey(topic, record)))),
    element("p", {}, `To export all ${isSearch ? "matches" : "records"} of this view, use the command line:`),
    command,
    authorityField(closing.signal),
    element("div", {}, copyButton("Copy command", "Command", commandText)),
    element("p", {}, isSearch ? searchImportAdvice(records) : `Import that file with ${IMPORT}.`),
    element(
      "p",
      {},
      "An import into a topic with another number of partitions may also need --by-key or --keep-partitions. " +
        "Records that are older than that topic's own retention.ms need --allow-expiry.",
    ),
  ];
  const unsubscribe = authorityFile.subscribe(() => show(command, commandText()));
  await openForm({ title: "Export", fields, action: records.length > 0 && "Save", submit, isWide: true });
  unsubscribe();
  closing.abort();
}

/** Says how to import a file that names no schemas. An import checks these records of it for schema ids (C5). */
function importAdvice(records) {
  const parts = records.flatMap(({ key, value }) => [key, value]).filter(Boolean);
  if (parts.some((part) => part.schema_id !== undefined))
    return (
      `Import that file with ${IMPORT} ${KEEP_IDS}, because it names no schemas. ` +
      "For another cluster, export with kraft consume --format ndjson."
    );
  if (parts.some(beginsLikeId))
    return `Import that file with ${IMPORT} ${KEEP_IDS}, because some keys or values begin like a schema id.`;
  return `Import that file with ${IMPORT}.`;
}

/** A search may have more matches than the list. */
function searchImportAdvice(records) {
  const advice = importAdvice(records);
  if (advice.includes(KEEP_IDS)) return advice;
  return `${advice} Add ${KEEP_IDS} if further matches have a schema, or numbers in binary as keys or values.`;
}

const octetsOf = (part) => (part.type === "BINARY" ? fromBase64(part.data) : new TextEncoder().encode(part.data));

/** Whether the bytes begin with a zero and an id that a registry is likely to give out, which is below 2 ** 24. */
function beginsLikeId(part) {
  const octets = octetsOf(part);
  return octets.length >= 5 && octets[0] === 0 && octets[1] === 0 && octets.slice(2, 5).some(Boolean);
}

/**
 * Whether the key only begins like a schema id, by the node's verdict (C6). An import checks neither part of a line that
 * has a label, so the value must not have an id either.
 */
function hasNumberAsKey(topic, { key, value }) {
  if (formatOf(topic) !== "schema" || !key || key.schema_id !== undefined || value?.schema_id !== undefined)
    return false;
  const octets = octetsOf(key);
  return octets.length === 8 && octets[0] === 0;
}

function lineOf(topic, { partition_id, offset, timestamp, key, value, headers }) {
  const plain = (part) => part && (part.type === "BINARY" ? { base64: part.data } : part.data);
  const named = headers.map((header) => ({
    name: header.name,
    value: header.value && (textOf(fromBase64(header.value)) ?? { base64: header.value }),
  }));
  return { topic_name: topic, partition_id, offset, timestamp, key: plain(key), value: plain(value), headers: named };
}

function consumeCommand({ topic, partition, offset, sinceMs, untilMs }) {
  const at = (ms) => `@${new Date(Math.min(ms, END_OF_TIME_MS)).toISOString()}`;
  const words = [
    ...kraftCommand("consume"),
    sinceMs !== null && `-o ${at(sinceMs)}:${at(untilMs ?? END_OF_TIME_MS)}`, // only a range leaves out older records
    offset !== null && `-o ${offset}:end`,
    sinceMs === null && offset === null && "--from-beginning",
    partition !== null && `-p ${partition}`,
    `-b ${connection.get().node ?? HOME} --format ndjson`,
    topic.startsWith("-") && "--", // or the name would be an option
    topic,
  ];
  return words.filter(Boolean).join(" ");
}

/** The node searches what it has decoded, as for the list, but sends the stored bytes, which `kraft produce` can load. */
function searchCommand({ topic, partition, filter, offset, sinceMs, untilMs }, partitions) {
  const starts = partitions.filter(({ id }) => partition === null || id === partition).map(() => offset ?? "earliest");
  const parameters = {
    topic,
    partition,
    ...(sinceMs === null
      ? { lastEventId: starts.join(",") }
      : { timestamp: sinceMs, until: untilMs ?? END_OF_TIME_MS }),
    timeout: 0,
    ...(formatOf(topic) === "schema" ? { search_decoded: 1 } : { format: formatOf(topic) }),
    ...filter,
  };
  const address = addressOf(partition === null ? "streamRecords" : "streamPartitionRecords", parameters);
  const node = connection.get().node ?? HOME;
  const words = ["curl -fsSN", ...curlAccess(), `${quoted(node + address)} -H 'Accept: application/x-ndjson'`];
  return words.filter(Boolean).join(" ");
}
