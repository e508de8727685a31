// The groups that read a topic, and their lag over the last hour.

import { groupAddress } from "./addresses.js";
import { COLOURS, createChart, lastHour } from "./chart.js";
import { badge, element, show } from "./elements.js";
import { keepLoaded } from "./figures.js";
import { count } from "./format.js";
import { stateBadge } from "./group_page.js";
import { DEAD_COLUMN, isInDoubt, isOverdue, LAG_COLUMNS, missingGroups, seriesOf } from "./lags.js";
import { amongVisible } from "./limited_lists.js";
import { call, ifDenied } from "./request.js";
import { createTable } from "./table.js";

const LOAD_MS = 5000;

// To Kafka's protocol, a queue that has only HTTP workers is empty and has no members.
const isQueue = (one) => "share_group_id" in one;
const stateOf = (one) => (isQueue(one) ? `${one.is_paused ? "paused " : ""}queue` : one.state);
const membersOf = (one) => (one.mayBeQueue ? null : (one.workers_count ?? one.members_count));

function stateCell(one) {
  if (one.mayBeQueue) return badge("unknown");
  if (isQueue(one)) return badge(stateOf(one), one.is_paused ? "warning" : "");
  return stateBadge(one.state, { mayBeStuck: isOverdue(one) || isInDoubt(one.lag, one.is_lower_bound) });
}

export function createConsumersTab({ topic, route }) {
  const problem = element("div");
  const missing = element("div");
  const chart = createChart({ title: "Lag", format: count, isWhole: true });
  const { group, line, lag, oldest, growth } = LAG_COLUMNS;
  const table = createTable({
    label: "Consumers",
    identity: ["consumer_group_id"],
    empty: () => amongVisible("No group reads this topic, or has committed an offset for it"),
    onOpen: (one) => route.go(groupAddress(one.consumer_group_id)),
    columns: [
      group,
      {
        title: "State",
        cell: stateCell,
        order: stateOf,
        width: "150px",
        isWide: true,
      },
      {
        title: "Members",
        cell: (one) => count(membersOf(one)),
        isNumber: true,
        isWide: true,
        width: "90px",
        order: membersOf,
        hint: "The members that read this topic. For a queue, all its workers",
      },
      line,
      lag,
      oldest,
      growth,
      { ...DEAD_COLUMN, isWide: true, hint: "The dead letters of a queue, from all its topics" },
    ],
  });

  let queues = null;
  const withQueue = (one) => ({
    ...queues?.get(one.consumer_group_id),
    ...one,
    mayBeQueue: queues === null && !one.members_count,
  });

  async function load(signal) {
    const answer = await call("listKraftConsumerLags", { topic, seconds: 3600 }, { signal });
    const { data, total_count, unanswered } = answer;
    const series = data.slice(0, COLOURS).map((one) => seriesOf(one.consumer_group_id, one));
    chart.root.hidden = data.length === 0;
    chart.setSeries(
      series.sort((one, other) => (one.name < other.name ? -1 : 1)),
      lastHour(series),
    ); // so that each keeps its colour
    table.setRows(data.map(withQueue));
    show(
      missing,
      missingGroups(answer),
      total_count > data.length &&
        element("small", {}, `These are the ${data.length} largest lags of ${count(total_count)}.`),
    );
    if (data.length === 0) return unanswered;
    // This list fails while any coordinator is away, so the lags do not wait for it.
    const listed = await call("listKraftShareGroups", {}, { signal, isRead: false })
      .catch(ifDenied({ data: [] }))
      .catch(() => null);
    if (listed === null) return [...unanswered, "a coordinator of queues"];
    queues = new Map(listed.data.map((one) => [one.share_group_id, one]));
    table.setRows(data.map(withQueue));
    return unanswered;
  }

  chart.root.hidden = true;
  return {
    root: element("div", { class: "pane" }, problem, chart.root, table.root, missing),
    end: keepLoaded(problem, load, LOAD_MS).end,
  };
}
