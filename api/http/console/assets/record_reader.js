// Reads the records of a topic: pages of them from any place, and streams that search or follow.
//
// Positions are the next offset of each partition, in the order of `partitions`. A stream that breaks goes on at its
// position, at another node if need be, so that it lacks and repeats nothing.

import { findNode } from "./connection.js";
import { endOfValue } from "./json_text.js";
import { call, RequestError, stream } from "./request.js";

const PAGE_RECORDS = 200;
const PAGE_BYTES = 64 * 1024 * 1024;
const ANSWER_BYTES = 8 * 1024 * 1024;
const AT_ONCE = 4;
const TOGETHER = 50; // partitions that one request reads
const VALUE_BYTES = 4096;
const INTERNAL = ["__consumer_offsets", "__transaction_state"];
const DECODED = /\{"type":"(AVRO|JSONSCHEMA|PROTOBUF|JSON)","data":/g;
const WINDOW_RECORDS = 2000;
const WINDOW_GROWTH = 10;
const PAUSE_MS = 500;
const PASSING = [0, 429, 502, 503, 504]; // no node, a busy one, no leader, a proxy without a node: a stream tries again

/** The node decodes what has a schema, and the records of its own topics. */
export const formatOf = (topic) => (INTERNAL.includes(topic) ? "decoded" : "schema");
const listed = (topic) => ({ format: formatOf(topic), max_value_bytes: VALUE_BYTES });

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

/** `{id, start, end, recordBytes}` of the committed records of each partition, or of one; a partition without a leader has no `end`. */
export async function findPartitions(topic, only, signal) {
  const { data } = await call("listKafkaPartitions", { topic }, { signal });
  return data
    .filter((one) => only === null || one.partition_id === only)
    .map((one) => ({
      id: one.partition_id,
      start: one.log_start_offset,
      end: one.last_stable_offset ?? one.high_watermark,
      recordBytes:
        Math.max(one.size_bytes, one.remote?.size_bytes ?? 0) / Math.max(1, one.high_watermark - one.log_start_offset),
    }));
}

/** How many records of a partition make up its part of a page: fewer if they are large, which takes the node longer. */
function shareOf(partition, partitions) {
  const each = Math.max(partitions.length > PAGE_RECORDS ? 1 : 5, Math.ceil(PAGE_RECORDS / partitions.length));
  return Math.max(1, Math.min(each, Math.floor(PAGE_BYTES / partitions.length / partition.recordBytes)));
}

/**
 * Reads the page before `positions`, which move back: the newest records. `add` gets them, in pieces where there are many
 * partitions, and `onProgress` how many of these are read; `onGap` gets why one is missing. Its position stays.
 */
export async function readBack(topic, partitions, positions, { signal, add, onProgress, onGap }) {
  const spans = partitions.flatMap((partition, index) => {
    const wanted = shareOf(partition, partitions);
    return spanBefore(positions[index], { id: partition.id, index, first: partition.start, wanted, size: wanted });
  });
  const groups = Array.from({ length: Math.ceil(spans.length / TOGETHER) }, (_, at) =>
    spans.slice(at * TOGETHER, (at + 1) * TOGETHER),
  );
  await readAll(
    groups,
    async (group) => {
      const found = [];
      for (let left = group; left.length;) {
        const asked = left;
        left = (await readTogether(topic, asked, signal)).flatMap((part) => {
          const span = asked.find((one) => one.id === part.partition_id);
          if (!part.records) {
            onGap({ message: `Partition ${span.id} is missing here: ${part.message}` });
            return [];
          }
          const records = span.records
            .concat(part.records.filter((record) => record.offset < span.end))
            .slice(-span.wanted);
          if (part.next_offset < span.end) return [{ ...span, records, next: part.next_offset }];
          found.push(...records);
          const wanted = span.wanted - records.length;
          positions[span.index] = wanted ? span.start : records[0].offset;
          return wanted ? spanBefore(span.start, { ...span, wanted, size: 2 * span.size }) : [];
        });
      }
      return found;
    },
    { add, onProgress },
  );
}

/** The `size` offsets before `end`, if there are any. They may have fewer records than `wanted`: transactions and compaction leave gaps. */
function spanBefore(end, span) {
  const start = Math.max(span.first, end - span.size);
  return end > start ? [{ ...span, start, next: start, end, records: [] }] : [];
}

async function readTogether(topic, spans, signal) {
  const offsets = spans.map(({ id, next }) => ({ partition_id: id, offset: next }));
  const records = spans.reduce((sum, { next, end }) => sum + end - next, 0);
  const body = { offsets, max_poll_records: records, fetch_max_bytes: ANSWER_BYTES };
  const answer = await call(
    "consumeRecords",
    { topic, partition: "-", ...listed(topic) },
    { body, signal, isRead: true, parse },
  );
  return answer.partition_data_list;
}

/** Reads the page from `positions` on, which move forward; a position may be `{timestamp}`. The calls are as above. */
export async function readOn(topic, partitions, positions, { signal, add, onProgress }) {
  const wanted = partitions
    .map((partition, index) => [{ partition, index }])
    .filter(([{ partition }]) => partition.end > partition.start);
  await readAll(
    wanted,
    async ([{ partition, index }]) => {
      const from = positions[index];
      const place = typeof from === "number" ? { offset: from } : from;
      const page = await readSome(
        topic,
        partition.id,
        { ...place, max_records: shareOf(partition, partitions) },
        signal,
      );
      positions[index] = page.next_offset;
      return page.records;
    },
    { add, onProgress },
  );
}

/** Reads groups of partitions, some at once. */
async function readAll(groups, read, { add, onProgress }) {
  const total = groups.reduce((sum, group) => sum + group.length, 0);
  const waiting = [...groups];
  let found = [];
  let done = 0;
  const readNext = async () => {
    for (let group = waiting.shift(); group; group = waiting.shift()) {
      const records = await read(group);
      found.push(...records);
      done += group.length;
      if (total <= TOGETHER) continue;
      add(found);
      found = [];
      onProgress(done, total, "partitions read");
    }
  };
  await Promise.all(Array.from({ length: AT_ONCE }, readNext));
  add(found);
}

function readSome(topic, partition, place, signal) {
  return call("fetchRecords", { topic, partition, ...listed(topic), ...place }, { signal, parse });
}

/** One record, whole; throws if it is not there. */
export async function readRecord(topic, partition, offset, signal) {
  const [record] = (await readSome(topic, partition, { offset, max_records: 1, max_value_bytes: null }, signal))
    .records;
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

/** The same records with their stored bytes: whole, or as much as a list has. Neighbours take one request. */
export async function readStored(topic, records, { signal, isWhole = true }) {
  const isLacking = (record) =>
    (isWhole && isCut(record)) || [record.key, record.value].some((part) => part?.isDecoded);
  const found = new Map();
  for (const [partition, lacking] of Map.groupBy(records.filter(isLacking), (record) => record.partition_id)) {
    const offsets = lacking.map((record) => record.offset).sort((one, other) => one - other);
    for (const [index, offset] of offsets.entries()) {
      if (found.has(`${partition}:${offset}`)) continue;
      let run = 1;
      while (run < PAGE_RECORDS && offsets[index + run] === offset + run) run++;
      const page = await readSome(
        topic,
        partition,
        { offset, max_records: run, format: "decoded", max_value_bytes: isWhole ? null : VALUE_BYTES },
        signal,
      );
      if (page.records[0]?.offset !== offset) throw noRecord(partition, offset);
      for (const record of page.records) found.set(`${partition}:${record.offset}`, record);
    }
  }
  const plain = (part) => part && { type: part.type, data: part.data, size: part.size };
  return records.map(
    (one) => found.get(`${one.partition_id}:${one.offset}`) ?? { ...one, key: plain(one.key), value: plain(one.value) },
  );
}

/** Whether a list has only the beginning of its key or value. */
export function isCut(record) {
  return [record.key, record.value].some((part) => part?.size !== undefined);
}

/**
 * Follows the records from `positions` on, which move with it. `filter` is that of `filterOf`. Ends at the end of
 * the log, or never with `isLive`; after `limit` records; or when `isDone()`, which is asked after each piece. `onGap` gets what is missing now, and null when all is well.
 */
export async function follow(
  source,
  positions,
  { signal, isLive = false, limit = null, isDone = () => false, onRecords, onProgress, onGap },
) {
  const { topic, only, filter = {} } = source;
  const operation = only === null ? "streamRecords" : "streamPartitionRecords";
  let left = limit;
  let searched = 0;
  for (;;) {
    const before = searched;
    const mine = new AbortController();
    const query = {
      topic,
      partition: only,
      ...filter,
      offset: positions.join(","),
      timeout: isLive ? null : 0,
      max_records: left,
      ...listed(topic),
    };
    if (only === null) delete query.partition;
    let ending = null;
    let pauseMs = PAUSE_MS;
    // Positions belong to the topic's id (S17).
    const onHeaders = (headers) => {
      const topicId = headers.get("Topic-Id");
      source.topicId ??= topicId;
      if (topicId !== null && topicId !== source.topicId)
        throw new RequestError(404, { message: `Topic ${topic} was deleted and recreated: reload the page.` });
    };
    const onLines = (lines) => {
      const records = lines.filter((line) => line.event === undefined);
      for (const line of lines) {
        if (line.event === undefined) positions[only === null ? line.partition_id : 0] = line.offset + 1;
        else if (line.event !== "start" || line.id)
          line.id.split(",").forEach((text, index) => (positions[index] = /^\d/.test(text) ? Number(text) : text));
        if (line.event === "end") ending = line;
        if (line.event === "start") onGap?.(null);
        if (line.event === "gap") onGap?.(line);
        if (line.event === "progress" || line.event === "end")
          onProgress?.((searched = before + line.searched_records), line);
      }
      if (left !== null) left -= records.length;
      if (records.length) onRecords(records);
      if (isDone()) mine.abort();
    };
    try {
      await stream(operation, query, { signal: AbortSignal.any([signal, mine.signal]), onHeaders, onLines, parse });
    } catch (error) {
      if (mine.signal.aborted && !signal.aborted) return;
      mine.abort(); // closes a stream that is still open
      if (signal.aborted || !PASSING.includes(error.status)) throw error;
      onGap?.(error);
      pauseMs = error.retryAfterMs ?? PAUSE_MS;
    }
    if (ending?.reason === "finished") return;
    if (ending?.reason === "error") throw new RequestError(500, ending);
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
    await findNode();
  }
}

/**
 * Searches the newest records first, in ever larger windows, until `limit` are found or all is searched. Positions end
 * at the start of what was searched, so that the next search goes on there.
 */
export async function searchBack(query, partitions, positions, { signal, limit, onRecords, onProgress, onGap }) {
  const total = partitions.reduce((sum, one) => sum + (one.end - one.start || 0), 0);
  let found = 0;
  for (let size = WINDOW_RECORDS; ; size *= WINDOW_GROWTH) {
    const ends = [...positions];
    const starts = partitions.map((one, index) =>
      typeof ends[index] === "number" ? Math.max(one.start, ends[index] - size) : ends[index],
    );
    const at = [...starts];
    let exact; // offsets count more where compaction or transactions left gaps
    const indexOf = (record) => (query.only === null ? record.partition_id : 0);
    const records = (from, to) => Math.max(0, to - from || 0);
    const left = () =>
      partitions.reduce(
        (sum, one, index) => sum + records(one.start, starts[index]) + records(at[index], ends[index]),
        0,
      );
    await follow(query, at, {
      signal,
      isDone: () => at.every((offset, index) => !(offset < ends[index])),
      onRecords(records) {
        const inside = records.filter((record) => record.offset < ends[indexOf(record)]);
        found += inside.length;
        if (inside.length) onRecords(inside);
      },
      onProgress(searched, line) {
        if (line.event === "end") exact = searched;
        onProgress(total - left(), total);
      },
      onGap,
    });
    positions.splice(0, positions.length, ...starts);
    onProgress(exact ?? total - left(), total);
    if (found >= limit || starts.every((start, index) => !(start > partitions[index].start))) return;
  }
}
