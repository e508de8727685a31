// Reads what a query asks for into the list of records, and says how far that is and what the list lacks.

import { connection } from "./connection.js";
import { element, show, update } from "./elements.js";
import { count, counted } from "./format.js";
import { errorNotice, notice } from "./notices.js";
import { PAGE_RECORDS } from "./record_cursors.js";
import { sortOf } from "./record_display.js";
import { openPages } from "./record_pages.js";
import { decoderAdvice, viewOf } from "./record_query.js";
import { follow } from "./record_reader.js";
import { RequestError } from "./request.js";

const LIVE_MAX = 5000;
const LIVE_DRAW_MS = 100;
const STREAMED_MAX = 500; // partitions
const LOSSES_SHOWN = 3;
const OUT_OF_ORDER =
  "The times are out of order, so More may add records of any time. Each partition is listed by offset, without gaps.";

/**
 * One reading at a time. `status` has the buttons that stop, pause and continue it, and `remarks` what the list lacks.
 * `change(next)` changes the query, and `onMore(rowsCount)` its number of rows.
 * Returns `{start(), view(), showLacks(), status, remarks}`.
 */
export function createReading({ topic, query, display, signal }, list, { change, onMore }) {
  const text = element("span", { class: "muted" });
  const bar = element("progress", { "aria-label": "Done" });
  const button = (name, onclick) => element("button", { type: "button", onclick }, name);
  const stop = button("Stop", () => current.abort());
  const more = button("More", readMore);
  const pause = button("Pause", togglePause);
  const problem = element("div");
  const lacks = element("div", { class: "troubles" });
  let current = new AbortController();
  let reading = null;

  function start() {
    reading = {
      view: viewOf(topic, query),
      pages: null,
      page: { hasMore: true, isOutOfOrder: false },
      losses: new Set(),
      live: query.live && { positions: null, pending: [], hasEarlier: false, isPaused: false, dropped: null },
    };
    list.clear();
    run();
  }

  function readMore() {
    onMore(list.records().length + PAGE_RECORDS);
    run();
  }

  /** Continues the reading where it is: after More, and after a failure or Stop. */
  async function run() {
    current.abort();
    const mine = (current = new AbortController());
    const ending = AbortSignal.any([signal, mine.signal]);
    const own = reading;
    const ifShown =
      (act) =>
      (...values) =>
        own === reading && act(...values);
    const calls = {
      signal: ending,
      add: ifShown(list.append),
      onProgress: ifShown(showProgress),
      onWait: ifShown((error) => show(problem, error && errorNotice(error))),
      onLoss: ifShown(addLoss),
    };
    const hadFocus = document.activeElement === more;
    bar.hidden = stop.hidden = more.hidden = pause.hidden = true;
    text.textContent = "Reading…";
    show(problem);
    showLacks();
    let hasFailed = false;
    try {
      own.pages ??= await openReadable(own, ending);
      await (own.live ? followLive(own, calls) : readPage(own, calls));
    } catch (error) {
      hasFailed = !ending.aborted;
      if (hasFailed) show(problem, errorNotice(error, error.status !== 400 && run)); // the same search stays invalid
      mine.abort(); // Live may have a second request under way
    }
    if (mine !== current || signal.aborted) return;
    if (!hasFailed) list.append([]); // which says if there is none
    bar.hidden = stop.hidden = true;
    more.hidden = hasFailed || !own.page.hasMore;
    if (hasFailed) text.textContent = list.records().length > 0 ? summary() : "Not read";
    else text.textContent = `${summary()}${ending.aborted ? ", stopped" : ""}`;
    showLacks();
    if (hadFocus && document.activeElement === document.body) more.focus();
  }

  async function readPage(own, calls) {
    own.page = await own.pages.next(calls, (query.rowsCount ?? PAGE_RECORDS) - list.records().length);
  }

  function showBar(done, total) {
    bar.hidden = false;
    bar.value = total ? done / total : 0;
  }

  function showProgress(done, total) {
    stop.hidden = false;
    showBar(done, total);
    if (query.text !== "")
      text.textContent = `${count(done)} of ${count(total)} records searched, ${count(list.records().length)} found`;
  }

  function summary() {
    const listedCount = list.records().length;
    if (listedCount > 0 || query.text === "" || reading.page.hasMore) return counted(listedCount, "record");
    const searched =
      reading.view.untilMs === null ? counted(reading.pages.offsetsCount, "record") : "this range of time";
    return `No match in ${searched}${query.filter === "json" ? " (only JSON and values with a schema have fields)" : ""}`;
  }

  function addLoss(message) {
    reading.losses.add(message);
    showLacks();
  }

  function showLacks() {
    const { pages, page, losses, live } = reading;
    const silent = pages ? silentIds(pages) : [];
    const missing = `${silentText(silent)}: its records are missing here.`;
    const isPartlySorted = pages && page.hasMore && sortOf(display) !== null;
    const held = pages?.partitions.filter((one) => one.isHeld) ?? [];
    const hidden = `An open transaction hides the newest records of ${counted(held.length, "partition")} until it ends.`;
    const others = losses.size > LOSSES_SHOWN && `${count(losses.size - LOSSES_SHOWN)} more parts are missing.`;
    const advice = decoderAdvice(query, list.decoderOf);
    update(
      lacks,
      advice && element("small", { class: "warning-text" }, advice),
      silent.length > 0 && errorNotice({ message: missing }, start),
      isPartlySorted && element("small", {}, "Only the listed records are sorted. The topic has more."),
      [...[...losses].slice(0, LOSSES_SHOWN), others].filter(Boolean).map((loss) => notice("warning", loss)),
      !live && held.length > 0 && element("small", {}, hidden),
      !live && page.hasMore && page.isOutOfOrder && element("small", {}, OUT_OF_ORDER),
      live && live.dropped && droppedNotice(live.dropped),
    );
  }

  // -- Live -----------------------------------------------------------------------------------------------------------

  /** The newest page, and above it the records in the order of their arrival. They do not wait for a long search. */
  async function followLive(own, calls) {
    const { pages, live, view } = own;
    if (pages.partitions.length > STREAMED_MAX)
      throw new Error(`${topic} has more than ${STREAMED_MAX} partitions: choose one of them to follow it.`);
    const earlier = readEarlier(own, calls);
    if (query.text === "") await earlier;
    live.positions ??= pages.partitions.map((one) => one.end ?? "latest");
    live.isConnected = false;
    pause.hidden = false;
    showArrivals();
    let timer = 0;
    const draw = () => {
      timer = 0;
      if (!calls.signal.aborted) showArrivals();
    };
    function onRecords(records) {
      live.pending = live.pending.concat(records);
      drop(live, live.pending.splice(0, live.pending.length - LIVE_MAX));
      timer ||= setTimeout(draw, LIVE_DRAW_MS);
    }
    function onWait(error) {
      live.isConnected = !(error instanceof RequestError); // else only one partition waits
      calls.onWait(error);
      timer ||= setTimeout(draw, LIVE_DRAW_MS);
    }
    const unsubscribe = connection.subscribe(() => (timer ||= setTimeout(draw, LIVE_DRAW_MS)));
    calls.signal.addEventListener("abort", unsubscribe);
    const following = { ...calls, isLive: true, onRecords, onWait, onProgress: null };
    await Promise.all([earlier, follow(pages.source, view.partition, live.positions, following)]);
  }

  async function readEarlier(own, calls) {
    if (own.live.hasEarlier) return;
    const onProgress = (done, total) => calls.signal.aborted || showBar(done, total);
    own.page = await own.pages.next({ ...calls, onProgress, onWait: null });
    own.live.hasEarlier = true;
    calls.signal.throwIfAborted();
    bar.hidden = true;
  }

  function showArrivals() {
    const { live } = reading;
    if (!live.isPaused) drop(live, list.prepend(live.pending.splice(0).reverse(), LIVE_MAX));
    const listed = counted(list.records().length, "record");
    const state = live.isConnected && connection.get().node !== null ? "Following" : "Connecting";
    text.textContent = live.isPaused ? `Paused, ${listed}, ${count(live.pending.length)} new` : `${state}, ${listed}`;
    update(pause, live.isPaused ? "Resume" : "Pause");
    showLacks();
  }

  function togglePause() {
    reading.live.isPaused = !reading.live.isPaused;
    showArrivals();
  }

  function droppedNotice({ droppedCount, firstMs, lastMs }) {
    const onclick = () => change({ live: false, from: "time", at: Math.max(0, firstMs), until: lastMs + 1 });
    const message = `Live keeps the newest ${count(LIVE_MAX)} records, and has left out ${count(droppedCount)}.`;
    return notice("warning", element("span", {}, message), button("Show their range of time", onclick));
  }

  const status = element("div", { class: "toolbar status" }, bar, text, stop, more, pause);
  return { start, view: () => reading.view, showLacks, status, remarks: [problem, lacks] };
}

const silentIds = ({ partitions }) => partitions.filter((one) => one.end === null).map((one) => one.id);
const silentText = (ids) => `The leader of partition ${ids.join(", ")} does not respond`;

/** Opens the pages of a reading. It fails, instead of listing nothing, if only silent partitions can have records. */
async function openReadable({ view, live }, signal) {
  const pages = await openPages(view, signal);
  const silent = silentIds(pages);
  if (!live && silent.length > 0 && pages.offsetsCount === 0)
    throw new RequestError(503, { message: `${silentText(silent)}.` });
  return pages;
}

/** Counts the records that Live has no room for, and remembers their range of time. */
function drop(live, records) {
  for (const { timestamp } of records) {
    const dropped = (live.dropped ??= { droppedCount: 0, firstMs: timestamp, lastMs: timestamp });
    dropped.droppedCount++;
    dropped.firstMs = Math.min(dropped.firstMs, timestamp);
    dropped.lastMs = Math.max(dropped.lastMs, timestamp);
  }
}
