// Merges the partitions of a topic into one list, page by page.
//
// Invariants: each page continues the one before it, and each partition is listed in the order of its offsets, without
// a gap. A record is listed only when no partition can still have one that belongs above it. If the times of the records
// are out of order, no such order exists, and the page says so.

import { advance, createCursor, PAGE_RECORDS, unreadCount } from "./record_cursors.js";
import { findOffsetsAt, findPartitions } from "./record_reader.js";

/**
 * `view`: `{topic, partition, filter, isBack, offset, sinceMs, untilMs, format?}`, where null means no restriction.
 * The list has the records that exist now. Returns `{source, partitions, offsetsCount, next(calls, limit?)}`.
 */
export async function openPages(view, signal) {
  const { topic, isBack, offset = null, sinceMs = null, untilMs = null } = view;
  if (untilMs !== null && untilMs < sinceMs) throw new Error("The range of time ends before it begins.");
  const times = untilMs === null ? {} : { timestamp: sinceMs, until: untilMs };
  const source = { topic, format: view.format, filter: { ...view.filter, ...times } };
  const isSearch = Object.keys(source.filter).length > 0;
  const partitions = await findPartitions(topic, view.partition, signal);
  const filled = partitions.filter(({ start, end }) => end !== null && end > start);
  const starts = sinceMs === null ? null : await findOffsetsAt(source, filled, sinceMs, signal);
  const cursors = filled.map((one) => {
    const start = Math.max(one.start, starts?.get(one.id) ?? offset ?? 0);
    return createCursor({ ...one, start }, filled.length, isBack);
  });
  const unread = () => cursors.reduce((sum, cursor) => sum + unreadCount(cursor), 0);
  const offsetsCount = unread();

  /** What has the lowest rank is listed first. */
  const rankOf = (timestamp) => (isBack ? -timestamp : timestamp);
  const ranks = new WeakMap();
  const clearedRanks = new Map(); // by cursor: nothing that it has not read yet belongs above this rank
  let listedRank = -Infinity;
  let isOutOfOrder = false;

  /** A record takes the rank of a better one behind it, so that one wrong clock does not hold back its partition. */
  function rankBuffer(cursor) {
    if (sinceMs !== null) cursor.buffer = cursor.buffer.filter((record) => record.timestamp >= sinceMs);
    let rank = Infinity;
    for (const record of cursor.buffer.toReversed())
      ranks.set(record, (rank = Math.min(rank, rankOf(record.timestamp))));
  }

  function comesFirst(one, other) {
    const inLog = one.offset - other.offset || one.partition_id - other.partition_id;
    return (ranks.get(one) - ranks.get(other) || (isBack ? -inLog : inLog)) < 0;
  }

  function bestCursor() {
    let best = null;
    for (const cursor of cursors)
      if (cursor.buffer.length > 0 && (best === null || comesFirst(cursor.buffer[0], best.buffer[0]))) best = cursor;
    return best;
  }

  /** The cursors that must read on before a record of this rank can be listed. */
  const cursorsBefore = (rank) =>
    cursors.filter((one) => one.buffer.length === 0 && unreadCount(one) > 0 && !(rank <= clearedRanks.get(one)));

  /** A partition without a match need not be searched to its end: it is enough that its search has passed this rank. */
  async function clear(waiting, rank, signal) {
    const offsets = await findOffsetsAt(source, waiting, Math.max(0, isBack ? -rank : rank + 1), signal);
    for (const cursor of waiting) {
      const border = offsets.get(cursor.id);
      if (isBack ? cursor.position <= border : cursor.position >= border) clearedRanks.set(cursor, rank);
    }
  }

  /** Whether a record that is not listed yet is newer than this one. Only the node knows that about unread records. */
  async function lacksNewer({ timestamp }, signal) {
    const open = cursors.filter((cursor) => unreadCount(cursor) > 0);
    const offsets = await findOffsetsAt(source, open, Math.max(0, timestamp + 1), signal);
    return open.some((cursor) => offsets.get(cursor.id) < cursor.position);
  }

  /**
   * Passes the next `limit` records to `calls.add`, in pieces if they take long. Returns `{hasMore, isOutOfOrder}`.
   * `calls.onProgress(done, total)` gets counts of offsets; the other calls are those of `advance`.
   */
  async function next({ add, onProgress, ...calls }, limit = PAGE_RECORDS) {
    const onStep = () => onProgress(offsetsCount - unread(), offsetsCount);
    let piece = [];
    let last = null;
    for (let count = 0; count < limit;) {
      const best = bestCursor();
      const rank = best === null ? Infinity : ranks.get(best.buffer[0]);
      const waiting = cursorsBefore(rank);
      if (waiting.length === 0 && best === null) break;
      if (waiting.length === 0) {
        last = best.buffer.shift();
        piece.push(last);
        count++;
        isOutOfOrder ||= rankOf(last.timestamp) < listedRank;
        listedRank = rankOf(last.timestamp);
        continue;
      }
      if (piece.length > 0) add(piece);
      piece = [];
      if (isSearch && best !== null) await clear(waiting, rank, calls.signal);
      const reading = cursorsBefore(rank);
      onStep();
      try {
        if (reading.length > 0) await advance(source, reading, { ...calls, onStep });
      } finally {
        reading.forEach(rankBuffer);
      }
    }
    add(piece);
    const buffered = cursors.flatMap((cursor) => cursor.buffer);
    isOutOfOrder ||= buffered.some((record) => rankOf(record.timestamp) < listedRank);
    if (isBack && last !== null) isOutOfOrder ||= await lacksNewer(last, calls.signal);
    return { hasMore: buffered.length > 0 || unread() > 0, isOutOfOrder };
  }

  return { source, partitions, offsetsCount, next };
}
