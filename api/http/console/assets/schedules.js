// The topics that have pending schedules, or the schedules of the topic that the address names.

import { pageAddress, topicAddress } from "./addresses.js";
import { openForm } from "./dialog.js";
import { badge, element, emptyState, field, pageHead, show, trail, withCode } from "./elements.js";
import { keepLoaded, tiles } from "./figures.js";
import { bytes, count, counted, duration, zonedTime } from "./format.js";
import { taskName, textCell } from "./job_cells.js";
import { createLazyCells } from "./lazy_cells.js";
import { showIfEmpty } from "./limited_lists.js";
import { longName } from "./long_names.js";
import { announce, notice } from "./notices.js";
import { call } from "./request.js";
import { userText } from "./rule_texts.js";
import {
  cancelSchedule,
  canRunNow,
  chooseTopic,
  createSchedule,
  repetition,
  runScheduleNow,
  timesField,
} from "./schedule_changes.js";
import { createTable } from "./table.js";

export const title = "Schedules";

const NONE = "No pending schedule";
const EVERY_MS = 3000;
const LISTED_MAX = 200;
const OBSTACLES_SHOWN = 3;
const RECORDS_AT_ONCE = 4;
const RECORD_FRESH_MS = 300_000;
const RECORD_BYTES_MAX = 256 * 1024;

const addressOf = (topic) => pageAddress("schedules", { topic });
const creationButton = (onclick) => element("button", { class: "primary", onclick }, "Schedule a record…");

function distance(due) {
  const aheadMs = Math.round((Date.parse(due) - Date.now()) / 1000) * 1000;
  if (aheadMs === 0) return "now";
  return aheadMs > 0 ? `in ${duration(aheadMs)}` : `${duration(-aheadMs)} ago`;
}

const lastRun = ({ last_run }) =>
  last_run ? element("span", { title: zonedTime(Date.parse(last_run)) }, distance(last_run)) : "–";

export function open(root, route) {
  const topic = route.query.get("topic");
  return topic ? openTopic(root, topic, route.query.get("id")) : openAll(root, route);
}

function openAll(root, route) {
  const problem = element("div");
  const troubles = element("div", { class: "troubles" });
  const total = element("small", { role: "status" });
  const none = emptyState(NONE, "A schedule writes a record later: once, at an interval, or by a cron line.");
  const table = createTable({
    label: "Topics with schedules",
    identity: ["topic_name"],
    onOpen: (row) => route.go(addressOf(row.topic_name)),
    columns: [
      {
        title: "Topic",
        cell: (row) => element("a", { href: addressOf(row.topic_name) }, row.topic_name),
        order: (row) => row.topic_name,
      },
      {
        title: "Pending",
        cell: (row) => count(row.pending_count),
        isNumber: true,
        width: "100px",
        order: (row) => row.pending_count,
      },
      {
        title: "Overdue",
        cell: (row) => (row.overdue_count ? badge(count(row.overdue_count), "bad") : "–"),
        isNumber: true,
        width: "100px",
        order: (row) => row.overdue_count,
      },
      {
        title: "Next",
        cell: (row) => distance(row.next_due),
        isNumber: true,
        isWide: true,
        width: "130px",
        order: (row) => Date.parse(row.next_due),
      },
    ],
  });

  async function load(signal) {
    const { data } = await call("countKraftSchedules", {}, { signal });
    const blocked = data.filter((row) => row.obstacle).slice(0, OBSTACLES_SHOWN);
    show(total, data.length > 0 && `${count(data.reduce((sum, row) => sum + row.pending_count, 0))} pending`);
    show(
      troubles,
      blocked.map((row) => notice("bad", withCode(`${row.topic_name}: ${row.obstacle}`))),
    );
    table.setRows(data);
    showIfEmpty(none, NONE, data.length === 0);
    const content = data.length ? table.root : none;
    if (!list.contains(content)) show(list, content); // putting the table in again would take its focus
  }

  async function create() {
    const topic = await chooseTopic();
    if (topic !== null && (await createSchedule(topic))) route.go(addressOf(topic));
  }

  const list = element("div", { class: "pane" });
  show(root, pageHead(title, total, creationButton(create)), problem, troubles, list);
  return keepLoaded(problem, load, EVERY_MS).end;
}

/** Returns `cell(row)`, which names a schedule's task. That takes its whole record, and the permission to read the topic. */
function createTaskCells(topic) {
  let denial = null; // a node logs each denial, so it is not asked again

  async function read(key) {
    const [id] = JSON.parse(key);
    if (denial) throw denial;
    try {
      return taskName(contentOf((await call("getKraftSchedule", { topic, schedule_id: id })).value));
    } catch (error) {
      if (error.status === 403) denial = error;
      throw error;
    }
  }

  const cell = createLazyCells({
    read: (keys) => keys.map(read),
    together: RECORDS_AT_ONCE,
    freshMs: RECORD_FRESH_MS,
  });
  const keyOf = (row) => JSON.stringify([row.id, row.due, row.size_bytes]); // a replacement has the same id
  return (row) => (row.size_bytes > RECORD_BYTES_MAX ? "not read" : cell(keyOf(row), textCell));
}

/** `openedId` names a schedule to show at once, or is null. */
function openTopic(root, topic, openedId) {
  let listed = [];
  const problem = element("div");
  const troubles = element("div", { class: "troubles" });
  const total = element("small", { role: "status" });
  const table = createTable({
    label: "Pending schedules",
    identity: ["id"],
    empty: "No pending schedule",
    onOpen: (row) => openSchedule(topic, row, loading.now),
    columns: [
      { title: "Id", cell: (row) => longName(row.id) },
      {
        title: "Due",
        cell: (row) => (row.obstacle ? badge(distance(row.due), "bad") : distance(row.due)),
        width: "min(130px, 26vw)",
      },
      { title: "Task", cell: createTaskCells(topic) },
      { title: "Last run", cell: lastRun, isWide: true, width: "130px" },
      { title: "Time", cell: (row) => zonedTime(Date.parse(row.due)), isWide: true, width: "260px" },
      { title: "Repeats", cell: repetition, isWide: true },
      { title: "Size", cell: (row) => bytes(row.size_bytes), isNumber: true, isWide: true, width: "90px" },
    ],
  });

  async function load(signal) {
    const { data, metadata } = await call("listKraftSchedules", { topic, limit: LISTED_MAX }, { signal });
    const obstacles = [...new Set(data.map((row) => row.obstacle).filter(Boolean))].slice(0, OBSTACLES_SHOWN);
    show(total, metadata.next ? `the next ${count(data.length)}` : counted(data.length, "schedule"));
    show(
      troubles,
      obstacles.map((obstacle) => notice("bad", withCode(`Overdue: ${obstacle}`))),
    );
    table.setRows((listed = data));
  }

  // The list has only the next schedules, so the node looks the id up.
  async function find(event) {
    event?.preventDefault();
    try {
      const row =
        listed.find(({ id }) => id === wanted.value) ??
        (await call("getKraftSchedule", { topic, schedule_id: wanted.value }));
      openSchedule(topic, row, loading.now);
    } catch (error) {
      announce(error.message, "warning");
    }
  }

  const wanted = element("input", {
    type: "search",
    placeholder: "Find by id",
    "aria-label": "Find by id",
    value: openedId ?? "",
    required: true,
  });
  const create = creationButton(async () => (await createSchedule(topic)) && loading.now());
  const records = element("a", { class: "button", href: topicAddress(topic) }, "Topic");
  show(
    root,
    pageHead(trail(title, addressOf(null), topic), total, element("form", { onsubmit: find }, wanted), records, create),
    problem,
    troubles,
    table.root,
  );
  const loading = keepLoaded(problem, load, EVERY_MS);
  if (openedId) find();
  return loading.end;
}

function contentOf(content) {
  if (content === null) return "null";
  if (content.type === "BINARY") return `${content.data} (base64)`;
  return content.type === "STRING" ? content.data : JSON.stringify(content.data, null, 2);
}

/** Shows a schedule. Its record needs more rights than the list, so the dialog works without the record too. */
async function openSchedule(topic, row, onChange) {
  const name = { topic, schedule_id: row.id };
  const record = element("div", { class: "pane" });
  call("getKraftSchedule", name).then(
    ({ key, value, next_times }) =>
      show(
        record,
        timesField(next_times),
        key && field("Key", element("pre", { class: "wrapped" }, contentOf(key))),
        field("Value", element("pre", { class: "wrapped" }, contentOf(value))),
      ),
    (error) => show(record, notice("warning", error.message)),
  );
  const facts = tiles([
    ["Due", distance(row.due), zonedTime(Date.parse(row.due))],
    ["Last run", lastRun(row)],
    ["Repeats", repetition(row)],
    ["Missed", count(row.missed_count)],
    ["Owner", userText(row.owner)],
  ]);
  const fields = [facts, row.obstacle && notice("bad", withCode(row.obstacle)), record];
  const others = [
    canRunNow(row) && ["Run now…", () => runScheduleNow(topic, row)],
    ["Cancel the schedule…", () => cancelSchedule(topic, row)],
  ];
  if (await openForm({ title: row.id, fields, others, isWide: true })) onChange();
}
