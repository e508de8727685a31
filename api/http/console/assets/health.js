// The health of the cluster: in a few words for the header of every page, and with its reasons for the overview.

import { groupAddress, pageAddress, topicAddress } from "./addresses.js";
import { staleness } from "./connection.js";
import { badge, element, pane, show, withCode } from "./elements.js";
import { count, counted } from "./format.js";
import { notice } from "./notices.js";
import { call } from "./request.js";
import { createStore, repeat } from "./store.js";
import { createTable } from "./table.js";

const HEALTH_MS = 4000;
const NAMED_MAX = 100;
const NOTICES_SHOWN = 2;
const TROUBLES = [
  ["leaderless", "without a leader", "bad"],
  ["under_min_isr", "below min ISR", "bad"],
  ["under_replicated", "under-replicated", "warning"],
  ["reassigning", "moving", ""],
];

/** The answer of `getKraftHealth`, or `{error}`; null until there is one. */
export const health = createStore(null);

/** Keeps `health` up to date, as `repeat` does. It ends if the user lacks the right, since nodes log each refusal. */
export function watchHealth() {
  const watching = repeat(async (signal) => {
    const found = await call("getKraftHealth", { limit: NAMED_MAX }, { signal }).catch((error) => ({ error }));
    if (signal.aborted) return;
    if (found.error?.status === 403 || found.error?.name === "AbortError") watching.end();
    health.set(found);
  }, HEALTH_MS);
  return watching;
}

/** Whether nothing is known to be wrong, but a check has not run yet. */
function isPending(state) {
  const pending = state.conditions.filter((one) => one.name === "not_known_yet").map((one) => one.message);
  return !state.healthy && state.reasons.length > 0 && state.reasons.every((reason) => pending.includes(reason));
}

/** `[kind, text]`: the worst that is wrong, in a few words; null if the user may not know. */
function summaryOf(state) {
  if (state === null || state.error?.status === 403 || state.error?.name === "AbortError") return null;
  if (state.error) return ["warning", "Health unknown"];
  if (staleness.get() !== null) return state.healthy ? ["warning", "Health unknown"] : ["bad", "Unhealthy"];
  const fenced = state.fenced_brokers;
  const troubles = [
    fenced.length > 0 && (fenced.length === 1 ? `Node ${fenced[0]} is offline` : `${fenced.length} nodes are offline`),
    state.leaderless_partitions_count > 0 &&
      `${counted(state.leaderless_partitions_count, "partition")} without a leader`,
  ].filter(Boolean);
  if (isPending(state)) return ["warning", "Not known yet"];
  if (!state.healthy) return ["bad", troubles.join(", ") || "Unhealthy"];
  return state.notices?.length ? ["warning", counted(state.notices.length, "notice")] : ["good", "Healthy"];
}

/** Shows the health in the header. */
export function showHealthIn(place) {
  let shown;
  function showSummary() {
    const [kind, text] = summaryOf(health.get()) ?? [];
    if (text === shown) return; // screen readers announce each change
    shown = text;
    show(
      place,
      text &&
        element(
          "a",
          { class: `health ${kind}`, href: pageAddress("overview"), title: text },
          element("span", {}, text),
        ),
    );
  }
  health.subscribe(showSummary);
  staleness.subscribe(showSummary);
}

/** The name and severity of a message's condition, and a link to its runbook. */
function conditionLine({ name, severity, subject, recipe }) {
  const [, page] = /^docs\/([\w/-]+\.md(#[\w-]+)?)$/.exec(recipe) ?? [];
  const runbook = page && element("a", { href: pageAddress(`manual/${page}`) }, "Open the runbook");
  const isOfGroup = name.startsWith("group_") && subject !== undefined;
  const group = isOfGroup && [" · ", element("a", { href: groupAddress(subject) }, "Open the group")];
  return element("small", { class: "condition" }, element("b", {}, name), ` (${severity}) `, runbook, group);
}

/** Returns `fold(notices)`, which folds all but the first notices. The fold stays open and focused as they change. */
function createFold() {
  const summary = element("summary");
  const rest = element("div");
  const details = element("details", {}, summary, rest);
  return (notices) => {
    const folded = notices.slice(NOTICES_SHOWN);
    show(summary, counted(folded.length, "more notice"));
    show(rest, folded);
    return [notices.slice(0, NOTICES_SHOWN), folded.length > 0 && details];
  };
}

/** The place for a page's verdict on the cluster. Returns `{root, showState(state, ...linesAbove)}`. */
export function createVerdict() {
  const root = element("div", { class: "verdict" });
  const fold = createFold();
  const linksTo = (href) => [...root.querySelectorAll("a")].filter((link) => link.href === href);

  /** A link is made anew, and perhaps in another place, so its successor is found by its address. */
  function showState(state, ...linesAbove) {
    const focused = root.contains(document.activeElement) ? document.activeElement : null;
    const index = linksTo(focused?.href).indexOf(focused);
    show(root, linesAbove, verdictOf(state, fold));
    const successors = linksTo(focused?.href);
    const next = focused?.isConnected ? focused : (successors[index] ?? successors.at(-1));
    next?.focus({ preventScroll: true });
  }

  return { root, showState };
}

/** The reasons, with what helps; nothing if all is well. */
function verdictOf(state, fold) {
  const conditions = new Map(state.conditions.map((condition) => [condition.message, condition]));
  const named = (text) => [withCode(text), conditions.has(text) && conditionLine(conditions.get(text))];
  const list = (texts) =>
    element(
      "ul",
      {},
      texts.map((text) => element("li", {}, named(text))),
    );
  const [kind, heading] = isPending(state)
    ? ["warning", "Some checks have not run yet:"]
    : ["bad", "The cluster is unhealthy:"];
  return [
    !state.healthy && notice(kind, element("div", {}, element("b", {}, heading), list(state.reasons))),
    fold(state.notices.map((text) => notice("warning", element("div", {}, named(text))))),
    state.keeping.length > 0 &&
      notice("", element("div", {}, element("b", {}, "Automatic repair:"), list(state.keeping))),
  ];
}

/** The table of partitions in trouble, hidden while there are none. Returns `{root, showState}`. */
export function createTroubles() {
  const table = createTable({
    label: "Partitions with problems",
    identity: ["topic_name", "partition_id"],
    columns: [
      {
        title: "Topic",
        cell: (one) => element("a", { href: topicAddress(one.topic_name, "partitions") }, one.topic_name),
        order: (one) => one.topic_name,
      },
      {
        title: "Partition",
        cell: (one) => count(one.partition_id),
        isNumber: true,
        width: "90px",
        order: (one) => one.partition_id,
      },
      { title: "State", cell: (one) => badge(one.text, one.kind), width: "150px", order: (one) => one.text },
    ],
  });
  const more = element("small");
  const root = pane("Partitions with problems", table.root, more);
  root.classList.add("is-low");
  root.hidden = true;

  function showState(state) {
    root.classList.toggle("is-stale", Boolean(state.error));
    if (state.error) return;
    const worst = new Map();
    for (const [name, text, kind] of TROUBLES) {
      for (const one of state[`${name}_partitions`]) {
        const key = `${one.topic_name}/${one.partition_id}`;
        if (!worst.has(key)) worst.set(key, { ...one, text, kind });
      }
    }
    const isCut = TROUBLES.some(([name]) => state[`${name}_partitions_count`] > NAMED_MAX);
    show(more, isCut && `These are the first ${NAMED_MAX} of each state. The command kraft partition list shows all.`);
    root.hidden = worst.size === 0;
    table.setRows(
      [...worst.values()].sort((one, other) => one.topic_name.startsWith("__") - other.topic_name.startsWith("__")),
    );
  }

  return { root, showState };
}
