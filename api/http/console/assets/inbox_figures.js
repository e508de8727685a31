// What a group's page shows of an inbox: the parked records and stopped partitions that its commits report.

import { badge, element } from "./elements.js";
import { count, counted } from "./format.js";
import { waitText } from "./lags.js";
import { notice } from "./notices.js";

const STOPS = {
  full: "It has as many parked records as the inbox allows",
  recreated: "Its topic was recreated or restored",
  deleted: "Retention or a trim has deleted unread records",
  lost: "Its log has lost records that the inbox had read",
  shortened: "Its log ends before the inbox's position",
};
const PARKED = "Records that wait in the inbox's database. The lag does not count them";
const FAILED = "Parked records that wait for a person";

function stopCell({ inbox }) {
  if (!inbox?.stop) return "–";
  const since = inbox.stopped_age_ms !== null && ` ${waitText(inbox.stopped_age_ms)}`;
  return element("span", { title: STOPS[inbox.stop] }, badge(inbox.stop, "bad"), since);
}

export const INBOX_COLUMNS = [
  {
    title: "Parked",
    cell: ({ inbox }) => element("span", { class: inbox?.is_overdue && "warning-text" }, count(inbox?.parked_count)),
    isNumber: true,
    width: "85px",
    order: ({ inbox }) => inbox?.parked_count ?? null,
    hint: PARKED,
  },
  {
    title: "Stopped",
    cell: stopCell,
    isWide: true,
    width: "140px",
    order: ({ inbox }) => inbox?.stop ?? null,
    hint: "Why the inbox has stopped the partition, and how long ago",
  },
];

/** The figures of a group's rows together, or null if no commit is an inbox's. */
export function inboxOf(lags) {
  const all = lags.map((row) => row.inbox).filter(Boolean);
  if (all.length === 0) return null;
  const sum = (name) => all.reduce((total, inbox) => total + inbox[name], 0);
  const ages = all.map((inbox) => inbox.parked_age_ms).filter(Number.isInteger);
  return {
    parked_count: sum("parked_count"),
    failed_count: sum("failed_count"),
    parked_age_ms: ages.length > 0 ? Math.max(...ages) : null,
    stopped_count: sum("stopped_count"),
    is_overdue: all.some((inbox) => inbox.is_overdue),
  };
}

export const inboxTiles = (inbox) => [
  ["Parked", count(inbox.parked_count), PARKED],
  ["Failed", count(inbox.failed_count), FAILED],
  ["Oldest parked", waitText(inbox.parked_age_ms), "The age of the oldest parked record, by the database's clock"],
];

export function inboxNotice(inbox) {
  const troubles = [
    inbox?.parked_count > 0 && counted(inbox.parked_count, "parked record"),
    inbox?.stopped_count > 0 && counted(inbox.stopped_count, "stopped partition"),
  ].filter(Boolean);
  if (troubles.length === 0) return false;
  const command = inbox.stopped_count > 0 ? "status MODULE:INBOX" : "retry MODULE:INBOX --summary";
  const text = [
    `The inbox has ${troubles.join(" and ")}. In its application's folder, `,
    element("code", {}, `kraft inbox ${command}`),
    " shows why. If the inbox is retired, delete the group.",
  ];
  return notice(inbox.is_overdue || inbox.stopped_count > 0 ? "warning" : "", element("span", {}, text));
}
