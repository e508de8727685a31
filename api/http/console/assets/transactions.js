// Transactional ids, or the one that the address names, and the transactions that hang.

import { pageAddress } from "./addresses.js";
import { changeOf } from "./consequences.js";
import { openForm } from "./dialog.js";
import { badge, choice, element, pageHead, show } from "./elements.js";
import { keepLoaded, tiles } from "./figures.js";
import { count, counted, duration, exactDuration } from "./format.js";
import { amongVisible } from "./limited_lists.js";
import { notice } from "./notices.js";
import { call } from "./request.js";
import { debounce } from "./store.js";
import { createTable } from "./table.js";

export const title = "Transactions";

const EVERY_MS = 5000;
const HANGING_SHOWN = 3;
const KINDS = { Ongoing: "good", PrepareCommit: "warning", PrepareAbort: "warning" };

const addressOf = (one) => pageAddress("transactions", { id: one.transactional_id });
const linkTo = (one) => element("a", { href: addressOf(one) }, one.transactional_id);
const stateBadge = ({ state }) => badge(state, KINDS[state]);
const partitionName = (one) => `${one.topic_name}-${one.partition_id}`;

export function open(root, route) {
  const id = route.query.get("id");
  return id ? openOne(root, id) : openList(root, route);
}

function openList(root, route) {
  const problem = element("div");
  const troubles = element("div", { class: "troubles" });
  const total = element("small", { role: "status" });
  const filter = (changes) => {
    if (!total.isConnected) return;
    route.keep(changes);
    loading.now();
  };
  const search = element("input", {
    type: "search",
    placeholder: "Search ids",
    "aria-label": "Search ids",
    value: route.query.get("search") ?? "",
    oninput: debounce(() => filter({ search: search.value }), 200),
  });
  const states = choice(
    "Which ids",
    [
      ["", "All"],
      ["open", "Open"],
    ],
    route.query.get("state") ?? "",
    (state) => filter({ state }),
  );
  const table = createTable({
    label: "Transactional ids",
    identity: ["transactional_id"],
    empty: () => amongVisible("No transactional id"),
    onOpen: (one) => route.go(addressOf(one)),
    columns: [
      { title: "Id", cell: linkTo, order: (one) => one.transactional_id },
      { title: "State", cell: stateBadge, width: "150px", order: (one) => one.state },
      {
        title: "Open for",
        cell: (one) => duration(one.open_ms),
        isNumber: true,
        isWide: true,
        width: "90px",
        order: (one) => one.open_ms ?? -1,
      },
      { title: "Timeout", cell: (one) => exactDuration(one.timeout_ms), isNumber: true, isWide: true, width: "90px" },
      { title: "Partitions", cell: (one) => count(one.partitions_count), isNumber: true, isWide: true, width: "100px" },
      { title: "Producer", cell: (one) => String(one.producer_id), isNumber: true, isWide: true, width: "100px" },
    ],
  });
  let shownTroubles = "";
  let denial = null; // a node logs each denial, so the page does not ask again

  async function loadHanging(signal) {
    const none = { data: [], unanswered: [], total_count: 0 };
    if (denial !== null) return none;
    return call("listKraftHangingTransactions", {}, { signal }).catch((error) => {
      if (error.status !== 403) throw error;
      denial = error.message;
      return none;
    });
  }

  async function load(signal) {
    const [ids, hanging] = await Promise.all([
      call(
        "listKraftTransactions",
        { state: route.query.get("state"), contains: route.query.get("search") || null },
        { signal },
      ),
      loadHanging(signal),
    ]);
    show(
      total,
      ids.total_count > ids.data.length && `first ${count(ids.data.length)} of `,
      counted(ids.total_count, "id"),
    );
    table.setRows(ids.data);
    showTroubles(hanging, [...ids.unanswered, ...hanging.unanswered]);
  }

  function showTroubles({ data, total_count }, unanswered) {
    const next = JSON.stringify([data, total_count, unanswered, denial]);
    if (next === shownTroubles) return; // a button keeps its focus
    shownTroubles = next;
    show(
      troubles,
      data.slice(0, HANGING_SHOWN).map((one) => hangingNotice(one, loading.now)),
      total_count > HANGING_SHOWN &&
        notice("bad", `${count(total_count - HANGING_SHOWN)} more: kraft transaction list --hanging`),
      denial && notice("", `Hanging transactions are not shown: ${denial}.`),
      unanswered.length > 0 && notice("warning", `Some may be missing: ${unanswered.join("; ")}`),
    );
  }

  show(root, pageHead(title, total, states, search), problem, troubles, table.root);
  const loading = keepLoaded(problem, load, EVERY_MS);
  return loading.end;
}

function hangingNotice(one, onAborted) {
  const { topic_name: topic, partition_id: partition, producer_id } = one;
  const advice = one.advice.split("`").map((text, index) => (index % 2 ? element("code", {}, text) : text));
  const abortion = () => ({
    whose: `producer ${producer_id} in ${partitionName(one)}`,
    nameToType: topic,
    operation: "abortKraftHangingTransaction",
    parameters: { topic, partition },
    body: { producer_id },
  });
  return notice(
    "bad",
    element(
      "span",
      {},
      "A transaction of ",
      one.transactional_id ? linkTo(one) : `producer ${producer_id}`,
      " hangs: ",
      advice,
    ),
    one.cause === "orphaned" && abortButton(abortion, onAborted),
  );
}

/** `describe()` returns the transaction that the page shows at the time of the click, and how to abort it. */
function abortButton(describe, onAborted) {
  async function onclick() {
    const { whose, nameToType, operation, parameters, body } = describe();
    const isDone = await openForm({
      title: `Abort the transaction of ${whose}`,
      action: "Abort",
      nameToType,
      fields: element("p", {}, "This cannot be undone."),
      changes: () => [changeOf(operation, parameters, body)],
      async submit() {
        await call(operation, parameters, { body });
        return `The transaction of ${whose} is aborted.`;
      },
    });
    if (isDone) onAborted();
  }
  return element("button", { onclick }, "Abort…");
}

function openOne(root, transactional_id) {
  const problem = element("div");
  const figures = element("div");
  let shown = null;
  const abortion = ({ start_timestamp }) => ({
    whose: transactional_id,
    nameToType: transactional_id,
    operation: "abortKraftTransaction",
    parameters: { transactional_id, start_timestamp },
  });
  const abort = abortButton(
    () => abortion(shown),
    () => loading.now(),
  );
  const table = createTable({
    label: "Partitions",
    identity: ["topic_name", "partition_id"],
    empty: "No partition in an open transaction",
    columns: [
      { title: "Partition", cell: partitionName },
      { title: "Leader", cell: (one) => (one.leader_id === null ? "–" : `node ${one.leader_id}`), width: "90px" },
      { title: "Problem", cell: (one) => (one.problem ? badge(one.problem, "bad") : "–"), width: "130px" },
    ],
  });

  async function load(signal) {
    const one = await call("getKraftTransaction", { transactional_id }, { signal });
    shown = one;
    abort.disabled = one.state !== "Ongoing";
    show(
      figures,
      tiles([
        ["State", stateBadge(one)],
        ["Open for", duration(one.open_ms)],
        ["Timeout", exactDuration(one.timeout_ms)],
        ["Producer", String(one.producer_id)],
        ["Epoch", String(one.producer_epoch)],
        ["Coordinator", `node ${one.coordinator_id}`],
      ]),
    );
    table.setRows(one.partitions);
  }

  abort.disabled = true;
  show(root, pageHead(transactional_id, abort), problem, figures, table.root);
  const loading = keepLoaded(problem, load, EVERY_MS);
  return loading.end;
}
