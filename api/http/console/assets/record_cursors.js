// A cursor reads one partition for a list: from its newest record backwards, or from a place on.
//
// Invariant: a cursor's `position` moves only together with the records that it puts into its `buffer`. So a request
// that fails or is stopped skips nothing, and the next one continues there.

import { findPartitions, follow, readFrom, readTogether } from "./record_reader.js";

export const PAGE_RECORDS = 200;
const PAGE_BYTES = 64 * 1024 * 1024;
const BUFFER_MAX = 2 * PAGE_RECORDS;
const AT_ONCE = 4;
const TOGETHER = 50; // partitions that one request reads
const WINDOW_GROWTH = 10;

/**
 * A cursor for the offsets from `start` to before `end`. `position` is the border of what it has read, and `buffer` has
 * the records that are not listed yet, the next one first. `size` is how many offsets it reads next.
 */
export function createCursor({ id, start, end, recordBytes }, partitionsCount, isBack) {
  const sizeMax = Math.max(1, Math.min(BUFFER_MAX, Math.floor(PAGE_BYTES / partitionsCount / recordBytes)));
  const size = Math.min(sizeMax, Math.ceil(BUFFER_MAX / partitionsCount));
  return { id, start, end, isBack, position: isBack ? end : start, buffer: [], size, sizeMax };
}

/** How many offsets the cursor has not read yet. */
export const unreadCount = ({ isBack, start, end, position }) =>
  Math.max(0, isBack ? position - start : end - position);

/**
 * Reads on with each of the cursors, whose buffers are empty. They may stay so, if nothing matches or offsets have gaps.
 * `calls`: `{signal, onStep(), onWait(error or null), onLoss(text)}`.
 */
export async function advance(source, cursors, calls) {
  const isSearch = Object.keys(source.filter).length > 0;
  const { isBack } = cursors[0];
  const groups = Map.groupBy(cursors, (_, index) => (isBack && !isSearch ? Math.floor(index / TOGETHER) : index));
  const [back, on] = isSearch ? [searchBack, searchOn] : [readBack, readOn];
  try {
    await someAtOnce([...groups.values()], async (group) => {
      await (isBack ? back : on)(source, group, calls);
      calls.onStep();
    });
  } catch (error) {
    if (!(await skipUnreadable(source, cursors, error, calls))) throw error;
  }
}

/** Runs `act` for each item. After a failure it waits for those under way, so that none changes a cursor later. */
async function someAtOnce(items, act) {
  const waiting = [...items];
  const errors = [];
  async function work() {
    while (waiting.length > 0 && errors.length === 0) await act(waiting.shift()).catch((error) => errors.push(error));
  }
  await Promise.all(Array.from({ length: AT_ONCE }, work));
  if (errors.length > 0) throw errors[0];
}

/** Moves the cursors past records that were deleted since the list was opened. Returns whether there were any. */
async function skipUnreadable(source, cursors, error, { signal, onLoss }) {
  if (error.status !== 416) return false;
  const starts = new Map((await findPartitions(source.topic, null, signal)).map((one) => [one.id, one.start]));
  const overtaken = cursors.filter(({ id, isBack, start, position }) => starts.get(id) > (isBack ? start : position));
  for (const cursor of overtaken) {
    cursor.start = starts.get(cursor.id);
    if (!cursor.isBack) cursor.position = cursor.start;
    onLoss(`The records of partition ${cursor.id} before offset ${cursor.start} have been deleted meanwhile.`);
  }
  return overtaken.length > 0;
}

/** Where to continue after an error about damaged records, which the list then lacks. Throws any other error. */
function offsetAfterDamage(id, error, { onLoss }) {
  if (typeof error.body?.next_offset !== "number") throw error;
  onLoss(`Partition ${id}: ${error.message}`);
  return error.body.next_offset;
}

const stalled = (id) => new Error(`Partition ${id} returns no records now, although it has some.`);

async function readOn(source, [cursor], calls) {
  const page = await readFrom(source, cursor.id, cursor.position, cursor.size, calls.signal).catch((error) => ({
    records: [],
    next_offset: offsetAfterDamage(cursor.id, error, calls),
  }));
  if (page.next_offset <= cursor.position) throw stalled(cursor.id);
  takeOn(cursor, page.records, page.next_offset);
}

/** A turn ends at the node's first report of progress, so that a long search leaves room for the other partitions. */
async function searchOn(source, [cursor], calls) {
  const positions = [cursor.position];
  const records = [];
  let hasProgress = false;
  const hasEnded = await follow(source, cursor.id, positions, {
    ...calls,
    limit: cursor.size,
    isDone: () => hasProgress,
    onRecords: (found) => records.push(...found),
    onProgress: () => (hasProgress = true),
  });
  takeOn(cursor, records, hasEnded && records.length < cursor.size ? cursor.end : positions[0]);
}

function takeOn(cursor, records, position) {
  cursor.buffer = records.filter((record) => record.offset < cursor.end);
  cursor.position = position;
  cursor.size = Math.min(cursor.sizeMax, 2 * cursor.size);
}

/** The `size` offsets before a cursor's position. The node reads only forwards, so `next` moves from `start` to `end`. */
function windowOf(cursor, size) {
  const start = Math.max(cursor.start, cursor.position - size);
  return { cursor, start, end: cursor.position, next: start, records: [], isCut: false };
}

/** Keeps only the newest records of a window, which may have millions. The others are read again later. */
function addTo(window, records) {
  const all = window.records.concat(records.filter((record) => record.offset < window.end));
  window.isCut ||= all.length > BUFFER_MAX;
  window.records = all.slice(-BUFFER_MAX);
}

function takeBack({ cursor, start, records, isCut }) {
  cursor.buffer = records.toReversed();
  cursor.position = isCut ? records[0].offset : start;
  if (records.length === 0) cursor.size *= WINDOW_GROWTH;
  else if (isCut) cursor.size = cursor.sizeMax;
  else if (2 * records.length <= cursor.sizeMax) cursor.size *= 2;
}

/** A partition that fails is asked again. When only such are left, the request itself waits for a new leader, or fails. */
async function readBack(source, cursors, calls) {
  let windows = cursors.map((cursor) => windowOf(cursor, cursor.size));
  while (windows.length > 0) {
    const places = windows.map(({ cursor, next }) => ({ partition_id: cursor.id, offset: next }));
    const wanted = windows.reduce((sum, { next, end }) => sum + end - next, 0);
    const parts = await readTogether(source, places, wanted, calls.signal).catch((error) => {
      const partition_id = error.body?.partition_id ?? windows[0].cursor.id;
      return [{ partition_id, records: [], next_offset: offsetAfterDamage(partition_id, error, calls) }];
    });
    let hasMoved = false;
    for (const part of parts.filter(({ records }) => records)) {
      const window = windows.find(({ cursor }) => cursor.id === part.partition_id);
      hasMoved ||= part.next_offset > window.next;
      addTo(window, part.records);
      window.next = part.next_offset;
      if (window.next >= window.end) takeBack(window);
    }
    if (!hasMoved) throw stalled(windows[0].cursor.id);
    windows = windows.filter(({ next, end }) => next < end);
  }
}

async function searchBack(source, [cursor], calls) {
  const window = windowOf(cursor, WINDOW_GROWTH * cursor.size); // few records match
  const positions = [window.start];
  await follow(source, cursor.id, positions, {
    ...calls,
    isDone: () => positions[0] >= window.end,
    onRecords: (records) => addTo(window, records),
  });
  takeBack(window);
}
