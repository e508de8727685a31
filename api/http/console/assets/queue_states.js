// Why the jobs of a queue wait, and the table of queues that shows it. A `queue` is the response of `getKraftShareGroup`.

import { queueAddress } from "./addresses.js";
import { badge, element } from "./elements.js";
import { count, counted, duration, rate } from "./format.js";
import { DEAD_COLUMN } from "./lags.js";
import { createLazyCells } from "./lazy_cells.js";
import { call } from "./request.js";
import { createTable } from "./table.js";

const QUEUES_AT_ONCE = 4;
const FRESH_MS = 5000;
const NAMED_MAX = 5;

/** Rates are shown for a minute, because a rare failure is less than 0.1 a second. */
export const perMinute = (perSecond) => (typeof perSecond === "number" ? 60 * perSecond : null);

/** Returns `{state, kind, text}` for each reason, the weightiest first. To wait behind a running job is no cause for a warning. */
export function reasonsToWait(queue) {
  const full = queue.partitions.filter((one) => one.is_full && one.waiting_count > one.blocked_count);
  const limit = queue.settings["share.rate.limit"];
  const unread = queue.workers_count === 0 ? [] : queue.unread_topics;
  const unreadText =
    unread.length > NAMED_MAX ? `${unread[0]} and ${unread.length - 1} more topics` : unread.join(", ");
  const isStuck = (one) => one.delayed_count + one.dying_count > 0;
  const reason = (state, isWarning, text) => ({ state, kind: isWarning ? "warning" : "", text });
  return [
    queue.is_paused && reason("paused", true, "The queue hands out no jobs until it is resumed."),
    queue.lag === null && reason("unknown", true, "The leader of a partition does not respond."),
    queue.workers_count === 0 && reason("no worker", queue.lag !== 0, "Start a worker to run this queue's jobs."),
    unread.length > 0 &&
      reason("no worker", true, `No worker asks for the jobs that wait in ${unreadText}. Start one for them.`),
    queue.blocked_count > 0 &&
      reason(
        "blocked",
        queue.partitions.some((one) => one.blocked_count > 0 && isStuck(one)),
        `An earlier job with the same key blocks ${counted(queue.blocked_count, "job")}.`,
      ),
    full.length > 0 && reason("blocked", full.some(isStuck), `${full[0].full_reason}, so its later jobs wait.`),
    limit && reason("limited", false, `The queue hands out at most ${limit}, over all its workers.`),
  ].filter(Boolean);
}

export function queueBadge(queue) {
  const reasons = reasonsToWait(queue);
  const reason = reasons.find((one) => one.kind) ?? reasons[0];
  if (reason) return badge(reason.state, reason.kind);
  if (queue.lag === 0) return badge("idle");
  return queue.lag === queue.delayed_count ? badge("delayed", "warning") : badge("running", "good");
}

/** A table for the entries of `listKraftShareGroups`. A queue's counts take a request, so only the rows in view get them. */
export function createQueueTable(options) {
  const cell = createLazyCells({
    read: (groups) => groups.map((group) => call("getKraftShareGroup", { group })),
    together: QUEUES_AT_ONCE,
    freshMs: FRESH_MS,
  });
  const of = (draw) => (one) => cell(one.share_group_id, draw);
  const figure = (title, draw, hint) => ({ title, cell: of(draw), isNumber: true, isWide: true, width: "115px", hint });
  return createTable({
    label: "Queues",
    identity: ["share_group_id"],
    columns: [
      {
        title: "Queue",
        cell: (one) => element("a", { href: queueAddress(one.share_group_id) }, one.share_group_id),
        order: (one) => one.share_group_id,
      },
      { title: "State", cell: of(queueBadge), width: "min(110px, 24vw)" },
      { ...figure("Waiting", (queue) => count(queue.waiting_count)), isWide: false, width: "min(90px, 17vw)" },
      figure("Oldest job", (queue) => duration(queue.oldest_age_ms), "The age of the oldest unfinished job"),
      figure("Finished/min", (queue) => rate(perMinute(queue.finished_per_s))),
      figure(
        "Failed/min",
        (queue) => rate(perMinute(queue.failed_per_s)),
        "Deliveries that were released or rejected, or lost their lock",
      ),
      figure("Workers", (queue) => count(queue.workers_count)),
      { ...DEAD_COLUMN, width: "min(105px, 25vw)" },
    ],
    ...options,
  });
}
