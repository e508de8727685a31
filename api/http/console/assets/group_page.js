// One consumer group: how far behind it is and whether it catches up, who reads what, and resets of its offsets.

import { pageAddress, queueAddress, recordAddress, topicAddress } from "./addresses.js";
import { COLOURS, createChart, lastHour } from "./chart.js";
import { changeOf } from "./consequences.js";
import { openForm } from "./dialog.js";
import { badge, element, field, pageHead, show, trail, update } from "./elements.js";
import { keepLoaded, keepLoadedIfAllowed, tiles } from "./figures.js";
import { requiredSelect } from "./form.js";
import { count, counted, duration } from "./format.js";
import { INBOX_COLUMNS, inboxNotice, inboxOf, inboxTiles } from "./inbox_figures.js";
import {
  growthText,
  isInboxHeldUp,
  isInDoubt,
  LAG_COLUMNS,
  lagText,
  seriesOf,
  troubleBadge,
  waitText,
} from "./lags.js";
import { amongVisible } from "./limited_lists.js";
import { notice } from "./notices.js";
import { resetOffsets } from "./offset_reset.js";
import { call } from "./request.js";
import { createTable, plainTable } from "./table.js";

const LOAD_MS = 3000;
const HISTORY_MS = 10_000;
const LOOKS_KEPT = 20;
const TREND_MS = 30_000;
const STUCK_NAMED_MAX = 5;
const STATES = { STABLE: "good", EMPTY: "", DEAD: "bad" };
const AWAITED = {
  JOIN: "must join",
  ASSIGN: "must assign",
  REVOKE: "must give up partitions",
  HEARTBEAT: "must send a heartbeat",
};

export function typeText(group) {
  return group.type.toLowerCase() + (group.is_mixed_consumer_group ? " (mixed)" : "");
}

/** `mayBeStuck`: the group's lag is not known or not harmless, so no state is shown as a good one. */
export function stateBadge(state, { mayBeStuck = false } = {}) {
  const kind = STATES[state] ?? "warning";
  return badge(state.toLowerCase().replaceAll("_", " "), mayBeStuck && kind === "good" ? "" : kind);
}

/** The buttons that reset a group's offsets and delete it. `topics()` returns the topic of each of its partitions. */
export function groupActions(group, { topics, noun, text, onReset, onDelete }) {
  const isQueue = noun === "queue";
  const reset = async () => (await resetOffsets(group, [...new Set(topics())], { isQueue })) && onReset?.();
  const deletion = {
    title: `Delete ${group}`,
    action: `Delete ${noun}`,
    nameToType: group,
    fields: element("p", {}, text),
    changes: () => [changeOf("deleteKafkaConsumerGroup", { group })],
    async submit() {
      await call("deleteKafkaConsumerGroup", { group });
      return `${group} is deleted.`;
    },
  };
  const remove = async () => (await openForm(deletion)) && onDelete();
  return [
    element("button", { type: "button", onclick: reset }, "Reset offsets"),
    element("button", { type: "button", class: "danger", onclick: remove }, `Delete ${noun}`),
  ];
}

/** Deletes the group's offsets in one topic. `lags` are its rows. Returns whether that was done. */
function removeTopic(group, lags) {
  const topics = Map.groupBy(lags, (one) => one.topic_name);
  const unread = [...topics.keys()].filter((name) => topics.get(name).every((one) => one.consumer_id === null));
  const topic = requiredSelect({ autofocus: true }, unread);
  const bodyOf = (name) => ({
    partitions: topics.get(name).map(({ topic_name, partition_id }) => ({ topic_name, partition_id })),
  });
  return openForm({
    title: `Remove a topic from ${group}`,
    action: "Delete offsets",
    nameToType: group,
    fields: field("Topic", topic, "Only topics that no member reads can be removed. Their records stay"),
    watched: [topic],
    preview: () => ({ content: false, plan: bodyOf(topic.value) }),
    changes: (body) => [changeOf("deleteKafkaConsumerGroupOffsets", { group }, body)],
    async submit(body) {
      await call("deleteKafkaConsumerGroupOffsets", { group }, { body });
      return `The offsets of ${group} in ${body.partitions[0].topic_name} are deleted.`;
    },
  });
}

/** `change(row)` returns how fast the lag of a partition grows. */
function lagColumns(change, isInbox) {
  return [
    {
      title: "Topic",
      cell: (one) => element("a", { href: topicAddress(one.topic_name, "consumers") }, one.topic_name),
      order: (one) => one.topic_name,
    },
    {
      title: "Partition",
      cell: (one) => count(one.partition_id),
      isNumber: true,
      width: "85px",
      order: (one) => one.partition_id,
    },
    {
      title: "Committed",
      cell: (one) => count(one.current_offset),
      isNumber: true,
      isWide: true,
      order: (one) => one.current_offset,
      hint: "The next offset that the group reads",
    },
    {
      title: "End",
      cell: (one) => count(one.log_end_offset),
      isNumber: true,
      isWide: true,
      order: (one) => one.log_end_offset,
    },
    { ...LAG_COLUMNS.lag, width: undefined },
    ...(isInbox ? INBOX_COLUMNS : []),
    LAG_COLUMNS.oldest,
    {
      title: "Stalled",
      cell: (one) =>
        element("span", { class: isStuck(one) && "warning-text" }, waitText(one.stalled_ms, one.is_lower_bound)),
      isNumber: true,
      width: "100px",
      order: (one) => one.stalled_ms,
      hint: "How long the committed offset has stood still while records waited",
    },
    {
      title: "Change/s",
      cell: (one) => growthText(change(one)),
      isNumber: true,
      isWide: true,
      width: "95px",
      order: change,
      hint: "The change of the lag in the last 30 seconds",
    },
    {
      title: "Read by",
      cell: (one) => one.client_id ?? "–",
      isWide: true,
      order: (one) => one.client_id,
      hint: "The member's client id",
    },
  ];
}

export function openGroup(root, route, group) {
  const problem = element("div");
  const stuck = element("div", { class: "troubles" });
  const figures = element("div", { class: "pane" });
  const members = element("div");
  const chart = createChart({ title: "Lag", format: count, isWhole: true });
  const looks = []; // {at, total, lags, minimums} where lags are by topic and partition
  let lags = [];

  const createLagTable = (isInbox) =>
    createTable({
      label: "Lag by partition",
      identity: ["topic_name", "partition_id"],
      empty: () => amongVisible("The group has no committed offsets and no assigned partitions"),
      columns: lagColumns(change, isInbox),
    });
  let table = createLagTable(false);
  let hasInboxColumns = false;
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
    const [facts, { data: readers }] = await Promise.all([
      call("getKafkaConsumerGroup", { group }, asked),
      call("listKafkaConsumers", { group }, asked),
    ]);
    if (facts.type === "SHARE") return route.go(queueAddress(group), { isRedirect: true });
    const { data, unanswered = [] } = await call("listKafkaConsumerLags", { group }, asked);
    lags = data;
    const total = unanswered.length > 0 ? null : totalLag(lags);
    const minimums = String(lags.filter(isLowerBound).map(keyOf));
    if (minimums !== looks.at(-1)?.minimums) looks.length = 0; // the step from a minimum to an exact lag is no growth
    looks.push({ minimums, at: Date.now(), total, lags: new Map(lags.map((one) => [keyOf(one), one.lag])) });
    if (looks.length > LOOKS_KEPT) looks.shift();
    const inbox = inboxOf(lags);
    showFigures(facts, total, inbox);
    update(stuck, inboxNotice(inbox), stuckNotice(lags), goneNotice(lags), uncommittedNotice(lags));
    if (inbox && !hasInboxColumns) {
      hasInboxColumns = true;
      table = createLagTable(true);
      show(pane, table.root);
    }
    table.setRows(lags);
    show(members, readers.length > 0 && memberList(readers, lags));
    return unanswered;
  }

  async function loadHistory(signal) {
    const { data } = await call("listKraftConsumerLags", { group, seconds: 3600, limit: COLOURS }, { signal });
    const series = data
      .map((one) => seriesOf(one.topic_name, one))
      .sort((one, other) => (one.name < other.name ? -1 : 1));
    chart.setSeries(series, lastHour(series));
  }

  function showFigures(facts, total, inbox) {
    const first = looks.find(({ at }) => at > Date.now() - TREND_MS);
    const last = looks.at(-1);
    const hasTrend = first !== last && first.total !== null && last.total !== null;
    const perSecond = hasTrend ? ((last.total - first.total) * 1000) / (last.at - first.at) : null;
    const isMinimum = lags.some(isLowerBound);
    const isCatchingUp = total > 0 && perSecond < 0 && !isMinimum;
    const caughtUp = isInboxHeldUp({ inbox }) ? "no" : "yes";
    const state = stateBadge(facts.state, { mayBeStuck: isInDoubt(total, isMinimum) });
    show(
      figures,
      tiles([
        ["State", troubleBadge(lags.some(isStuck), lags.some(isUnattended), inbox) || state],
        ["Lag", lagText(total, isMinimum), "Consumer lag: records that the group has not read yet"],
        ...(inbox ? inboxTiles(inbox) : []),
        [
          "Oldest unread",
          waitText(oldestAge(lags), isMinimum),
          "The age of the oldest record that the group has not read yet",
        ],
        ["Change/s", growthText(perSecond)],
        [
          "Caught up",
          total === 0 ? caughtUp : isCatchingUp ? `in ${duration((-1000 * total) / perSecond)}` : "–",
          "Estimated from the last 30 seconds",
        ],
        ["Members", count(facts.members_count)],
        [
          "Type",
          typeText(facts),
          "The group's protocol. A mixed group still has members that use the classic protocol",
        ],
        ["Coordinator", `node ${facts.coordinator_id}`],
      ]),
    );
  }

  const [reset, deletion] = groupActions(group, {
    topics: () => lags.map((one) => one.topic_name),
    noun: "group",
    text: "This deletes the group's committed offsets. Its consumers then start where their settings say, such as auto.offset.reset. The group must have no members.",
    onReset() {
      looks.length = 0;
      loading.now();
    },
    onDelete: () => route.go(pageAddress("groups")),
  });
  const remove = async () => (await removeTopic(group, lags)) && loading.now();
  const actions = [reset, element("button", { type: "button", onclick: remove }, "Remove topic"), deletion];
  route.setTitle(group);
  show(
    root,
    pageHead(trail("Groups", pageAddress("groups"), group), actions),
    problem,
    stuck,
    figures,
    chart.root,
    pane,
    members,
  );
  const loading = keepLoaded(problem, load, LOAD_MS);
  const history = keepLoadedIfAllowed(chart.root, loadHistory, HISTORY_MS);
  return () => [loading, history].forEach((part) => part.end());
}

const keyOf = (one) => `${one.partition_id}/${one.topic_name}`;
const isStuck = (one) => Number.isInteger(one.stuck_offset);
const isUnattended = (one) => one.is_unattended;
const isLowerBound = (one) => one.is_lower_bound;
const mayWaitUncommitted = (one) => one.is_lower_bound || (one.current_offset === null && one.lag > 0);

/** The sum of the known lags, or null instead of a 0 that may be false. */
function totalLag(lags) {
  const total = lags.reduce((sum, one) => sum + (one.lag ?? 0), 0);
  const isUnknown = lags.length === 0 || lags.some((one) => one.lag === null);
  return total === 0 && isUnknown ? null : total;
}

/** The greatest age of the partitions' oldest records; null if a partition that is or may be behind has none. */
function oldestAge(lags) {
  const known = lags.filter((one) => Number.isInteger(one.oldest_age_ms));
  const mayWait = (one) => one.lag > 0 || one.stalled_ms > 0 || one.log_end_offset === null;
  const isLacking = lags.some((one) => one.oldest_age_ms === null && mayWait(one));
  const oldest = known.reduce((most, one) => Math.max(most, one.oldest_age_ms), 0);
  return isLacking || known.length === 0 || (oldest === 0 && known.length < lags.length) ? null : oldest;
}

/** The partitions as a list in a sentence. */
function namesOf(lags) {
  const names = lags.slice(0, STUCK_NAMED_MAX).map((one) => `${one.topic_name}-${one.partition_id}`);
  return names.join(", ") + moreOf(lags);
}

const moreOf = (lags) => (lags.length > STUCK_NAMED_MAX ? ` and ${count(lags.length - STUCK_NAMED_MAX)} more` : "");

function stuckNotice(all) {
  const lags = all.filter(isStuck);
  const links = lags.slice(0, STUCK_NAMED_MAX).flatMap((one, index) => {
    const href = recordAddress(one.topic_name, one.partition_id, one.stuck_offset);
    const place = one.is_lower_bound ? "at or before" : "at";
    const text = `${one.topic_name}-${one.partition_id} ${place} offset ${one.stuck_offset}`;
    return [index > 0 ? ", " : "", element("a", { href }, text)];
  });
  const uncommitted = all.filter((one) => !isStuck(one) && mayWaitUncommitted(one));
  const sentences = [
    ". Records wait, and the commit does not move. ",
    uncommitted.length > 0 &&
      `The group has no commit in ${namesOf(uncommitted)}, so the consumer may hang there instead. `,
    "The consumer's log may say why.",
  ];
  return (
    lags.length > 0 &&
    notice("warning", element("span", {}, "The group is stuck in ", ...links, moreOf(lags), sentences))
  );
}

/** Says why figures are unknown or only minimums. */
function uncommittedNotice(lags) {
  const unknown = lags.filter(isLowerBound);
  const text = `The lag is not fully known: the group has no commit in ${namesOf(unknown)}. Until it commits, only the records that came after a consumer got the partition are counted.`;
  return unknown.length > 0 && notice("", text);
}

function goneNotice(lags) {
  const waiting = counted(lags.filter(isUnattended).length, "partition");
  const advice =
    "Start its consumers. If you have stopped them on purpose, delete the group, or set its consumer.stuck.timeout.ms to -1.";
  return (
    lags.some(isUnattended) &&
    notice("warning", `The group has no consumers any more, and records wait in ${waiting}. ${advice}`)
  );
}

function memberList(readers, lags) {
  const rows = readers.map((member) => {
    const read = lags.filter((one) => one.consumer_id === member.consumer_id);
    const topics = Map.groupBy(read, (one) => one.topic_name);
    const text = [...topics]
      .map(([topic, ones]) => `${topic} ${ones.map((one) => one.partition_id).join(", ")}`)
      .join(" · ");
    const mark = member.awaited_step ? [" ", badge(AWAITED[member.awaited_step], "warning")] : [];
    return [
      element("span", { title: member.consumer_id }, member.client_id, ...mark),
      member.host.replace(/^\//, ""),
      member.instance_id ?? "–",
      text || "nothing",
    ];
  });
  const waiting =
    readers.some((member) => member.awaited_step) && element("p", {}, "The rebalance waits for the marked members.");
  return [
    element("h2", {}, "Members"),
    waiting,
    plainTable("Members", [["Client id"], ["Host"], ["Instance", "wide"], ["Reads partitions"]], rows),
  ];
}
