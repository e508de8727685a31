// All topics, or the one that the address names.

import { topicAddress } from "./addresses.js";
import { badge, element, pageHead, searchBox, show } from "./elements.js";
import { copyBadge, keepLoaded, sizeCell } from "./figures.js";
import { bytes, count, counted, exactDuration, rate } from "./format.js";
import { call, ifDenied } from "./request.js";
import { debounce } from "./store.js";
import { createTable } from "./table.js";
import { createTopic } from "./topic_changes.js";

export const title = "Topics";

const SUMMARIES_MS = 15_000;
const RATES_MS = 5000;
const TOPICS_MAX = 10_000;

export async function open(root, route, signal) {
  const topic = route.query.get("topic");
  if (!topic) return openList(root, route);
  const { openTopic } = await import("./topic_page.js");
  return signal.aborted ? null : openTopic(root, route, topic);
}

function openList(root, route) {
  let topics = null; // the objects stay, so that the table keeps its chosen row
  let rates = null;
  const rateOf = (topic) => (rates && topic.size_bytes !== null ? (rates.get(topic.topic_name) ?? 0) : null); // no size: a leader is silent
  const problem = element("div");
  const ratesProblem = element("div");
  const total = element("small", { role: "status" });
  const search = searchBox(
    "Search topics",
    route.query.get("search"),
    debounce(() => search.isConnected && showRows(), 60),
  );
  const withInternal = element("input", { type: "checkbox", checked: route.query.has("internal"), onchange: showRows });
  const table = createTable({
    label: "Topics",
    identity: ["topic_name"],
    empty: "No topic to show",
    onOpen: ({ topic_name }) => route.go(topicAddress(topic_name)),
    columns: [
      { title: "Topic", cell: nameCell, class: "has-dots", order: (topic) => topic.topic_name },
      {
        title: "Partitions",
        cell: (topic) => count(topic.partitions_count),
        isNumber: true,
        isWide: true,
        width: "90px",
        order: (topic) => topic.partitions_count,
      },
      {
        title: "Replicas",
        cell: (topic) => count(topic.replication_factor),
        isNumber: true,
        isWide: true,
        width: "80px",
        order: (topic) => topic.replication_factor,
      },
      {
        title: "Records/s",
        cell: (topic) => rate(rateOf(topic)),
        isNumber: true,
        width: "105px",
        order: rateOf,
        hint: "Records written per second, in the last 30 seconds",
      },
      {
        title: "Size",
        cell: (topic) => sizeCell(topic.size_bytes, topic.remote_size_bytes),
        isNumber: true,
        width: "100px",
        order: (topic) => (topic.remote_size_bytes > topic.size_bytes ? topic.remote_size_bytes : topic.size_bytes),
        hint: "The size of one replica",
      },
      {
        title: "Retention",
        cell: retentionText,
        isWide: true,
        width: "170px",
        order: (topic) => (topic.retention_ms === -1 ? Infinity : topic.retention_ms),
      },
    ],
  });

  function showRows() {
    if (topics === null) return;
    const wanted = search.value.trim().toLowerCase();
    const sorted = [...topics.values()]
      .filter((topic) => withInternal.checked || !topic.is_internal)
      .sort((one, other) => one.is_internal - other.is_internal); // else by name
    const rows = sorted.filter((topic) => topic.topic_name.toLowerCase().includes(wanted));
    route.keep({ search: search.value, internal: withInternal.checked ? 1 : null });
    show(total, wanted ? `${count(rows.length)} of ${count(sorted.length)}` : counted(sorted.length, "topic"));
    table.setRows(rows);
  }

  async function loadSummaries(signal) {
    const { data, unanswered } = await call("listKraftTopicSummaries", {}, { signal });
    topics = new Map(
      data.map((topic) => [
        topic.topic_name,
        Object.assign(topics?.get(topic.topic_name) ?? {}, { mirror_source: null }, topic),
      ]),
    );
    showRows();
    return unanswered;
  }

  async function loadRates(signal) {
    const answer = await call("listKraftTopicRates", { limit: TOPICS_MAX }, { signal }).catch(ifDenied(null));
    const listed = [...(topics?.values() ?? [])];
    const before = listed.map(rateOf);
    rates = answer && new Map(answer.data.map((one) => [one.topic_name, one.records_in_per_s]));
    if (listed.some((topic, index) => rateOf(topic) !== before[index])) showRows();
    return answer?.unanswered;
  }

  const create = async () => {
    const name = await createTopic();
    if (name) route.go(topicAddress(name));
  };
  show(
    root,
    pageHead(
      title,
      total,
      element("label", { class: "check" }, withInternal, "Internal topics"),
      search,
      element("button", { type: "button", class: "primary", onclick: create }, "Create topic"),
    ),
    problem,
    ratesProblem,
    table.root,
  );
  if (matchMedia("(hover)").matches) search.focus(); // not where it would bring up a keyboard
  const loading = [keepLoaded(problem, loadSummaries, SUMMARIES_MS), keepLoaded(ratesProblem, loadRates, RATES_MS)];
  return () => loading.forEach((one) => one.end());
}

function nameCell(topic) {
  return [
    element("a", { href: topicAddress(topic.topic_name) }, topic.topic_name),
    " ",
    topic.is_internal && badge("internal"),
    copyBadge(topic),
    topic.leaderless_partitions_count > 0 &&
      badge(`${count(topic.leaderless_partitions_count)} without a leader`, "bad"),
    topic.leaderless_partitions_count === 0 &&
      topic.under_replicated_partitions_count > 0 &&
      badge(`${count(topic.under_replicated_partitions_count)} under-replicated`, "warning"),
  ];
}

/** How long records stay, as `kraft` settings say it. */
export function retentionText({ cleanup_policy, retention_ms, retention_bytes }) {
  if (cleanup_policy === null) return "–";
  if (!cleanup_policy.includes("delete")) return "latest of each key";
  const limits = [retention_ms >= 0 && exactDuration(retention_ms), retention_bytes >= 0 && bytes(retention_bytes)];
  return limits.filter(Boolean).join(" or ") || "forever";
}
