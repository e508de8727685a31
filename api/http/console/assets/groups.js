// All consumer groups, or the one that the address names. Share groups are in queues.js.

import { groupAddress } from "./addresses.js";
import { element, pageHead, show } from "./elements.js";
import { keepLoaded } from "./figures.js";
import { count, counted } from "./format.js";
import { openGroup, stateBadge, typeText } from "./group_page.js";
import { isInboxHeldUp, isInDoubt, lagText, troubleBadge, waitText } from "./lags.js";
import { createLazyCells } from "./lazy_cells.js";
import { amongVisible } from "./limited_lists.js";
import { call } from "./request.js";
import { debounce } from "./store.js";
import { createTable } from "./table.js";

export const title = "Groups";

const GROUPS_MS = 10_000;
const LAG_FRESH_MS = 8000;
const LAGS_AT_ONCE = 4;
const LAGS_MAX = 200; // the most that the list of lags has
const SORTED_BY_LAGS = ["State", "Lag", "Parked", "Oldest"];

export function open(root, route) {
  const group = route.query.get("group");
  return group === null ? openList(root, route) : openGroup(root, route, group);
}

function openList(root, route) {
  const ending = new AbortController();
  const problem = element("div");
  const total = element("small", { role: "status" });
  const search = element("input", {
    type: "search",
    placeholder: "Search groups",
    "aria-label": "Search groups",
    value: route.query.get("search") ?? "",
    oninput: debounce(showRows, 60),
  });
  const summaryCell = createSummaryCells(ending.signal);
  const stateCell = (group) =>
    summaryCell(
      group,
      (one) =>
        troubleBadge(one.stuck_count > 0, one.unattended_count > 0, one.inbox) ||
        stateBadge(group.state, { mayBeStuck: isInDoubt(one.total_lag, one.is_lower_bound) }),
      () => stateBadge(group.state, { mayBeStuck: true }),
    );
  const remark = element("small");
  let needsLags = false;
  let lags = new Map(); // by group; a cell loads only while it is in view, so sorting needs a list of its own
  const lagsOf = (group) => lags.get(group.consumer_group_id) ?? [];

  function stateOrder(group) {
    if (lagsOf(group).some((one) => one.inbox?.stopped_count > 0)) return "stopped";
    if (lagsOf(group).some((one) => one.is_stuck)) return "stuck";
    if (lagsOf(group).some((one) => one.is_unattended)) return "gone";
    return lagsOf(group).some(isInboxHeldUp) ? "parked" : group.state.toLowerCase();
  }

  const table = createTable({
    label: "Consumer groups",
    identity: ["consumer_group_id"],
    empty: () => amongVisible("No consumer group"),
    onSort(sort) {
      needsLags = SORTED_BY_LAGS.includes(sort?.title);
      loading.now();
    },
    onOpen: (group) => route.go(groupAddress(group.consumer_group_id)),
    columns: [
      {
        title: "Group",
        cell: (group) => element("a", { href: groupAddress(group.consumer_group_id) }, group.consumer_group_id),
        order: (group) => group.consumer_group_id,
      },
      { title: "State", cell: stateCell, order: stateOrder, width: "110px" },
      { title: "Type", cell: typeText, order: typeText, isWide: true, width: "140px" },
      {
        title: "Members",
        cell: (group) => count(group.members_count),
        isNumber: true,
        isWide: true,
        width: "90px",
        order: (group) => group.members_count,
      },
      {
        title: "Lag",
        cell: (group) => summaryCell(group, (one) => lagText(one.total_lag, one.is_lower_bound)),
        isNumber: true,
        width: "90px",
        order: (group) => lagsOf(group).reduce((sum, one) => (one.lag === null ? sum : sum + one.lag), null),
        hint: "Consumer lag: records that the group has not read yet",
      },
      {
        title: "Parked",
        cell: (group) => summaryCell(group, (one) => count(one.inbox?.parked_count)),
        isNumber: true,
        isWide: true,
        width: "90px",
        order: (group) => lagsOf(group).reduce((sum, { inbox }) => (inbox ? sum + inbox.parked_count : sum), null),
        hint: "Records that wait in the database of an inbox. The lag does not count them",
      },
      {
        title: "Oldest",
        cell: (group) => summaryCell(group, (one) => waitText(one.oldest_age_ms, one.is_lower_bound)),
        isNumber: true,
        width: "100px",
        order: (group) => Math.max(-1, ...lagsOf(group).map((one) => one.oldest_age_ms ?? -1)),
        hint: "The age of the oldest unread record",
      },
      {
        title: "Coordinator",
        cell: (group) => `node ${group.coordinator_id}`,
        isWide: true,
        width: "110px",
        order: (group) => group.coordinator_id,
      },
    ],
  });
  let groups = null;

  function showRows() {
    if (groups === null) return;
    const wanted = search.value.trim().toLowerCase();
    const rows = groups.filter((group) => group.consumer_group_id.toLowerCase().includes(wanted));
    route.keep({ search: search.value });
    show(total, wanted ? `${count(rows.length)} of ${count(groups.length)}` : counted(groups.length, "group"));
    table.setRows(rows);
  }

  async function load(signal) {
    groups = (await call("listKafkaConsumerGroups", {}, { signal })).data.filter((group) => group.type !== "SHARE");
    const listed = needsLags && (await call("listKraftConsumerLags", { limit: LAGS_MAX }, { signal }));
    lags = Map.groupBy(listed ? listed.data : [], (one) => one.consumer_group_id);
    show(
      remark,
      listed && listed.total_count > listed.data.length && `The order knows only the ${LAGS_MAX} largest lags.`,
    );
    showRows();
  }

  show(root, pageHead(title, total, search), problem, table.root, remark);
  const loading = keepLoaded(problem, load, GROUPS_MS);
  return () => {
    loading.end();
    ending.abort();
  };
}

/** Returns `cell(group, draw, drawError?)`, where `draw` gets the group's lag summary. */
function createSummaryCells(signal) {
  const readSummary = (group) => call("getKafkaConsumerGroupLagSummary", { group }, { signal });
  const cell = createLazyCells({
    read: (groups) => groups.map(readSummary),
    together: LAGS_AT_ONCE,
    freshMs: LAG_FRESH_MS,
  });
  return (group, ...draws) => cell(group.consumer_group_id, ...draws);
}
