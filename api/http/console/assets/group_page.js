// One consumer group: how far behind it is and whether it catches up, who reads what, and resets of its offsets.

import { pageAddress, topicAddress } from "./addresses.js";
import { COLOURS, createChart, lastHour } from "./chart.js";
import { confirmDeed } from "./dialog.js";
import { badge, element, pageHead, show, trail } from "./elements.js";
import { keepLoaded, keepLoadedIfAllowed, tiles } from "./figures.js";
import { count, counted, duration } from "./format.js";
import { growthText, pointsOf } from "./lags.js";
import { announce, notice } from "./notices.js";
import { resetOffsets } from "./offset_reset.js";
import { createJobs } from "./queue_jobs.js";
import { createDeadLetters, settingsPane, workerPane } from "./queue_parts.js";
import { call } from "./request.js";
import { createTable, plainTable } from "./table.js";

const LOAD_MS = 3000;
const HISTORY_MS = 10_000;
const LOOKS_KEPT = 20;
const TREND_MS = 30_000;
const RATE_LIMIT = "share.rate.limit";
const STATES = { STABLE: "good", EMPTY: "", DEAD: "bad" };
const AWAITED = { JOIN: "must join", ASSIGN: "must assign", REVOKE: "must give up partitions", HEARTBEAT: "must send a heartbeat" };

export function typeText(group) {
  return group.type.toLowerCase() + (group.is_mixed_consumer_group ? " (mixed)" : "");
}

/** To Kafka's protocol, a queue that has only HTTP workers is empty and has no members. */
export const stateOf = (group) => (group.is_paused ? "PAUSED" : group.workers_count > 0 ? "STABLE" : group.state);
export const membersOf = (group) => group.workers_count ?? group.members_count;

export function stateBadge(state) {
  return badge(state.toLowerCase().replaceAll("_", " "), STATES[state] ?? "warning");
}

/** A queue that has given jobs up has not simply caught up. */
function shortfall(queue) {
  if (queue?.dropped_count > 0 || queue?.expired_count > 0) return badge("with lost jobs", "bad");
  return queue?.dead_count > 0 ? badge("with dead letters", "warning") : null;
}

const oldestText = (jobs) => (jobs.oldest_age_ms === null ? "–" : duration(jobs.oldest_age_ms));
// A coordinator of release 0.3.0 does not send the field.
const longestRunText = (jobs) => (typeof jobs.longest_run_ms === "number" ? duration(jobs.longest_run_ms) : "–");

/** The tiles of a share group. */
function queueTiles(queue) {
  return [
    ["Waiting", count(queue.waiting_count), "Jobs that wait for a worker"],
    ["Acquired", count(queue.acquired_count), "Running jobs, which a worker has locked"],
    ["Delayed", count(queue.delayed_count), "Jobs that were released, and wait for a retry"],
    ["Dead letters", count(queue.dead_count), "Jobs that failed for good, and wait to be retried or discarded"],
    ["Dropped", count(queue.dropped_count), "Jobs that failed for good without a dead letter"],
    ["Expired", (queue.expired_count_min < queue.expired_count ? "up to " : "") + count(queue.expired_count), "Jobs whose records were deleted before the jobs finished"],
    ["Oldest job", oldestText(queue)],
    ["Longest run", longestRunText(queue), "How long the oldest running job has been with its worker"],
  ];
}

export function openGroup(root, route, group) {
  const problem = element("div");
  const figures = element("div", { class: "pane" });
  const members = element("div");
  const settings = element("div");
  const jobs = createJobs(group);
  const letters = createDeadLetters(group, () => loading.now());
  const chart = createChart({ title: "Lag", format: count, isWhole: true });
  const looks = []; // {at, total, lags} where lags are by topic and partition
  let lags = [];
  let settingsLoading = null;

  const table = createTable({
    label: "Lag by partition",
    empty: "The group has no committed offsets and no assigned partitions",
    columns: [
      { title: "Topic", cell: (one) => element("a", { href: topicAddress(one.topic_name, "consumers") }, one.topic_name), order: (one) => one.topic_name },
      { title: "Partition", cell: (one) => count(one.partition_id), isNumber: true, width: "85px", order: (one) => one.partition_id },
      { title: "Committed", cell: (one) => count(one.current_offset), isNumber: true, isWide: true, order: (one) => one.current_offset, hint: "The next offset that the group reads" },
      { title: "End", cell: (one) => count(one.log_end_offset), isNumber: true, isWide: true, order: (one) => one.log_end_offset },
      { title: "Lag", cell: (one) => count(one.lag), isNumber: true, order: (one) => one.lag },
      { title: "Change/s", cell: (one) => growthText(change(one)), isNumber: true, width: "95px", order: change, hint: "The change of the lag in the last 30 seconds" },
      { title: "Read by", cell: (one) => one.client_id ?? "–", isWide: true, order: (one) => one.client_id, hint: "The member's client id" },
    ],
  });

  const jobsColumn = (title, field, more) => ({ title, cell: (one) => count(one[field]), isNumber: true, order: (one) => one[field], ...more });
  const queueTable = createTable({
    label: "Jobs by partition",
    empty: "The group reads no topic",
    columns: [
      { title: "Topic", cell: (one) => element("a", { href: topicAddress(one.topic_name, "consumers") }, one.topic_name), order: (one) => one.topic_name },
      jobsColumn("Partition", "partition_id", { width: "85px" }),
      jobsColumn("Waiting", "waiting_count"),
      jobsColumn("Acquired", "acquired_count"),
      jobsColumn("Delayed", "delayed_count", { isWide: true }),
      jobsColumn("Dead letters", "dead_count", { isWide: true }),
      { title: "Oldest job", cell: oldestText, isNumber: true, isWide: true, order: (one) => one.oldest_age_ms },
      { title: "Longest run", cell: longestRunText, isNumber: true, isWide: true, order: (one) => one.longest_run_ms ?? null },
    ],
  });
  const pane = element("div", { class: "pane" }, table.root);

  /** How fast a lag grows; negative while the group catches up, null if it is not known yet. */
  function change(one) {
    const [first, last] = [looks.find(({ at }) => at > Date.now() - TREND_MS), looks.at(-1)];
    const before = first?.lags.get(keyOf(one));
    if (!last || first === last || before === undefined || before === null || one.lag === null) return null;
    return ((one.lag - before) * 1000) / (last.at - first.at);
  }

  async function load(signal) {
    const asked = { signal };
    const [facts, { data: readers }] = await Promise.all([call("getKafkaConsumerGroup", { group }, asked), call("listKafkaConsumers", { group }, asked)]);
    const queue = facts.type === "SHARE" ? await call("getKraftShareGroup", { group }, asked) : null;
    lags = queue?.partitions ?? (await call("listKafkaConsumerLags", { group }, asked)).data;
    const total = lags.reduce((sum, one) => sum + (one.lag ?? 0), 0);
    looks.push({ at: Date.now(), total, lags: new Map(lags.map((one) => [keyOf(one), one.lag])) });
    if (looks.length > LOOKS_KEPT) looks.shift();
    showFigures(facts, total, queue);
    const shown = queue ? queueTable : table;
    if (shown.root.parentNode !== pane) show(pane, shown.root);
    shown.setRows(lags);
    show(members, queue ? workerPane(queue, readers) : readers.length > 0 && memberList(readers, lags));
    if (!queue) return;
    settingsLoading ??= keepLoadedIfAllowed(settings, async (ending) => show(settings, await settingsPane(group, ending)), HISTORY_MS);
    await Promise.all([jobs.update(queue, signal), letters.update(queue, signal)]);
  }

  async function loadHistory(signal) {
    const { data } = await call("listKraftConsumerLags", { group, seconds: 3600, limit: COLOURS }, { signal });
    const series = data.map((one) => ({ name: one.topic_name, points: pointsOf(one) })).sort((one, other) => (one.name < other.name ? -1 : 1));
    chart.setSeries(series, lastHour(series));
  }

  function showFigures(facts, total, queue) {
    const first = looks.find(({ at }) => at > Date.now() - TREND_MS);
    const last = looks.at(-1);
    const perSecond = first === last ? null : ((last.total - first.total) * 1000) / (last.at - first.at);
    const isCatchingUp = total > 0 && perSecond < 0;
    show(
      figures,
      tiles([
        ["State", stateBadge(facts.is_paused ? "PAUSED" : queue?.http_workers.length > 0 ? "STABLE" : facts.state)],
        ["Lag", count(total), "Consumer lag: records that the group has not read yet"],
        ["Change/s", growthText(perSecond)],
        ["Caught up", total === 0 ? (shortfall(queue) ?? "yes") : isCatchingUp ? `in ${duration((-1000 * total) / perSecond)}` : "–", "Estimated from the last 30 seconds"],
        queue ? ["Workers", count(facts.members_count + queue.http_workers.length)] : ["Members", count(facts.members_count)],
        ["Type", typeText(facts), "The group's protocol. A mixed group still has members that use the classic protocol"],
        ["Coordinator", `node ${facts.coordinator_id}`],
      ]),
      queue && tiles(queueTiles(queue)),
      facts.is_paused && notice("warning", "The queue is paused and hands out no jobs, while retention continues. The command kraft group resume ends the pause."),
      queue?.settings[RATE_LIMIT] ? notice("", `The queue is limited to ${queue.settings[RATE_LIMIT]}, over all its workers.`) : null,
      queue?.dropped_count > 0 && notice("warning", `The group has dropped ${counted(queue.dropped_count, "job")} without a dead letter.`),
      [...new Set(queue?.partitions.map((one) => one.copy_failure))].filter(Boolean).map((text) => notice("warning", `Dead letters can't be written: ${text}`)),
    );
  }

  const reset = async () => {
    if (!(await resetOffsets(group, [...new Set(lags.map((one) => one.topic_name))]))) return;
    looks.length = 0;
    loading.now();
  };
  const remove = async () => {
    const isDone = await confirmDeed({
      title: `Delete ${group}`,
      text: "This deletes the group's committed offsets. Its consumers then start where their settings say, such as auto.offset.reset. The group must have no members.",
      action: "Delete group",
      nameToType: group,
      submit: () => call("deleteKafkaConsumerGroup", { group }),
    });
    if (!isDone) return;
    announce(`${group} is deleted.`);
    route.go(pageAddress("groups"));
  };
  const heading = trail("Groups", pageAddress("groups"), group);
  route.setTitle(group);
  show(
    root,
    pageHead(
      heading,
      element("button", { type: "button", onclick: reset }, "Reset offsets"),
      element("button", { type: "button", class: "danger", onclick: remove }, "Delete group"),
    ),
    problem,
    figures,
    jobs.root,
    letters.root,
    chart.root,
    pane,
    members,
    settings,
  );
  const loading = keepLoaded(problem, load, LOAD_MS);
  const history = keepLoadedIfAllowed(chart.root, loadHistory, HISTORY_MS);
  return () => [loading, history, settingsLoading].forEach((part) => part?.end());
}

const keyOf = (one) => `${one.partition_id}/${one.topic_name}`;

function memberList(readers, lags) {
  const rows = readers.map((member) => {
    const read = lags.filter((one) => one.consumer_id === member.consumer_id);
    const topics = Map.groupBy(read, (one) => one.topic_name);
    const text = [...topics].map(([topic, ones]) => `${topic} ${ones.map((one) => one.partition_id).join(", ")}`).join(" · ");
    const mark = member.awaited_step ? [" ", badge(AWAITED[member.awaited_step], "warning")] : [];
    return [element("span", { title: member.consumer_id }, member.client_id, ...mark), member.host.replace(/^\//, ""), member.instance_id ?? "–", text || "nothing"];
  });
  const waiting = readers.some((member) => member.awaited_step) && element("p", {}, "The rebalance waits for the marked members.");
  return [element("h2", {}, "Members"), waiting, plainTable("Members", [["Client id"], ["Host"], ["Instance", "wide"], ["Reads partitions"]], rows)];
}
