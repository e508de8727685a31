// The records of one topic: browse them, follow them, search them, write one.

import { topicAddress } from "./addresses.js";
import { element, show } from "./elements.js";
import { announce, attempt, notice } from "./notices.js";
import { produce } from "./produce_form.js";
import { addressOfDisplay, createDisplayBar, readDisplay, useZoneOf } from "./record_display.js";
import { openExport } from "./record_export.js";
import { createRecordList } from "./record_list.js";
import { addressOfQuery, createQueryBar, readQuery } from "./record_query.js";
import { createRecordQueues } from "./record_queues.js";
import { findPartitions, isCut, readRecord, readStored } from "./record_reader.js";
import { createReading } from "./record_reading.js";
import { createRecordView } from "./record_view.js";

export function createMessagesTab({ topic, route, partitions, topicId }) {
  const ending = new AbortController();
  const root = element("div", { class: "tab" });
  let shownId = null;

  /** The rows, and the offsets in the address, belong to the topic that is gone. */
  function checkTopic(id) {
    shownId ??= id;
    if (id === shownId) return;
    ending.abort();
    const link = element("a", { class: "button", href: topicAddress(topic) }, "Show the new topic");
    show(root, notice("warning", element("span", {}, `Topic ${topic} was deleted and recreated.`), link));
  }

  ending.signal.addEventListener("abort", topicId.subscribe(checkTopic));
  attempt(root, () => openMessages(root, route, topic, partitions, ending.signal));
  return { root, end: () => ending.abort() };
}

/** `latestPartitions` is the page's store of them. */
async function openMessages(root, route, topic, latestPartitions, signal) {
  const partitions = await findPartitions(topic, null, signal);
  const query = readQuery(route.query);
  if (!partitions.some((one) => one.id === query.partition)) query.partition = null;
  const display = readDisplay(topic, route.query);
  useZoneOf(route.query, signal);
  const page = { topic, partitions, query, display, signal };
  const list = createRecordList(page, {
    onOpen: openRecord,
    onMove: (row) => place.children.length > 1 && openRecord(row),
    onSort(sort) {
      route.keep(addressOfDisplay(Object.assign(display, { sort })));
      reading.showLacks();
    },
  });
  const place = element("div", { class: "split" }, list.root);
  const queuesOf = createRecordQueues(topic, signal);
  const reading = createReading(page, list, { change: changeWithBar, onMore });
  const live = element("button", { type: "button", "aria-pressed": String(query.live), onclick: toggleLive }, "Live");
  const save = element(
    "button",
    { type: "button", onclick: () => openExport(reading.view(), partitions, list.records(), signal) },
    "Export",
  );
  const bar = createQueryBar(partitions, query, change, signal);
  bar.root.append(
    element(
      "div",
      { class: "actions" },
      live,
      save,
      element("button", { type: "button", class: "primary", onclick: () => write(null) }, "Produce"),
    ),
  );
  const displayBar = createDisplayBar(topic, display, { fields: list.fields, onChange: redraw });
  const statusBar = element("div", { class: "toolbar" }, reading.status, displayBar);
  show(root, bar.root, bar.unapplied, statusBar, reading.remarks, place);
  route.keep(addressOfDisplay(display));

  function redraw() {
    route.keep(addressOfDisplay(display));
    list.redraw();
    reading.showLacks();
    showRecordOfAddress();
  }

  function onMore(rowsCount) {
    query.rowsCount = rowsCount;
    route.keep({ rows: rowsCount });
  }

  function showRecordOfAddress() {
    const [partition, offset] = (route.query.get("record") ?? "").split(":").map(Number);
    if (offset >= 0) showRecord(partition, offset, null);
  }

  /** Every change also applies the search that the bar shows. */
  function change(next) {
    Object.assign(query, bar.search(), { rowsCount: null }, next);
    live.setAttribute("aria-pressed", String(query.live));
    route.keep(addressOfQuery(query));
    showBeside(null);
    list.choose(null);
    reading.start();
  }

  function changeWithBar(next) {
    change(next);
    bar.refresh();
  }

  function toggleLive() {
    changeWithBar({ live: !query.live, from: "newest", at: null, until: null });
  }

  function addPartitions(latest) {
    if (!(latest?.length > partitions.length)) return;
    partitions.push(...latest.slice(partitions.length).map((one) => ({ id: one.partition_id })));
    bar.refresh();
    list.redraw();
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
    list.choose({ partition_id: partition, offset });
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
  signal.addEventListener("abort", latestPartitions.subscribe(addPartitions));
}
