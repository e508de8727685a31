// The ways to read for the messages page. Each takes a `reader`, adds what it finds, and returns the way to read the next
// page, or null at the end.
//
// `reader`: `{topic, query, signal}`, and what to call: `add(records)`, `onProgress(done, total, what?)` while it takes long,
// `onFollow()` when new records are awaited, `onGap(error or null)`.

import { filterOf, isBackwards } from "./record_query.js";
import { findPartitions, follow, readBack, readOn, searchBack } from "./record_reader.js";
import { call } from "./request.js";

const FOUND_MAX = 200;
const PENDING_MAX = 5000;
const ASKED_AT_ONCE = 50;
const STREAMED_MAX = 500; // partitions

/** The way to read for a query. */
export function readingFor(query) {
  if (query.live) return followRecords;
  const read = query.text === "" ? browse : isBackwards(query) ? searchNewest : searchOn;
  return query.from === "last" ? since(Math.max(0, Date.now() - 60_000 * query.at), read) : read;
}

/** The same way for the records from a time on. Producers set the times, so older records may lie between them. */
function since(sinceMs, read) {
  return async ({ add, ...reader }) => {
    const next = await read({
      ...reader,
      sinceMs,
      add: (records) => add(records.filter((record) => record.timestamp >= sinceMs)),
    });
    return next && since(sinceMs, next);
  };
}

/** Lets the partitions begin at a time, if there is one. */
async function narrow(topic, partitions, sinceMs, signal) {
  const filled = sinceMs === undefined ? [] : partitions.filter((one) => one.end > one.start);
  for (let first = 0; first < filled.length; first += ASKED_AT_ONCE) {
    const move = async (one) => (one.start = await findStart(topic, one, { from: "time", at: sinceMs }, signal));
    await Promise.all(filled.slice(first, first + ASKED_AT_ONCE).map(move));
  }
  return partitions;
}

async function browse({ topic, query, signal, sinceMs, ...calls }) {
  const partitions = await narrow(topic, await findPartitions(topic, query.partition, signal), sinceMs, signal);
  const isBack = isBackwards(query);
  const positions = partitions.map((one) => startIn(one, query));
  const silent = partitions.filter((one) => one.end === null).map((one) => one.id);
  if (silent.length)
    calls.onGap({
      message: `The leader of partition ${silent.join(", ")} does not respond: its records are missing here.`,
    });

  async function readPage(calls) {
    await (isBack ? readBack : readOn)(topic, partitions, positions, calls);
    const isEnd = partitions.every((one, index) =>
      isBack ? positions[index] <= one.start : positions[index] >= one.end,
    );
    return isEnd ? null : readPage;
  }

  return readPage({ signal, ...calls });
}

function startIn(partition, { from, at }) {
  if (isBackwards({ from })) return partition.end;
  if (from === "oldest") return partition.start;
  if (from === "time") return { timestamp: at };
  return Math.min(partition.end, Math.max(partition.start, at));
}

/** The partitions to search or to follow, which a node does together for some hundred at most. */
async function findStreamed(topic, query, signal) {
  const partitions = await findPartitions(topic, query.partition, signal);
  if (partitions.length <= STREAMED_MAX) return partitions;
  throw new Error(`${topic} has more than ${STREAMED_MAX} partitions: choose one of them to search or follow it.`);
}

async function searchNewest({ topic, query, signal, sinceMs, ...calls }) {
  const partitions = await narrow(topic, await findStreamed(topic, query, signal), sinceMs, signal);
  const positions = partitions.map((one) => one.end ?? "latest");
  const wanted = { topic, only: query.partition, filter: filterOf(query) };

  async function searchMore({ signal, add, onProgress, onGap }) {
    onProgress(0, 0);
    await searchBack(wanted, partitions, positions, { signal, limit: FOUND_MAX, onRecords: add, onProgress, onGap });
    return partitions.some((one, index) => positions[index] > one.start) ? searchMore : null;
  }

  return searchMore({ signal, ...calls });
}

async function searchOn({ topic, query, signal, ...calls }) {
  const partitions = await findStreamed(topic, query, signal);
  const positions = await Promise.all(partitions.map((one) => findStart(topic, one, query, signal)));
  const wanted = { topic, only: query.partition, filter: filterOf(query) };

  async function searchMore({ signal, add, onProgress, onGap }) {
    let found = 0;
    const onRecords = (records) => {
      found += records.length;
      add(records);
    };
    const onLine = (searched, line) => onProgress(searched, searched + line.remaining_records);
    onProgress(0, 0);
    await follow(wanted, positions, { signal, limit: FOUND_MAX, onRecords, onProgress: onLine, onGap });
    return found >= FOUND_MAX ? searchMore : null;
  }

  return searchMore({ signal, ...calls });
}

async function findStart(topic, partition, query, signal) {
  if (query.from !== "time") return startIn(partition, query);
  const found = await call(
    "listKafkaPartitionOffsets",
    { topic, partition: partition.id, timestamp: query.at },
    { signal },
  );
  return found.offset ?? partition.end;
}

async function followRecords({ topic, query, signal, add, onFollow, onProgress, onGap }) {
  const partitions = await findStreamed(topic, query, signal);
  const positions = partitions.map((one) => one.end ?? "latest");
  if (query.text === "") await readBack(topic, partitions, [...positions], { signal, add, onProgress, onGap });
  onFollow();
  let pending = [];
  const addPending = () => {
    add(pending);
    pending = [];
    onFollow();
  };
  const onRecords = (records) => {
    if (pending.length === 0) requestAnimationFrame(addPending);
    pending.push(...records);
    if (pending.length > 2 * PENDING_MAX) {
      // nothing is drawn while the window is hidden
      pending.sort((one, other) => other.timestamp - one.timestamp).length = PENDING_MAX;
    }
  };
  await follow({ topic, only: query.partition, filter: filterOf(query) }, positions, {
    signal,
    isLive: true,
    onRecords,
    onGap,
  });
  return null;
}
