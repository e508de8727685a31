// The single jobs of a queue: those that it has reached, and the form that finds any other one.

import { openForm } from "./dialog.js";
import { element, pane, show } from "./elements.js";
import { count, counted } from "./format.js";
import {
  cardColumn,
  contentText,
  detailsColumn,
  jobBadge,
  jobLink,
  payloadCell,
  textCell,
  timeText,
} from "./job_cells.js";
import { chosen, openJob, openScheduledJob } from "./job_details.js";
import { createFinder } from "./job_finder.js";
import { createLazyCells } from "./lazy_cells.js";
import { errorNotice, notice } from "./notices.js";
import { readBeginning } from "./record_reader.js";
import { call } from "./request.js";
import { createTable } from "./table.js";

const JOBS_SHOWN = 500;
const JOBS_MAX = 10_000; // the most that one list has
const RUN_AT_ONCE = 1000;
const RECORDS_AT_ONCE = 4;
const RECORD_FRESH_MS = 60_000;
const UNLISTED = "Jobs that wait for their first delivery are not listed. Find one below, or open the queue's topic.";

/** Returns `cell(job, name)`, which reads a job's key or value from its topic. So only users who may read that topic see them. */
function createRecordCells() {
  const denials = new Map(); // by topic; a node logs each one, so the topic is not asked again

  async function read(position) {
    const [topic, partition, offset] = JSON.parse(position);
    if (denials.has(topic)) throw denials.get(topic);
    return readBeginning(topic, partition, offset).catch((error) => {
      if (error.status === 403) denials.set(topic, error);
      throw error;
    });
  }

  const draw = (name) => (record) => (name === "value" ? payloadCell(record.value) : textCell(contentText(record.key)));
  const cell = createLazyCells({
    read: (positions) => positions.map(read),
    together: RECORDS_AT_ONCE,
    freshMs: RECORD_FRESH_MS,
  });
  return (job, name) => cell(JSON.stringify([job.topic_name, job.partition_id, job.offset]), draw(name));
}

/** Returns `{root, update(queue, signal), end}`. `onChange` runs after the user has changed a job. */
export function createJobs(group, onChange) {
  const remarks = element("div", { class: "troubles" });
  const recordCell = createRecordCells();
  const facts = { group, hasDeadLetters: true };
  let deliveriesMax = null;
  const open = (state, ref) => openJob(facts, state, ref).then(onChange);
  const openRow = (job) => open({ jobs: [job], deliveries_max: deliveriesMax });
  const openScheduled = (schedule, ref) => openScheduledJob(facts, schedule, ref).then(onChange);
  const finder = createFinder(group, { open, openScheduled });
  const waitText = (job) =>
    typeof job.blocked_by_offset === "number" ? `blocked by ${job.blocked_by_offset}` : timeText(job);
  const table = createTable({
    label: "Jobs",
    identity: ["topic_name", "partition_id", "offset"],
    empty: "No job is running, delayed or blocked",
    onOpen: openRow,
    columns: [
      cardColumn("Job", "job", (job) => jobLink(job.topic_name, job.partition_id, job.offset), { width: "15%" }),
      cardColumn("Key", "key", (job) => recordCell(job, "key"), { width: "9%", isWide: true }),
      cardColumn("Payload", "payload", (job) => recordCell(job, "value")),
      cardColumn("State", "state", (job) => [jobBadge(job), " ", waitText(job)], {
        order: (job) => job.state,
        width: "210px",
      }),
      {
        title: "Deliveries",
        cell: (job) => `${job.delivery_count} of ${deliveriesMax}`,
        order: (job) => job.delivery_count,
        isNumber: true,
        isWide: true,
        width: "90px",
      },
      cardColumn("Last failure, or why it waits", "reason", (job) =>
        textCell([job.reason, job.note].filter(Boolean).join(" · ")),
      ),
      detailsColumn(openRow),
    ],
  });
  const runAll = element(
    "button",
    {
      type: "button",
      hidden: true,
      onclick: () => runAllNow(group).then(onChange),
    },
    "Run delayed jobs now",
  );
  const root = pane(["Jobs", runAll], table.root, remarks, finder.root);
  root.classList.add("is-low", "has-cards");

  async function update(queue, signal) {
    runAll.hidden = !queue.delayed_count;
    facts.hasDeadLetters = queue.settings["errors.deadletterqueue.topic.name"] !== "";
    finder.setQueue(queue);
    try {
      const { jobs, total_count, deliveries_max, unanswered } = await call(
        "listKraftShareGroupJobs",
        { group, limit: JOBS_SHOWN },
        { signal },
      );
      deliveriesMax = deliveries_max;
      table.setRows(jobs);
      show(
        remarks,
        unanswered.length > 0 &&
          notice("warning", `Jobs may be missing here: the leader of ${unanswered[0]} does not respond.`),
        total_count > jobs.length && element("small", {}, `${count(jobs.length)} of ${count(total_count)} are listed.`),
        queue.waiting_count > jobs.filter((job) => job.state === "waiting").length && element("small", {}, UNLISTED),
      );
    } catch (error) {
      if (signal.aborted) return;
      table.setRows(null);
      show(remarks, errorNotice(error));
    }
  }

  return { root, update, end: finder.end };
}

/** Acts on the jobs that were delayed when the user was asked, with the delivery counts that they had then. */
function runAllNow(group) {
  async function preview(read) {
    const query = { group, state: "delayed", limit: JOBS_MAX };
    const { jobs, total_count, unanswered } = await read("listKraftShareGroupJobs", query);
    const isPart = total_count > jobs.length || unanswered.length > 0;
    return {
      title: `Run ${counted(jobs.length, "delayed job")} of ${group} now`,
      content: isPart && notice("warning", "These may not be all delayed jobs. Repeat this for the others."),
      plan: jobs.length > 0 ? jobs.map(chosen) : null,
    };
  }

  async function submit(jobs) {
    let availableCount = 0;
    for (let at = 0; at < jobs.length; at += RUN_AT_ONCE) {
      const body = { jobs: jobs.slice(at, at + RUN_AT_ONCE) };
      availableCount += (await call("runKraftShareGroupJobsNow", { group }, { body })).available_count;
    }
    if (availableCount === 0) throw new Error("Nothing was changed: these jobs have run or ended meanwhile.");
    return `Ended the delay of ${counted(availableCount, "job")}.`;
  }

  const effect =
    "They stop waiting for their retry. Their next delivery counts as usual, so a job that fails again may become a dead letter.";
  return openForm({
    title: `Run the delayed jobs of ${group} now`,
    action: "Run now",
    fields: element("p", {}, effect),
    preview,
    submit,
  });
}
