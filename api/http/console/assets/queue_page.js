// One queue: why its jobs wait, how many finish and fail, its jobs, dead letters and workers, or its settings.

import { pageAddress, queueAddress, topicAddress } from "./addresses.js";
import { createChart, lastHour } from "./chart.js";
import { createDeadLetters } from "./dead_letters.js";
import { changeOf } from "./consequences.js";
import { openForm } from "./dialog.js";
import { element, pageHead, pane, show, tabs, trail } from "./elements.js";
import { keepLoaded, keepLoadedIfAllowed, tiles } from "./figures.js";
import { count, counted, duration, rate } from "./format.js";
import { groupActions } from "./group_page.js";
import { notice } from "./notices.js";
import { createJobs } from "./queue_jobs.js";
import { perMinute, queueBadge, reasonsToWait } from "./queue_states.js";
import { call } from "./request.js";
import { createQueueSettings } from "./settings.js";
import { createTable, plainTable } from "./table.js";

const LOAD_MS = 3000;
const HISTORY_MS = 30_000;
const TOPICS_MAX = 200; // the most that the list of lags has
const HOUR_MS = 3_600_000;
const PREFETCHED = "“Running” includes the tasks that a worker has prefetched, or holds for a short countdown.";

export function openQueue(root, route, group) {
  const problem = element("div");
  const state = element("span");
  const reasons = element("div", { class: "troubles" });
  const pause = element("button", { type: "button", hidden: true, onclick: togglePause });
  const shown = route.query.get("show") === "settings" ? "settings" : null;
  let queue = null;
  const part = shown ? createSettingsTab(group, route, () => queue) : createJobsTab(group, () => loading.now());

  async function load(signal) {
    queue = await call("getKraftShareGroup", { group }, { signal }).catch((error) => {
      if (error.status === 404) error.message = `There is no queue “${group}”. Check its name under Queues.`;
      throw error;
    });
    show(state, queueBadge(queue));
    show(pause, queue.is_paused ? "Resume" : "Pause").hidden = false;
    pause.classList.toggle("primary", queue.is_paused);
    const failures = new Set(queue.partitions.map((one) => one.copy_failure).filter(Boolean));
    show(
      reasons,
      reasonsToWait(queue).map(({ state, kind, text }) =>
        notice(kind, element("span", {}, element("b", {}, `${state[0].toUpperCase()}${state.slice(1)}. `), text)),
      ),
      queue.dropped_count > 0 &&
        notice("warning", `The queue has dropped ${counted(queue.dropped_count, "job")} without a dead letter.`),
      [...failures].map((text) => notice("warning", `Dead letters can't be written: ${text}`)),
    );
    await part.update?.(queue, signal);
    return queue.unanswered;
  }

  async function togglePause() {
    if (await setPaused(group, !queue.is_paused)) loading.now();
  }

  const links = [
    [null, "Jobs"],
    ["settings", "Settings"],
  ].map(([value, text]) => [value, text, queueAddress(group, value)]);
  const bar = element(
    "div",
    { class: "tab-bar" },
    tabs("Queue", links, shown, (value) => route.go(queueAddress(group, value))),
  );
  route.setTitle(group);
  show(
    root,
    pageHead([trail("Queues", pageAddress("queues"), group), " ", state], pause),
    problem,
    bar,
    reasons,
    part.root,
  );
  const loading = keepLoaded(problem, load, LOAD_MS);
  return () => [loading, part].forEach((one) => one.end());
}

function setPaused(group, isPaused) {
  const action = isPaused ? "Pause" : "Resume";
  const change = isPaused ? { value: "true" } : { operation: "DELETE" };
  const body = { data: [{ name: "share.paused", ...change }] };
  const effect = isPaused ? "Workers finish the jobs that they have, and get no new ones." : "Workers get jobs again.";
  return openForm({
    title: `${action} ${group}`,
    action,
    fields: element("p", {}, effect),
    changes: () => [changeOf("updateKafkaGroupConfigBatch", { group }, body)],
    asksOnSubmit: true,
    async submit() {
      await call("updateKafkaGroupConfigBatch", { group }, { body });
      return `${group} is ${isPaused ? "paused" : "resumed"}.`;
    },
  });
}

function createSettingsTab(group, route, queue) {
  const topics = () => queue()?.partitions.map((one) => one.topic_name) ?? [];
  const text = "This deletes the queue's progress. Its topics and settings stay. The queue must have no workers.";
  return createQueueSettings(
    group,
    groupActions(group, {
      topics,
      noun: "queue",
      text,
      onDelete: () => route.go(pageAddress("queues")),
    }),
  );
}

/** Returns `{root, update(queue, signal), end}`. `onChange` runs after the user has changed a job. */
function createJobsTab(group, onChange) {
  const history = createHistory(group);
  const jobs = createJobs(group, onChange);
  const letters = createDeadLetters(group, onChange);
  const scheduled = createScheduled();
  const figures = element("div");
  const workers = element("div");
  const column = (title, field, more) => ({
    title,
    cell: (one) => count(one[field]),
    isNumber: true,
    order: (one) => one[field],
    ...more,
  });
  const time = (title, field) => column(title, field, { cell: (one) => duration(one[field]), isWide: true });
  const partitions = createTable({
    label: "Jobs by partition",
    identity: ["topic_name", "partition_id"],
    empty: "The queue reads no topic",
    columns: [
      {
        title: "Topic",
        cell: (one) => element("a", { href: topicAddress(one.topic_name, "consumers") }, one.topic_name),
        order: (one) => one.topic_name,
      },
      column("Partition", "partition_id", { width: "85px" }),
      column("Waiting", "waiting_count"),
      column("Running", "acquired_count"),
      column("Delayed", "delayed_count", { isWide: true }),
      column("Dead letters", "dead_count", { isWide: true }),
      time("Oldest job", "oldest_age_ms"),
      time("Longest run", "longest_run_ms"),
    ],
  });

  async function update(queue, signal) {
    history.add(queue);
    scheduled.setTopics(queue.partitions.map((one) => one.topic_name));
    show(figures, tiles(queueTiles(queue, scheduled.root)), element("small", {}, PREFETCHED));
    partitions.setRows(queue.partitions);
    const members = queue.members_count > 0 ? (await call("listKafkaConsumers", { group }, { signal })).data : [];
    show(workers, workerPane(queue, members));
    letters.update(queue);
    await jobs.update(queue, signal);
  }

  const failures = element("div", { class: "pane first-on-phones" }, jobs.root, letters.root);
  return {
    root: element(
      "div",
      { class: "pane" },
      history.root,
      figures,
      failures,
      workers,
      pane("Partitions", partitions.root),
    ),
    update,
    end: () => [history, jobs, letters, scheduled].forEach((one) => one.end()),
  };
}

/** The count of the topics' pending schedules. It loads by itself, because the page must work without their coordinators. */
function createScheduled() {
  const root = element("a", { style: { textDecoration: "underline" } }, "–");
  let topics = [];
  let counts = null;

  function draw() {
    if (counts === null) return;
    const own = counts.filter((one) => topics.includes(one.topic_name));
    const linked = new Set(own.length > 0 ? own.map((one) => one.topic_name) : topics);
    root.href = pageAddress("schedules", { topic: linked.size === 1 ? [...linked][0] : null });
    show(root, count(own.reduce((sum, one) => sum + one.pending_count, 0)));
  }

  async function load(signal) {
    counts = (await call("countKraftSchedules", {}, { signal })).data;
    draw();
  }

  function setTopics(names) {
    topics = names;
    draw();
  }

  return { root, setTopics, end: keepLoadedIfAllowed(root, load, LOAD_MS).end };
}

function queueTiles(queue, scheduled) {
  return [
    ["Waiting", count(queue.waiting_count), "Jobs that no worker has now, and that are not delayed"],
    queue.is_ordered && [
      "Blocked",
      count(queue.blocked_count),
      "The waiting jobs that wait for an earlier job with their key",
    ],
    ["Running", count(queue.acquired_count), "Jobs that a worker has acquired"],
    ["Delayed", count(queue.delayed_count), "Jobs that were released, and wait for a retry"],
    ["Scheduled", scheduled, "Records that become jobs at their time, such as tasks with a countdown"],
    ["Dead letters", count(queue.dead_count), "Jobs that failed for good, and wait to be retried or discarded"],
    ["Dropped", count(queue.dropped_count), "Jobs that failed for good without a dead letter"],
    queue.cancelled_count > 0 && ["Cancelled", count(queue.cancelled_count), "Jobs that were cancelled by reference"],
    [
      "Expired",
      (queue.expired_count_min < queue.expired_count ? "up to " : "") + count(queue.expired_count),
      "Jobs whose records were deleted before the jobs finished",
    ],
    ["Oldest job", duration(queue.oldest_age_ms)],
    ["Longest run", duration(queue.longest_run_ms), "How long the oldest running job has been with its worker"],
  ].filter(Boolean);
}

/** The charts. They have the coordinator's samples, and after the last of those what `add(queue)` has got. */
function createHistory(group) {
  const outcomes = createChart({ title: "Jobs per minute", format: rate });
  const backlog = createChart({ title: "Unfinished jobs", format: count, isWhole: true });
  const root = element("div", { class: "pair" }, outcomes.root, backlog.root);
  let sampled = []; // [time, the samples of the queue's topics]
  let seen = [];

  function draw() {
    seen = seen.filter(([ms]) => ms > (sampled.at(-1)?.[0] ?? Date.now() - HOUR_MS));
    const total = (samples, field) =>
      samples.every((one) => typeof one[field] === "number") ? samples.reduce((sum, one) => sum + one[field], 0) : null;
    const line = (name, field, scale = (value) => value) => ({
      name,
      points: [...sampled, ...seen].map(([ms, samples]) => [ms, scale(total(samples, field))]),
    });
    const lag = [line("", "lag")];
    outcomes.setSeries(
      [
        line("finished", "finished_per_s", perMinute),
        { ...line("failed", "failed_per_s", perMinute), colour: "bad-text" },
      ],
      lastHour(lag),
    );
    backlog.setSeries(lag, lastHour(lag));
  }

  async function load(signal) {
    const { data } = await call(
      "listKraftConsumerLags",
      { group, seconds: HOUR_MS / 1000, limit: TOPICS_MAX },
      { signal },
    );
    sampled = [
      ...Map.groupBy(
        data.flatMap((one) => one.samples),
        (one) => one.timestamp,
      ),
    ].sort(([one], [other]) => one - other);
    draw();
  }

  function add({ lag, finished_per_s, failed_per_s }) {
    seen.push([Date.now(), [{ lag, finished_per_s, failed_per_s }]]);
    draw();
  }

  return { root, add, end: keepLoadedIfAllowed(root, load, HISTORY_MS).end };
}

/** `members`: those of Kafka's protocol. */
function workerPane(queue, members) {
  const rows = [
    ...queue.http_workers.map((worker) => [
      worker.user_agent || "–",
      worker.host,
      "HTTP",
      count(worker.acquired_count),
      `${duration(worker.idle_ms)} ago`,
    ]),
    ...members.map((member) => [member.client_id, member.host.replace(/^\//, ""), "Kafka", "–", "–"]),
  ];
  const heads = [["Client"], ["Host"], ["Protocol", "wide"], ["Jobs", "end"], ["Last request", "end wide"]];
  return rows.length > 0 && pane("Workers", plainTable("Workers", heads, rows));
}
