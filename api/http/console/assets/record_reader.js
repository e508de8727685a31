// The requests that read records: some from an offset, single ones, and streams that search or follow.
//
// A `source` is `{topic, filter, format?}`. It remembers the id of its topic, because offsets belong to that id (S17).

import { findNode } from "./connection.js";
import { endOfValue } from "./json_text.js";
import { call, isPassing, RequestError, stream } from "./request.js";

const RUN_RECORDS = 200;
const ANSWER_BYTES = 8 * 1024 * 1024;
const VALUE_BYTES = 4096;
const INTERNAL = ["__consumer_offsets", "__transaction_state"];
const DECODED = /\{"type":"(AVRO|JSONSCHEMA|PROTOBUF|JSON)","data":/g;
const OUTAGE_MS = 15_000; // a search waits so long for a partition, which is longer than an election takes
const PAUSE_MS = 500;

/** The node decodes what has a schema, and the records of its own topics. */
export const formatOf = (topic) => (INTERNAL.includes(topic) ? "decoded" : "schema");
const listed = ({ topic, format = formatOf(topic) }) => ({ format, max_value_bytes: VALUE_BYTES });

/**
 * Parses an answer with records, or one record. JSON that the node has made of a key or value becomes text like that of
 * other records, before its numbers can lose digits; `isDecoded` marks what the node has read with a schema.
 */
function parse(text) {
  let quoted = "";
  let at = 0;
  for (let found; (found = DECODED.exec(text)); DECODED.lastIndex = at) {
    const end = endOfValue(text, DECODED.lastIndex);
    quoted += `${text.slice(at, found.index)}{"type":"STRING","decodedFrom":"${found[1]}","data":${JSON.stringify(text.slice(DECODED.lastIndex, end))}`;
    at = end;
  }
  const answer = JSON.parse(quoted + text.slice(at));
  const records = answer.records ?? answer.partition_data_list?.flatMap((part) => part.records ?? []) ?? [answer];
  for (const part of records.flatMap(({ key, value }) => [key, value]))
    if (part?.schema_id !== undefined && !part.error) part.isDecoded = true;
  return answer;
}

/**
 * `{id, start, end, isHeld, recordBytes}` of the committed records of each partition, or of one. A partition without a
 * leader has no `end`. `isHeld`: an open transaction hides the records from `end` on.
 */
export async function findPartitions(topic, only, signal) {
  const { data } = await call("listKafkaPartitions", { topic }, { signal });
  return data
    .filter((one) => only === null || one.partition_id === only)
    .map((one) => ({
      id: one.partition_id,
      start: one.log_start_offset,
      end: one.last_stable_offset ?? one.high_watermark,
      isHeld: (one.last_stable_offset ?? one.high_watermark) < one.high_watermark,
      recordBytes:
        Math.max(one.size_bytes, one.remote?.size_bytes ?? 0) / Math.max(1, one.high_watermark - one.log_start_offset),
    }));
}

/** Returns the `onHeaders` of a request, which throws if the source's topic has been recreated. */
const checkTopicId = (source) => (headers) => {
  const topicId = headers.get("Topic-Id");
  source.topicId ??= topicId;
  if (topicId !== null && topicId !== source.topicId)
    throw new RequestError(404, { message: `Topic ${source.topic} was deleted and recreated: reload the page.` });
};

async function consume(source, partition, body, signal) {
  const options = { body, signal, isRead: true, parse, onHeaders: checkTopicId(source) };
  const answer = await call("consumeRecords", { topic: source.topic, partition, ...listed(source) }, options);
  return answer.partition_data_list;
}

/** Reads from `offsets`, which are `{partition_id, offset}`. Returns a part for each, with `records` or an error. */
export function readTogether(source, offsets, recordsMax, signal) {
  return consume(source, "-", { offsets, max_poll_records: recordsMax, fetch_max_bytes: ANSWER_BYTES }, signal);
}

/** Returns `{records, next_offset}`. */
export function readFrom(source, partition, offset, recordsMax, signal) {
  const query = { topic: source.topic, partition, ...listed(source), offset, max_records: recordsMax };
  return call("fetchRecords", query, { signal, parse, onHeaders: checkTopicId(source) });
}

/** A map with the first offset of each of these partitions that has this time or a later one, or else with its end. */
export async function findOffsetsAt(source, partitions, timestamp, signal) {
  const ids = partitions.map(({ id }) => id);
  const body = { timestamp, max_poll_records: 1, fetch_max_bytes: 1 };
  const parts = ids.length > 1 ? await consume(source, "-", body, signal) : [];
  const readable = parts.filter(({ records }) => records);
  const found = new Map(readable.map((part) => [part.partition_id, part.records[0]?.offset ?? part.next_offset]));
  for (const partition of ids.filter((id) => !found.has(id))) {
    const one = await call("listKafkaPartitionOffsets", { topic: source.topic, partition, timestamp }, { signal });
    found.set(partition, one.offset ?? one.latest_offset);
  }
  return found;
}

function readSome(topic, partition, place, signal) {
  return call("fetchRecords", { topic, partition, ...listed({ topic }), ...place }, { signal, parse });
}

/** One record, whole; throws if it is not there. */
export async function readRecord(topic, partition, offset, signal) {
  const place = { offset, max_records: 1, max_value_bytes: null };
  const { records } = await readSome(topic, partition, place, signal).catch((error) => {
    if (error.status !== 416) throw error;
    const earliest = error.body.earliest_offset;
    if (!(offset < earliest)) throw noRecord(partition, offset);
    const message = `The record at offset ${offset} was deleted by retention or a trim. Partition ${partition} now begins at offset ${earliest}.`;
    throw new RequestError(410, { message });
  });
  const [record] = records;
  if (record?.offset !== offset) throw noRecord(partition, offset);
  return record;
}

/** As much of one record as a list has; throws if the record is not there. */
export async function readBeginning(topic, partition, offset) {
  const [record] = (await readSome(topic, partition, { offset, max_records: 1 })).records;
  if (record?.offset !== offset) throw noRecord(partition, offset);
  return record;
}

const noRecord = (partition, offset) =>
  new RequestError(404, { message: `Partition ${partition} has no record at offset ${offset} now.` });

/**
 * The same records with their stored bytes: whole, or as much as a list has. Neighbours take one request.
 * It throws if one has been deleted since it was listed, or leaves that one out with `skipsDeleted`.
 */
export async function readStored(topic, records, { signal, isWhole = true, skipsDeleted = false }) {
  const isLacking = (record) =>
    (isWhole && isCut(record)) || [record.key, record.value].some((part) => part?.isDecoded);
  const found = new Map();
  for (const [partition, lacking] of Map.groupBy(records.filter(isLacking), (record) => record.partition_id)) {
    const offsets = lacking.map((record) => record.offset).sort((one, other) => one - other);
    let startOffset = 0;
    for (const [index, offset] of offsets.entries()) {
      if (found.has(`${partition}:${offset}`) || offset < startOffset) continue;
      let run = 1;
      while (run < RUN_RECORDS && offsets[index + run] === offset + run) run++;
      const page = await readSome(
        topic,
        partition,
        { offset, max_records: run, format: "decoded", max_value_bytes: isWhole ? null : VALUE_BYTES },
        signal,
      ).catch((error) => {
        if (error.status !== 416) throw error;
        startOffset = error.body.earliest_offset;
        return { records: [] };
      });
      if (page.records[0]?.offset !== offset && !skipsDeleted) throw noRecord(partition, offset);
      for (const record of page.records) found.set(`${partition}:${record.offset}`, record);
    }
  }
  const plain = (part) => part && { type: part.type, data: part.data, size: part.size };
  const asListed = (one) => (isLacking(one) ? [] : { ...one, key: plain(one.key), value: plain(one.value) });
  return records.flatMap((one) => found.get(`${one.partition_id}:${one.offset}`) ?? asListed(one));
}

/** Whether a list has only the beginning of its key or value. */
export function isCut(record) {
  return [record.key, record.value].some((part) => part?.size !== undefined);
}

/**
 * Follows the records of one partition, or of all if `only` is null, from `positions` on, which move with it. A stream
 * that breaks continues there, at another node if need be, so that it lacks and repeats nothing.
 *
 * Returns true at the end of the log, which `isLive` never reaches, or after `limit` records; false when `isDone()`, which
 * is asked after each piece. `onWait` gets the error for which it waits, and null after that; `onLoss` what is gone.
 */
export async function follow(
  source,
  only,
  positions,
  { signal, isLive = false, limit = null, isDone = () => false, onRecords, onProgress, onWait, onLoss },
) {
  const operation = only === null ? "streamRecords" : "streamPartitionRecords";
  const awaited = new Map(); // the error of each partition that can't be read now
  let left = limit;
  let outageAt = null;
  let ending = null;

  function onEvent(line) {
    line.id?.split(",").forEach((text, index) => (positions[index] = /^\d/.test(text) ? Number(text) : text));
    if (line.event === "end") ending = line;
    if (line.event === "progress") onProgress?.();
    if (line.event === "start") awaited.clear();
    if (line.event === "gap" && line.next_offset === null) awaited.set(line.partition_id, line);
    else if (line.event === "gap") onLoss(`Partition ${line.partition_id}: ${line.message}`);
  }

  for (;;) {
    const mine = new AbortController();
    const query = {
      topic: source.topic,
      partition: only,
      ...source.filter,
      lastEventId: positions.join(","), // unlike `offset`, this still holds after a trim or with more partitions
      timeout: isLive ? null : 0,
      max_records: left,
      ...listed(source),
    };
    const onLines = (lines) => {
      const records = lines.filter((line) => line.event === undefined);
      for (const line of lines) {
        if (line.event !== undefined) onEvent(line);
        else positions[only === null ? line.partition_id : 0] = line.offset + 1;
      }
      for (const record of records) awaited.delete(record.partition_id);
      if (records.length > 0 || lines.some((line) => line.event === "progress")) outageAt = null;
      if (left !== null) left -= records.length;
      if (records.length > 0) onRecords(records);
      onWait?.([...awaited.values()][0] ?? null);
      if (isDone()) mine.abort();
    };
    let failure = null;
    ending = null;
    try {
      const onHeaders = checkTopicId(source);
      await stream(operation, query, { signal: AbortSignal.any([signal, mine.signal]), onHeaders, onLines, parse });
    } catch (error) {
      if (mine.signal.aborted && !signal.aborted) return false;
      mine.abort(); // closes a stream that is still open
      if (signal.aborted || !isPassing(error)) throw error;
      failure = error;
      onWait?.(error);
    }
    if (ending?.reason === "finished" || left === 0) return true;
    if (ending?.reason === "error") throw new RequestError(500, ending);
    outageAt ??= performance.now();
    if (!isLive && performance.now() - outageAt > OUTAGE_MS)
      throw failure ?? new RequestError(503, { message: ending?.message ?? "The node has ended the search early." });
    await new Promise((resolve) => setTimeout(resolve, failure?.retryAfterMs ?? PAUSE_MS));
    await findNode();
  }
}
