// Lags as `listKraftConsumerLags` has them: their lines in charts, and whether they grow.

import { groupAddress, topicAddress } from "./addresses.js";
import { sparkline } from "./chart.js";
import { badge, element } from "./elements.js";
import { atLeast, count, duration, rate } from "./format.js";
import { notice } from "./notices.js";

const TREND_MS = 120_000;
const STEADY = 0.05;
const TREND_MIN_MS = 10_000;

/** The samples and the current lag, as points of a chart. */
export function pointsOf({ samples, lag }, now = Date.now()) {
  return [...samples.map((one) => [one.timestamp, one.lag]), [Math.max(now, samples.at(-1)?.timestamp ?? 0), lag]];
}

/** By how many records a second the lag grew in about the last two minutes; null if that is not known. */
export function growthOf(one) {
  const points = pointsOf(one);
  const [now, lag] = points.pop();
  const [then, before] = points.findLast(([at]) => at <= now - TREND_MS) ?? points[0] ?? [now, null];
  return lag === null || before === null || now - then < TREND_MIN_MS ? null : ((lag - before) * 1000) / (now - then);
}

/** Whether the lag grew with each sample of the last two minutes. That of a group that keeps up goes up and down with its commits. */
export function isFallingBehind(one) {
  const earlier = one.samples.filter(({ timestamp }) => timestamp > Date.now() - TREND_MS).slice(0, -1);
  return (
    growthOf(one) >= STEADY &&
    earlier.length > 0 &&
    earlier.every(({ lag }, index) => lag < (earlier[index + 1] ?? one).lag)
  );
}

export function growthText(perSecond, isAlarming = true) {
  if (perSecond === null) return "–";
  if (Math.abs(perSecond) < STEADY) return "steady";
  const text = `${perSecond > 0 ? "+" : "−"}${rate(Math.abs(perSecond))}`;
  return element("span", { class: perSecond < 0 ? "falling" : isAlarming && "rising" }, text);
}

export function missingGroups({ is_complete }) {
  return !is_complete && notice("warning", "Groups may be missing here: one of their coordinators does not respond.");
}

/** A lag in records. The node sends null instead of a 0 that may be false. */
export function lagText(lag, isLowerBound) {
  if (lag === null) return "unknown";
  return atLeast(count(lag), isLowerBound);
}

/** A lag in time. It is only a minimum wherever the lag in records is one. */
export function waitText(ms, isLowerBound) {
  if (!Number.isInteger(ms)) return duration(null);
  return atLeast(ms < 1000 ? "0 s" : duration(ms), isLowerBound);
}

/** Whether more records may wait than the node can tell. */
export const isInDoubt = (lag, isLowerBound) => lag === null || Boolean(isLowerBound);

/** A topic's or a group's line in a chart of lags. */
export const seriesOf = (name, one) => ({ name, points: pointsOf(one), isLowerBound: one.is_lower_bound });

/** The mark of a group for which records have waited too long, or whose inbox has set some aside, or else false. */
export function troubleBadge(isStuck, isUnattended, inbox) {
  if (inbox?.stopped_count > 0) return badge("stopped", "bad");
  if (isStuck) return badge("stuck", "bad");
  if (isUnattended) return badge("gone", "warning");
  return inbox?.parked_count > 0 && badge("parked", inbox.is_overdue ? "warning" : "");
}

export const isOverdue = (one) => Boolean(one.is_stuck || one.is_unattended || one.inbox?.is_overdue);
/** Whether records wait that the lag does not count, or that no instance reads. */
export const isInboxHeldUp = ({ inbox }) => inbox?.parked_count > 0 || inbox?.stopped_count > 0;

function groupCell(one) {
  const link = element("a", { href: groupAddress(one.consumer_group_id) }, one.consumer_group_id);
  const mark = troubleBadge(one.is_stuck, one.is_unattended, one.inbox);
  return mark ? element("span", {}, mark, " ", link) : link;
}

/** Columns for tables of lags. */
export const LAG_COLUMNS = {
  group: {
    title: "Group",
    cell: groupCell,
    order: (one) => one.consumer_group_id,
  },
  topic: {
    title: "Topic",
    cell: (one) => element("a", { href: topicAddress(one.topic_name, "consumers") }, one.topic_name),
    order: (one) => one.topic_name,
  },
  line: { title: "", cell: (one) => sparkline(pointsOf(one)), width: "100px", isWide: true },
  lag: {
    title: "Lag",
    cell: (one) => lagText(one.lag, one.is_lower_bound),
    isNumber: true,
    width: "100px",
    order: (one) => one.lag,
    hint: "Consumer lag: records that the group has not read yet",
  },
  oldest: {
    title: "Oldest",
    cell: (one) => waitText(one.oldest_age_ms, one.is_lower_bound),
    isNumber: true,
    width: "100px",
    order: (one) => one.oldest_age_ms ?? null,
    hint: "The age of the oldest unread record",
  },
  growth: {
    title: "Change/s",
    cell: (one) => growthText(growthOf(one), isFallingBehind(one)),
    isNumber: true,
    width: "85px",
    isWide: true,
    order: growthOf,
    hint: "The change of the lag in the last two minutes",
  },
};

/** A column for tables of groups, in which only queues have a value. */
export const DEAD_COLUMN = {
  title: "Dead letters",
  cell: (one) => element("span", { class: one.dead_count > 0 && "warning-text" }, count(one.dead_count)),
  isNumber: true,
  width: "105px",
  order: (one) => one.dead_count,
  hint: "Jobs that failed for good, and wait to be retried or discarded",
};
