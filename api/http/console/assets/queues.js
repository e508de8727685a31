// All queues, or the one that the address names.

import { queueAddress } from "./addresses.js";
import { element, emptyState, pageHead, searchBox, show } from "./elements.js";
import { keepLoaded } from "./figures.js";
import { count, counted } from "./format.js";
import { showIfEmpty } from "./limited_lists.js";
import { openQueue } from "./queue_page.js";
import { createQueueTable } from "./queue_states.js";
import { call } from "./request.js";
import { debounce } from "./store.js";

export const title = "Queues";

const NONE = "No queue";
const QUEUES_MS = 6000;

export function open(root, route) {
  const group = route.query.get("queue");
  return group === null ? openList(root, route) : openQueue(root, route, group);
}

function openList(root, route) {
  const problem = element("div");
  const total = element("small", { role: "status" });
  const search = searchBox("Search queues", route.query.get("search"), debounce(showRows, 60));
  const table = createQueueTable({
    empty: "No queue matches",
    onOpen: (one) => route.go(queueAddress(one.share_group_id)),
  });
  const none = emptyState(NONE, [
    "A queue hands out a topic's records as jobs. Start a worker with ",
    element("code", {}, "kraft work"),
    " or the Python client.",
  ]);
  let queues = null;

  function showRows() {
    if (queues === null) return;
    const wanted = search.value.trim().toLowerCase();
    const rows = queues.filter((one) => one.share_group_id.toLowerCase().includes(wanted));
    route.keep({ search: search.value });
    show(total, wanted ? `${count(rows.length)} of ${count(queues.length)}` : counted(queues.length, "queue"));
    table.root.hidden = queues.length === 0;
    showIfEmpty(none, NONE, queues.length === 0);
    table.setRows(rows);
  }

  async function load(signal) {
    queues = (await call("listKraftShareGroups", {}, { signal })).data;
    showRows();
  }

  none.hidden = true;
  show(root, pageHead(title, total, search), problem, table.root, none);
  return keepLoaded(problem, load, QUEUES_MS).end;
}
