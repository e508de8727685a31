// All consumer groups, or the one that the address names.

import { groupAddress } from "./addresses.js";
import { element, pageHead, show } from "./elements.js";
import { keepLoaded } from "./figures.js";
import { count } from "./format.js";
import { openGroup, stateBadge, typeText } from "./group_page.js";
import { call } from "./request.js";
import { debounce } from "./store.js";
import { createTable } from "./table.js";

export const title = "Groups";

const GROUPS_MS = 10_000;
const LAG_FRESH_MS = 8000;
const LAGS_AT_ONCE = 4;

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
  const lagCell = createLagCells(ending.signal);
  const table = createTable({
    label: "Consumer groups",
    empty: "No consumer group",
    onOpen: (group) => route.go(groupAddress(group.consumer_group_id)),
    columns: [
      { title: "Group", cell: (group) => element("a", { href: groupAddress(group.consumer_group_id) }, group.consumer_group_id), order: (group) => group.consumer_group_id },
      { title: "State", cell: (group) => stateBadge(group.state), order: (group) => group.state, width: "110px" },
      { title: "Type", cell: typeText, order: typeText, isWide: true, width: "140px" },
      { title: "Members", cell: (group) => count(group.members_count), isNumber: true, isWide: true, width: "90px", order: (group) => group.members_count },
      { title: "Lag", cell: lagCell, isNumber: true, width: "100px", hint: "Messages that the group has yet to read" },
      { title: "Coordinator", cell: (group) => `node ${group.coordinator_id}`, isWide: true, width: "110px", order: (group) => group.coordinator_id },
    ],
  });
  let groups = [];

  function showRows() {
    const wanted = search.value.trim().toLowerCase();
    const rows = groups.filter((group) => group.consumer_group_id.toLowerCase().includes(wanted));
    route.keep({ search: search.value });
    show(total, wanted ? `${count(rows.length)} of ${count(groups.length)}` : count(groups.length));
    table.setRows(rows);
  }

  async function load(signal) {
    groups = (await call("listKafkaConsumerGroups", {}, { signal })).data;
    showRows();
  }

  show(root, pageHead(title, total, search), problem, table.root);
  const loading = keepLoaded(problem, load, GROUPS_MS);
  return () => {
    loading.end();
    ending.abort();
  };
}

/** Cells that ask for the lag of their group: only those in view are drawn, and so only theirs is asked. */
function createLagCells(signal) {
  const known = new Map(); // {lag, at} by group; `at` is when it was asked
  const cells = new Map(); // the latest by group
  const waiting = [];
  let asked = 0;

  async function ask(id) {
    asked++;
    const { total_lag } = await call("getKafkaConsumerGroupLagSummary", { group: id }, { signal }).catch(() => ({ total_lag: null }));
    known.get(id).lag = total_lag;
    show(cells.get(id), count(total_lag));
    asked--;
    work();
  }

  function work() {
    while (asked < LAGS_AT_ONCE && waiting.length) {
      const id = waiting.pop();
      if (cells.get(id).isConnected) ask(id);
      else known.delete(id); // scrolled away
    }
  }

  return ({ consumer_group_id: id }) => {
    const last = known.get(id);
    const cell = element("span", {}, last?.lag === undefined ? "…" : count(last.lag));
    cells.set(id, cell);
    if (!last || Date.now() - last.at > LAG_FRESH_MS) {
      known.set(id, { lag: last?.lag, at: Date.now() });
      waiting.push(id);
      setTimeout(work); // when the cell is in the table
    }
    return cell;
  };
}
