// The state of the cluster: whether it is healthy and what helps, its nodes and disks, and how busy it is.

import { topicAddress } from "./addresses.js";
import { createChart, lastHour } from "./chart.js";
import { badge, element, pageHead, show } from "./elements.js";
import { keepLoaded, meter, tiles } from "./figures.js";
import { bytes, count, rate } from "./format.js";
import { notice } from "./notices.js";
import { call } from "./request.js";
import { createTable } from "./table.js";

export const title = "Cluster";

const STATE_MS = 5000;
const RATES_MS = 5000;
const HOUR_MS = 3_600_000;
const NAMED_MAX = 1000;
const CHARTS = [
  ["records_in_per_s", { title: "Messages written per second", format: rate }],
  ["bytes_in_per_s", { title: "Written per second", format: bytes, base: 1024 }],
  ["bytes_out_per_s", { title: "Read per second", format: bytes, base: 1024 }],
  ["requests_per_s", { title: "Requests per second", format: rate }],
];
const TROUBLES = [
  ["leaderless", "no leader", "bad"],
  ["under_min_isr", "below min ISR", "bad"],
  ["under_replicated", "under-replicated", "warning"],
  ["reassigning", "moving", ""],
];

export function open(root) {
  const problem = element("div");
  const verdict = element("div", { class: "verdict", role: "status" });
  const figures = element("div");
  const troubles = createTable({
    label: "Partitions in trouble",
    columns: [
      { title: "Topic", cell: (one) => element("a", { href: topicAddress(one.topic_name) }, one.topic_name), order: (one) => one.topic_name },
      { title: "Partition", cell: (one) => count(one.partition_id), isNumber: true, width: "90px", order: (one) => one.partition_id },
      { title: "State", cell: (one) => badge(one.text, one.kind), width: "160px", order: (one) => one.text },
    ],
  });
  const troublePane = element("div", { class: "pane is-low", hidden: true }, element("h2", {}, "Partitions in trouble"), troubles.root);
  const charts = CHARTS.map(([name, options]) => [name, createChart(options)]);
  const samples = new Map(); // by broker

  const nodes = createTable({
    label: "Nodes",
    columns: [
      { title: "Node", cell: nodeCell, order: (one) => one.broker_id, width: "min(220px, 58vw)" },
      { title: "Address", cell: (one) => `${one.host}:${one.port}`, isWide: true },
      { title: "Leads", cell: (one) => count(one.leaders_count), isNumber: true, isWide: true, width: "80px", order: (one) => one.leaders_count, hint: "Partitions whose writes it takes" },
      { title: "Replicas", cell: (one) => count(one.replicas_count), isNumber: true, isWide: true, width: "85px", order: (one) => one.replicas_count },
      { title: "Behind", cell: (one) => (one.out_of_sync_replicas_count ? badge(count(one.out_of_sync_replicas_count), "warning") : "0"), isNumber: true, isWide: true, width: "75px", order: (one) => one.out_of_sync_replicas_count, hint: "Replicas that are not in sync" },
      { title: "Disk", cell: diskCell, width: "min(210px, 32vw)", hint: "Space used, over all log directories" },
    ],
  });

  async function loadState(signal) {
    const asked = { signal };
    const [health, brokers, quorum, disks] = await Promise.all([
      call("getKraftHealth", { limit: NAMED_MAX }, asked),
      call("listKafkaBrokers", {}, asked),
      call("getKraftQuorum", {}, asked),
      call("listKraftLogDirectories", {}, asked),
    ]);
    showHealth(health);
    const directories = new Map(disks.data.map((one) => [one.broker_id, one.log_directories]));
    nodes.setRows(brokers.data.map((one) => ({ ...one, isController: one.broker_id === quorum.leader_id, directories: directories.get(one.broker_id) })));
  }

  function showHealth(health) {
    const reasons = health.reasons.map((reason) => element("li", {}, reason));
    show(
      verdict,
      health.healthy
        ? notice("good", element("b", {}, "The cluster is healthy."), "Every partition has a leader, and all replicas are in sync.")
        : notice("bad", element("div", {}, element("b", {}, "The cluster needs help:"), element("ul", {}, reasons))),
      (health.notices ?? []).map((text) => notice("warning", text)), // a node of an older release sends none
    );
    const alarm = (number, kind) => element("span", { class: number > 0 && `${kind}-text` }, count(number));
    show(
      figures,
      tiles([
        ["Nodes", `${health.brokers_count - health.fenced_brokers.length} of ${health.brokers_count}`, "In service"],
        ["Topics", count(health.topics_count)],
        ["Partitions", count(health.partitions_count)],
        ["Without a leader", alarm(health.leaderless_partitions_count, "bad"), "They can neither be written nor read"],
        ["Under-replicated", alarm(health.under_replicated_partitions_count, "warning"), "A replica is down or behind"],
        ["Below min ISR", alarm(health.under_min_isr_partitions_count, "bad"), "They refuse writes with acks=all"],
      ]),
    );
    const found = troublesOf(health);
    troublePane.hidden = found.length === 0;
    troubles.setRows(found);
  }

  async function loadRates(signal) {
    const now = Date.now();
    const newest = Math.min(...[...samples.values()].map((one) => one.at(-1)?.timestamp ?? 0));
    const seconds = Number.isFinite(newest) ? Math.min(3600, Math.ceil((now - newest) / 1000) + 10) : 3600;
    const { data } = await call("listKraftBrokerRates", { seconds }, { signal });
    for (const { broker_id, samples: found } of data) {
      const kept = samples.get(broker_id) ?? [];
      const last = kept.at(-1)?.timestamp ?? 0;
      samples.set(broker_id, [...kept.filter((one) => one.timestamp > now - HOUR_MS), ...(found ?? []).filter((one) => one.timestamp > last)]);
    }
    for (const [name, chart] of charts) {
      const series = [...samples].map(([id, ones]) => ({ name: `node ${id}`, points: withGaps(ones).map((one) => [one.timestamp, one[name] ?? null]) }));
      chart.setSeries(series, lastHour(series));
    }
  }

  show(
    root,
    pageHead(title),
    problem,
    verdict,
    figures,
    element("div", { class: "pane" }, element("h2", {}, "Nodes"), nodes.root),
    troublePane,
    element("div", { class: "charts" }, charts.map(([, chart]) => chart.root)),
  );
  const loading = [keepLoaded(problem, loadState, STATE_MS), keepLoaded(element("div"), loadRates, RATES_MS)];
  return () => loading.forEach((one) => one.end());
}

/** A node that was away draws no line across that time. */
function withGaps(samples) {
  return samples.flatMap((one, index) => {
    const before = samples[index - 1];
    return before && one.timestamp - before.timestamp > 15_000 ? [{ timestamp: before.timestamp + 1 }, one] : [one];
  });
}

function nodeCell(one) {
  const state = one.is_fenced ? badge("down", "bad") : one.is_draining ? badge("stopping", "warning") : badge("in service", "good");
  return [`${one.broker_id} `, state, " ", one.isController && badge("controller")];
}

function diskCell({ directories }) {
  if (!directories) return "–";
  const failed = directories.filter((one) => one.is_offline);
  if (failed.length) return badge(`${failed.map((one) => one.path).join(", ")} failed`, "bad");
  const known = directories.filter((one) => one.total_bytes !== null && one.usable_bytes !== null);
  const sum = (name) => known.reduce((all, one) => all + one[name], 0);
  return known.length ? meter(1 - sum("usable_bytes") / sum("total_bytes"), `${bytes(sum("usable_bytes"))} free`) : "–";
}

function troublesOf(health) {
  return TROUBLES.flatMap(([name, text, kind]) => health[`${name}_partitions`].map((one) => ({ ...one, text, kind })));
}
