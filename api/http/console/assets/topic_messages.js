// The records of one topic: browse them, follow them, search them, write one.

import { element, show } from "./elements.js";
import { count } from "./format.js";
import { announce, attempt, errorNotice } from "./notices.js";
import { produce } from "./produce_form.js";
import { addressOfDisplay, createDisplayBar, readDisplay } from "./record_display.js";
import { openExport } from "./record_export.js";
import { createRecordList } from "./record_list.js";
import { addressOfQuery, createQueryBar, readQuery } from "./record_query.js";
import { createRecordQueues } from "./record_queues.js";
import { findPartitions, isCut, readRecord, readStored } from "./record_reader.js";
import { readingFor } from "./record_reading.js";
import { createRecordView } from "./record_view.js";

export function createMessagesTab({ topic, route }) {
  const ending = new AbortController();
  const root = element("div", { class: "tab" });
  attempt(root, () => openMessages(root, route, topic, ending.signal));
  return { root, end: () => ending.abort() };
}

async function openMessages(root, route, topic, signal) {
  const partitions = await findPartitions(topic, null, signal);
  const query = readQuery(route.query);
  if (!partitions.some((one) => one.id === query.partition)) query.partition = null;
  const display = readDisplay(topic, route.query);
  const page = { topic, partitions, query, display, signal };
  const list = createRecordList(page, {
    onOpen: openRecord,
    onMove: (row) => place.children.length > 1 && openRecord(row),
  });
  const place = element("div", { class: "split" }, list.root);
  const queuesOf = createRecordQueues(topic, signal);
  const reading = createReading(topic, query, list, signal);
  const live = element(
    "button",
    { type: "button", "aria-pressed": String(query.live), onclick: () => change({ live: !query.live }) },
    "Live",
  );
  const save = element(
    "button",
    { type: "button", onclick: () => openExport(topic, query, list.records(), signal) },
    "Export",
  );
  const bar = createQueryBar(partitions, query, change, signal);
  bar.append(
    element(
      "div",
      { class: "actions" },
      live,
      save,
      element("button", { type: "button", class: "primary", onclick: () => write(null) }, "Produce"),
    ),
  );
  const displayBar = createDisplayBar(topic, display, { fields: list.fields, onChange: redraw });
  show(root, bar, element("div", { class: "toolbar" }, reading.status, displayBar), reading.problem, place);
  route.keep(addressOfDisplay(display));

  function redraw() {
    route.keep(addressOfDisplay(display));
    list.redraw();
    showRecordOfAddress();
  }

  function showRecordOfAddress() {
    const [partition, offset] = (route.query.get("record") ?? "").split(":").map(Number);
    if (offset >= 0) showRecord(partition, offset, null);
  }

  function change(next) {
    Object.assign(query, next);
    live.setAttribute("aria-pressed", String(query.live));
    route.keep(addressOfQuery(query));
    showBeside(null);
    reading.start();
  }

  function openRecord(row) {
    route.keep({ record: `${row.partition_id}:${row.offset}` });
    return showRecord(row.partition_id, row.offset, isCut(row) ? null : row);
  }

  /** `known`: the whole record, if the list has it. */
  async function showRecord(partition, offset, known) {
    const panel = element("aside", { class: "record" });
    const load = async () => {
      const record = known ?? (await readRecord(topic, partition, offset, signal));
      const stored = async () => (await readStored(topic, [record], { signal }))[0];
      const onAgain = () =>
        stored().then(
          (bytes) => write(record, bytes),
          (error) => announce(error.message, "bad"),
        );
      const again = element("button", { type: "button", onclick: onAgain }, "Produce again");
      const view = createRecordView(page, record, {
        stored,
        onClose: closeRecord,
        actions: [again],
        queues: queuesOf(record),
      });
      if (panel.isConnected) panel.replaceWith(view); // else another record was opened meanwhile
    };
    showBeside(panel);
    await attempt(panel, load);
  }

  /** The list itself stays in the document, with its focus and its place. */
  function showBeside(panel) {
    [...place.children].slice(1).forEach((old) => old.remove());
    if (panel) place.append(panel);
  }

  function closeRecord() {
    showBeside(null);
    route.keep({ record: null });
    list.root.querySelector("table").focus({ preventScroll: true });
  }

  async function write(like, stored) {
    if ((await produce(topic, partitions, like, stored)) && !query.live) reading.start();
  }

  place.addEventListener("keydown", (event) => event.key === "Escape" && place.children.length > 1 && closeRecord());
  showRecordOfAddress();
  reading.start();
}

/** Reads into the list, one reading at a time. `status` says how far it is, and has the buttons that stop it and go on. */
function createReading(topic, query, list, signal) {
  let current = new AbortController();
  let more = null;
  let searched = null;
  const text = element("span", { class: "muted" });
  const bar = element("progress", { "aria-label": "Done" });
  const stop = element("button", { type: "button", onclick: () => current.abort() }, "Stop");
  const next = element("button", { type: "button", onclick: () => run(more) }, "More");
  const problem = element("div");
  const listed = (number = list.records().length) => `${count(number)} ${number === 1 ? "record" : "records"}`;

  const calls = {
    add: (records) => list.add(records),
    onGap: (gap) => show(problem, gap && errorNotice(gap)),
    onFollow() {
      stop.hidden = bar.hidden = true;
      text.textContent = `Following, ${listed()}`;
    },
    onProgress(done, total, what = "records searched") {
      stop.hidden = bar.hidden = false;
      searched = query.text && done;
      bar.value = total ? done / total : 0;
      text.textContent = `${count(done)} of ${count(total)} ${what}, ${count(list.records().length)} found`;
    },
  };

  async function run(read) {
    current.abort();
    const mine = (current = new AbortController());
    const ending = AbortSignal.any([signal, mine.signal]);
    const isCurrent = () => mine === current && !signal.aborted;
    const own = Object.fromEntries(
      Object.entries(calls).map(([name, act]) => [name, (...values) => isCurrent() && act(...values)]),
    );
    bar.hidden = stop.hidden = next.hidden = true;
    text.textContent = "Reading…";
    show(problem);
    more = searched = null;
    try {
      more = await read({ topic, query, signal: ending, ...own });
    } catch (error) {
      if (!ending.aborted)
        show(
          problem,
          errorNotice(error, () => run(read)),
        );
    }
    if (!isCurrent()) return;
    list.add([]); // which says if there is none
    bar.hidden = stop.hidden = true;
    next.hidden = more === null;
    const none = `No match in ${listed(searched)}${query.filter === "json" ? " (only JSON and values with a schema have fields)" : ""}`;
    text.textContent = `${searched && !list.records().length ? none : listed()}${ending.aborted ? ", stopped" : ""}`;
  }

  function start() {
    list.clear();
    run(readingFor(query));
  }

  const status = element("div", { class: "toolbar status" }, bar, text, stop, next);
  return { start, problem, status };
}
