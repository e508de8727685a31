// A topic's partitions, and how much was written to it in the last hour.

import { nodeAddress } from "./addresses.js";
import { createChart, lastHour } from "./chart.js";
import { badge, element } from "./elements.js";
import { keepLoadedIfAllowed, sizeCell } from "./figures.js";
import { bytes, count, rate } from "./format.js";
import { call } from "./request.js";
import { createTable } from "./table.js";
import { growTopic, trimPartition } from "./topic_changes.js";

const RATES_MS = 20_000;

export function createPartitionsTab({ topic, partitions }) {
  const messages = createChart({ title: "Records written per second", format: rate });
  const volume = createChart({ title: "Bytes per second", format: bytes });
  const charts = element("div", { class: "pair" }, messages.root, volume.root);
  const table = createTable({
    label: "Partitions",
    identity: ["partition_id"],
    columns: [
      { title: "Partition", cell: partitionCell, order: (one) => one.partition_id },
      {
        title: "Leader",
        cell: (one) =>
          one.leader_id === null ? "–" : element("a", { href: nodeAddress(one.leader_id) }, `node ${one.leader_id}`),
        width: "80px",
        order: (one) => one.leader_id,
      },
      {
        title: "Replicas",
        cell: replicasCell,
        isWide: true,
        width: "130px",
        hint: "The nodes that have a replica. Out-of-sync replicas are marked",
      },
      {
        title: "First offset",
        cell: (one) => count(one.log_start_offset),
        isNumber: true,
        isWide: true,
        order: (one) => one.log_start_offset,
        width: "115px",
      },
      {
        title: "Next offset",
        cell: (one) => count(one.high_watermark),
        isNumber: true,
        order: (one) => one.high_watermark,
        width: "min(115px, 24vw)",
      },
      {
        title: "Size",
        cell: (one) => sizeCell(one.size_bytes, one.remote?.size_bytes),
        isNumber: true,
        order: (one) => (one.remote?.size_bytes > one.size_bytes ? one.remote.size_bytes : one.size_bytes),
        width: "100px",
        isWide: true,
      },
      { title: "", cell: trimButton, width: "min(80px, 19vw)", class: "end" },
    ],
  });

  function trimButton(partition) {
    const trim = async () => (await trimPartition(topic, partition)) && partitions.reload();
    return (
      partition.high_watermark > partition.log_start_offset &&
      element(
        "button",
        { type: "button", class: "plain", onclick: trim, "aria-label": `Trim partition ${partition.partition_id}` },
        "Trim",
      )
    );
  }

  async function loadRates(signal) {
    if (topic === "-") return charts.remove(); // its address is that of all topics
    const { samples, unanswered } = await call("getKraftTopicRates", { topic }, { signal });
    const line = (name, field) => ({ name, points: samples.map((one) => [one.timestamp, one[field]]) });
    const written = [line("", "records_in_per_s")];
    const remark = unanswered.length > 0 && `without ${unanswered.join(", ")}`;
    messages.setSeries(written, lastHour(written), remark);
    volume.setSeries([line("written", "bytes_in_per_s"), line("read", "bytes_out_per_s")], lastHour(written), remark);
  }

  const grow = async () => (await growTopic(topic)) && partitions.reload();
  const root = element(
    "div",
    { class: "pane" },
    charts,
    table.root,
    element("div", {}, element("button", { type: "button", onclick: grow }, "Add partitions")),
  );
  const ends = [
    partitions.subscribe((rows) => table.setRows(rows)),
    keepLoadedIfAllowed(charts, loadRates, RATES_MS).end,
  ];
  return { root, end: () => ends.forEach((end) => end()) };
}

/** The worst state of these partitions, and how many are in it. */
export function troubleBadge(partitions) {
  const states = [
    [(one) => one.leader_id === null, "without a leader", "bad"],
    [(one) => one.is_under_min_isr, "below min ISR", "bad"],
    [(one) => one.is_under_replicated, "under-replicated", "warning"],
  ];
  const [isIn, text, kind] = states.find(([isIn]) => partitions.some(isIn)) ?? [];
  return isIn && badge(partitions.length > 1 ? `${count(partitions.filter(isIn).length)} ${text}` : text, kind);
}

function partitionCell(one) {
  return [String(one.partition_id), " ", troubleBadge([one]), one.adding_replica_ids.length > 0 && badge("moving")];
}

function replicasCell(one) {
  return one.replica_ids.map((id) => [
    one.in_sync_replica_ids.includes(id) ? String(id) : badge(String(id), "warning"),
    " ",
  ]);
}
