// The first page: whether the cluster is healthy, how busy it is, with which topics, and which groups fall behind.

import { pageAddress, topicAddress } from "./addresses.js";
import { createChart, lastHour } from "./chart.js";
import { connection } from "./connection.js";
import { element, pageHead, pane, show } from "./elements.js";
import { keepLoaded, keepLoadedIfAllowed, tiles } from "./figures.js";
import { atLeast, bytes, count, duration, rate } from "./format.js";
import { createTroubles, createVerdict, health } from "./health.js";
import { isFallingBehind, isInboxHeldUp, isOverdue, LAG_COLUMNS, missingGroups } from "./lags.js";
import { amongVisible } from "./limited_lists.js";
import { errorNotice, notice } from "./notices.js";
import { createQueueTable } from "./queue_states.js";
import { call } from "./request.js";
import { createTable } from "./table.js";
import { createTraffic } from "./traffic.js";

export const title = "Overview";

const RATES_MS = 5000;
const LAGS_MS = 10_000;
const CLUSTER_MS = 60_000;
const ROWS = 7;
const LAGS_ASKED = 200; // the most that the list has; queues are among them

/** As many as the list of topics shows at first. */
const ownTopicsCount = (state) => state.topics_count - state.internal_topics_count;

export function open(root) {
  const verdict = createVerdict();
  const figures = element("div");
  const troubles = createTroubles();
  let rateText = rate(null);

  function showFigures() {
    const state = health.get();
    if (!state || state.error) return show(figures);
    // Only the controller notices that a node has stopped.
    const isKnown = !state.conditions.some(({ name }) => name === "no_controller");
    const alarm = (number, kind) =>
      isKnown ? element("span", { class: number > 0 && `${kind}-text` }, count(number)) : "unknown";
    const internalCount = state.internal_partitions_count ?? 0;
    const store = state.remote_storage;
    const nodes = isKnown
      ? `${state.brokers_count - state.fenced_brokers.length} of ${state.brokers_count}`
      : "unknown";
    show(
      figures,
      tiles([
        [
          "Nodes",
          element("a", { href: pageAddress("nodes"), class: state.fenced_brokers.length > 0 && "bad-text" }, nodes),
          "Nodes that are online",
        ],
        [
          "Topics",
          element("a", { href: pageAddress("topics") }, count(ownTopicsCount(state))),
          "Not counting internal topics",
        ],
        [
          "Partitions",
          [
            count(state.partitions_count - internalCount),
            internalCount > 0 && element("small", {}, ` + ${count(internalCount)} internal`),
          ],
          "Internal partitions hold the cluster's own state, such as committed offsets",
        ],
        [
          "Without a leader",
          alarm(state.leaderless_partitions_count, "bad"),
          "Partitions that can be neither written nor read. Includes internal partitions",
        ],
        [
          "Below min ISR",
          alarm(state.under_min_isr_partitions_count, "bad"),
          "Partitions that reject writes with acks=all. Includes internal partitions",
        ],
        [
          "Under-replicated",
          alarm(state.under_replicated_partitions_count, "warning"),
          "Partitions with a replica that is offline or behind. Includes internal partitions",
        ],
        ["Records/s", rateText, "Records written per second, not counting internal topics"],
        ...(store
          ? [
              ["Remote storage", bytes(store.size_bytes), `${bytes(store.waiting_bytes)} more wait for their upload`],
              [
                "Checkpoint age",
                duration(store.checkpoint_age_ms),
                "If all nodes were lost, the changes since this checkpoint would be lost too",
              ],
            ]
          : []),
      ]),
    );
  }

  function showHealth(state) {
    showFigures();
    if (state === null) return;
    troubles.showState(state);
    if (state.error)
      return show(
        verdict.root,
        state.error.status === 403
          ? notice("", `Health and traffic are not shown: ${state.error.message}.`)
          : errorNotice(state.error),
      );
    const isWell =
      state.healthy &&
      notice(
        "good",
        element(
          "span",
          {},
          element("b", {}, "The cluster is healthy. "),
          "Every partition has a leader, and all replicas are in sync.",
        ),
      );
    const isNew =
      ownTopicsCount(state) === 0 &&
      notice(
        "",
        element(
          "span",
          {},
          "There is no topic yet: create one under ",
          element("a", { href: pageAddress("topics") }, "Topics"),
          ", or connect a client.",
        ),
      );
    verdict.showState(state, isWell, isNew);
  }

  const traffic = createTrafficCharts((now) => {
    rateText = now;
    showFigures();
  });
  const lagging = createLaggingGroups();
  const parts = [traffic, createBusiestTopics(), lagging, createQueues(lagging.largestLags), createAddresses()];
  const [, topics, groups, queues, addresses] = parts.map((one) => one.root);
  show(
    root,
    pageHead(title),
    verdict.root,
    figures,
    traffic.root,
    element("div", { class: "pair" }, topics, groups),
    queues,
    troubles.root,
    addresses,
  );
  const unsubscribe = health.subscribe(showHealth);
  return () => {
    unsubscribe();
    parts.forEach((one) => one.end());
  };
}

// Each part loads by itself, and returns `{root, end}`.

function createTrafficCharts(onRate) {
  const traffic = createTraffic();
  const messages = createChart({ title: "Records written per second", format: rate });
  const volume = createChart({ title: "Bytes per second", format: bytes });
  const root = element("div", { class: "pair" }, messages.root, volume.root);

  async function load(signal) {
    await traffic.load(signal);
    const written = [{ name: "", points: traffic.total("records_in_per_s", "internal_records_in_per_s") }];
    const remark = traffic.silentIds().length > 0 && `without node ${traffic.silentIds().join(", ")}`;
    messages.setSeries(written, lastHour(written), remark);
    volume.setSeries(
      [
        { name: "written", points: traffic.total("bytes_in_per_s", "internal_bytes_in_per_s") },
        { name: "read", points: traffic.total("bytes_out_per_s") },
      ],
      lastHour(written),
      remark,
    );
    onRate(atLeast(rate(written[0].points.at(-1)?.[1]), traffic.silentIds().length > 0));
  }

  return { root, end: keepLoadedIfAllowed(root, load, RATES_MS).end };
}

function createBusiestTopics() {
  const problem = element("div");
  const table = createTable({
    label: "Busiest topics",
    identity: ["topic_name"],
    empty: () => amongVisible("No topic has traffic now"),
    columns: [
      { title: "Topic", cell: (one) => element("a", { href: topicAddress(one.topic_name) }, one.topic_name) },
      {
        title: "Records/s",
        cell: (one) => rate(one.records_in_per_s),
        isNumber: true,
        width: "100px",
        hint: "Records written per second, in the last 30 seconds",
      },
      { title: "Written/s", cell: (one) => bytes(one.bytes_in_per_s), isNumber: true, width: "100px" },
      { title: "Read/s", cell: (one) => bytes(one.bytes_out_per_s), isNumber: true, width: "100px", isWide: true },
    ],
  });

  async function load(signal) {
    const { data, unanswered } = await call("listKraftTopicRates", { limit: 2 * ROWS }, { signal });
    table.setRows(data.filter((one) => !one.topic_name.startsWith("__")).slice(0, ROWS));
    return unanswered;
  }

  const root = pane(
    ["Busiest topics", element("a", { href: pageAddress("topics") }, "All topics")],
    problem,
    table.root,
  );
  return { root, end: keepLoaded(problem, load, RATES_MS).end };
}

const mayLag = (one) => one.lag ?? (one.is_lower_bound || one.samples.some((sample) => sample.lag > 0));
const urgencyOf = (one) => 2 * isOverdue(one) + isFallingBehind(one);

function createLaggingGroups() {
  const problem = element("div");
  const missing = element("div");
  const { group, topic, lag, oldest, growth } = LAG_COLUMNS;
  let latest = null; // the promise of the latest response
  const table = createTable({
    label: "Consumer lag",
    identity: ["consumer_group_id", "topic_name"],
    empty: () => amongVisible("No group has lag"),
    columns: [group, { ...topic, isWide: true }, lag, oldest, growth],
  });

  /** Those that are stuck or fall behind come first: a large lag that shrinks needs no help. Unknown ones are listed too. */
  async function load(signal) {
    const answer = await (latest = call("listKraftConsumerLags", { seconds: 600, limit: LAGS_ASKED }, { signal }));
    const lagging = answer.data.filter((one) => mayLag(one) || isInboxHeldUp(one));
    const queues = lagging.length > 0 ? await call("listKraftShareGroups", {}, { signal }).catch(() => null) : null;
    const listedBelow = new Set(queues?.data.map((one) => one.share_group_id));
    const behind = lagging.filter((one) => !listedBelow.has(one.consumer_group_id));
    show(missing, missingGroups(answer));
    table.setRows(behind.sort((one, other) => urgencyOf(other) - urgencyOf(one)).slice(0, ROWS));
    return answer.unanswered;
  }

  /** The largest lag of each listed group. The response begins with the largest, and in a Map the last entry wins. */
  async function largestLags() {
    const { data } = await latest.catch(() => ({ data: [] }));
    return new Map(data.toReversed().map((one) => [one.consumer_group_id, one.lag]));
  }

  const root = pane(
    ["Consumer lag", element("a", { href: pageAddress("groups") }, "All groups")],
    problem,
    table.root,
    missing,
  );
  return { root, largestLags, end: keepLoaded(problem, load, LAGS_MS).end };
}

/**
 * A queue whose jobs have all died is not behind, so queues have their own list. It is hidden if none is known,
 * unless it can't be loaded. Queues with dead letters come first, then the longest.
 */
function createQueues(largestLags) {
  const table = createQueueTable();
  const list = pane(["Queues", element("a", { href: pageAddress("queues") }, "All queues")], table.root);
  const root = element("div", { class: "is-unused" }, list);
  list.classList.add("is-low");

  async function load(signal) {
    const { data } = await call("listKraftShareGroups", {}, { signal });
    const lags = await largestLags();
    const lagOf = (one) => lags.get(one.share_group_id) ?? 0;
    root.classList.toggle("is-unused", data.length === 0);
    table.setRows(data.sort((one, other) => other.dead_count - one.dead_count || lagOf(other) - lagOf(one)));
  }

  return { root, end: keepLoadedIfAllowed(list, load, LAGS_MS).end };
}

function createAddresses() {
  const facts = element("dl", { class: "facts" });
  const root = pane("Connect", facts);

  async function load(signal) {
    const { cluster_id, listeners } = await call("getKafkaCluster", {}, { signal });
    const forClients = listeners.filter((one) => !one.is_for_replication);
    const kafka = (forClients.length ? forClients : listeners).map((one) => [
      `Kafka clients, ${one.security_protocol}`,
      one.bootstrap_servers.join(","),
    ]);
    show(
      facts,
      [...kafka, ["HTTP and schema registry", connection.get().node], ["Cluster id", cluster_id]].map(
        ([name, value]) => [element("dt", {}, name), element("dd", { class: "mono" }, value)],
      ),
    );
  }

  const loading = keepLoadedIfAllowed(root, load, CLUSTER_MS);
  let shownNode = connection.get().node;
  const unsubscribe = connection.subscribe(({ node }) => {
    if (node === null || node === shownNode || root.hidden) return;
    shownNode = node;
    loading.now();
  });

  function end() {
    unsubscribe();
    loading.end();
  }

  return { root, end };
}
