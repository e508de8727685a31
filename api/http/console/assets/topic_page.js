// One topic: how busy it is, its partitions and its settings.

import { messagesAddress } from "./addresses.js";
import { createChart, lastHour } from "./chart.js";
import { badge, choice, element, pageHead, show } from "./elements.js";
import { keepLoaded, tiles } from "./figures.js";
import { bytes, count, rate } from "./format.js";
import { announce } from "./notices.js";
import { call } from "./request.js";
import { createTable } from "./table.js";
import { deleteTopic, emptyTopic, growTopic, trimPartition } from "./topic_changes.js";
import { createSettings } from "./topic_settings.js";

const PARTITIONS_MS = 5000;
const RATES_MS = 20_000;

export function openTopic(root, route, topic) {
  const problem = element("div");
  const figures = element("div");
  const chart = createChart({ title: "Messages written per second", format: rate });
  const place = element("div", { class: "pane" });
  const settings = createSettings(topic);
  let partitions = [];
  let last = null; // {at, written}

  const table = createTable({
    label: "Partitions",
    columns: [
      { title: "Partition", cell: partitionCell, order: (one) => one.partition_id },
      { title: "Leader", cell: (one) => (one.leader_id === null ? "–" : `node ${one.leader_id}`), width: "80px", order: (one) => one.leader_id },
      { title: "Replicas", cell: replicasCell, isWide: true, width: "130px", hint: "By node; those that are behind are marked" },
      { title: "First offset", cell: (one) => count(one.log_start_offset), isNumber: true, isWide: true, order: (one) => one.log_start_offset, width: "115px" },
      { title: "Next offset", cell: (one) => count(one.high_watermark), isNumber: true, order: (one) => one.high_watermark, width: "115px" },
      { title: "Size", cell: (one) => bytes(one.size_bytes), isNumber: true, order: (one) => one.size_bytes, width: "100px", isWide: true },
      { title: "", cell: trimButton, width: "80px", class: "end" },
    ],
  });

  function trimButton(partition) {
    const trim = async () => (await trimPartition(topic, partition)) && loading[0].now();
    return partition.high_watermark > partition.log_start_offset && element("button", { type: "button", class: "plain", onclick: trim, "aria-label": `Trim partition ${partition.partition_id}` }, "Trim");
  }

  async function loadPartitions(signal) {
    partitions = (await call("listKafkaPartitions", { topic }, { signal })).data;
    const isKnown = partitions.every((one) => one.high_watermark !== null);
    const sum = (name) => partitions.reduce((all, one) => all + (one[name] ?? 0), 0);
    const now = isKnown ? { at: performance.now(), written: sum("high_watermark") } : null;
    const perSecond = now && last ? Math.max(0, ((now.written - last.written) * 1000) / (now.at - last.at)) : null;
    last = now;
    show(
      figures,
      tiles([
        ["Partitions", count(partitions.length)],
        ["Replicas", count(partitions[0]?.replica_ids.length)],
        ["Offsets", isKnown ? count(now.written - sum("log_start_offset")) : "–", "From the first to the last record: compacted ones count"],
        ["Size", bytes(isKnown ? sum("size_bytes") : null), "Without the copies of followers"],
        ["Messages/s", rate(perSecond), "Written since the last look"],
      ]),
    );
    table.setRows(partitions);
  }

  async function loadRates(signal) {
    if (topic === "-") return chart.root.remove(); // its address is that of all topics
    const { samples } = await call("getKraftTopicRates", { topic }, { signal });
    const series = [{ name: "", points: samples.map((one) => [one.timestamp, one.records_in_per_s]) }];
    chart.setSeries(series, lastHour(series));
  }

  function showPane(name) {
    route.keep({ show: name === "partitions" ? null : name });
    show(place, name === "settings" ? settings.root : table.root);
    if (name === "settings") settings.load();
  }

  const button = (text, act, kind = "") => element("button", { type: "button", class: kind, onclick: act }, text);
  const grow = async () => (await growTopic(topic, partitions.length)) && loading[0].now();
  const empty = async () => (await emptyTopic(topic, partitions)) && loading[0].now();
  const remove = async () => {
    if (!(await deleteTopic(topic))) return;
    announce(`${topic} is deleted.`);
    route.go("/console/topics");
  };
  const chosen = route.query.get("show") === "settings" ? "settings" : "partitions";
  const panes = choice("Show", [["partitions", "Partitions"], ["settings", "Settings"]], chosen, showPane);
  const heading = element("span", {}, element("a", { href: "/console/topics" }, "Topics"), " / ", topic);
  const messages = element("a", { class: "button", href: messagesAddress(topic) }, "Messages");
  show(
    root,
    pageHead(heading, messages, button("Add partitions", grow), button("Delete records", empty), button("Delete topic", remove, "danger")),
    problem,
    figures,
    chart.root,
    element("div", { class: "toolbar" }, panes),
    place,
  );
  showPane(chosen);
  const loading = [keepLoaded(problem, loadPartitions, PARTITIONS_MS), keepLoaded(element("div"), loadRates, RATES_MS)];
  return () => {
    loading.forEach((one) => one.end());
    settings.end();
  };
}

function partitionCell(one) {
  return [
    `${one.partition_id} `,
    one.leader_id === null && badge("no leader", "bad"),
    one.is_under_min_isr && one.leader_id !== null && badge("below min ISR", "bad"),
    one.is_under_replicated && !one.is_under_min_isr && badge("under-replicated", "warning"),
    one.adding_replica_ids.length > 0 && badge("moving"),
  ];
}

function replicasCell(one) {
  return one.replica_ids.map((id) =>
    one.in_sync_replica_ids.includes(id) ? `${id} ` : [badge(String(id), "warning"), " "],
  );
}
