// The dialogs of one job, which are the same however the job was found, and what they offer to do with it.

import { copyButton } from "./clipboard.js";
import { changeOf } from "./consequences.js";
import { openForm } from "./dialog.js";
import { element, show } from "./elements.js";
import { checkbox, labelled } from "./form.js";
import { zonedTime } from "./format.js";
import {
  contentText,
  jobLink,
  jobName,
  jobState,
  scheduleLink,
  scheduleState,
  taskSection,
  textSection,
} from "./job_cells.js";
import { letterActions } from "./letter_changes.js";
import { notice } from "./notices.js";
import { readBeginning } from "./record_reader.js";
import { call } from "./request.js";
import { cancelSchedule, canRunNow, runScheduleNow } from "./schedule_changes.js";

const CANCEL = "Cancel the job…";
const NO_REF = "This job has no reference by which it could be cancelled. That needs READ on its topic.";
const AS_LETTER = "The job becomes a dead letter, which you can retry.";
const WHEN_REACHED = "If the queue has not reached the job yet, it counts as waiting until then, and is in no list.";
const WHILE_RUNNING = "Its worker is asked to end it. If the job succeeds first, it counts as finished.";

/** A job as an action names it. With its delivery count, the action leaves alone a job that has run since. */
export const chosen = ({ topic_name, partition_id, offset, delivery_count }) => ({
  topic_name,
  partition_id,
  offset,
  delivery_count,
});

const positionOf = (job) => [job.topic_name, job.partition_id, job.offset];
const warningOf = (error) => notice("warning", error.message);

const recordSections = ({ key, value }) => [
  taskSection(value),
  textSection("Key", contentText(key)),
  textSection("Payload", contentText(value)),
];

function refSection(ref) {
  const section = textSection("Reference", ref);
  section?.append(
    element(
      "div",
      {},
      copyButton("Copy reference", "Reference", () => ref),
    ),
  );
  return section;
}

/** Returns `{ref, due}` of a written job. */
async function readRef(read, group, job) {
  const position = { topic: job.topic_name, partition: job.partition_id, offset: job.offset };
  return (await read("listKraftShareGroupJobs", { group, ...position, with_ref: true })).jobs[0];
}

/** Returns a part of a dialog that shows the reference of a written job, and its due time, as soon as they are known. */
export function refPart(group, job, onRef = () => {}) {
  const part = element("div", { class: "pane" });
  readRef(call, group, job).then(
    ({ ref, due }) => {
      onRef(ref);
      show(part, due && element("p", {}, `It was scheduled for ${zonedTime(Date.parse(due))}.`), refSection(ref));
    },
    (error) => show(part, notice("warning", `The reference is not known: ${error.message}`)),
  );
  return part;
}

/**
 * Shows the one job of a response of `listKraftShareGroupJobs`. `queue` is `{group, hasDeadLetters}`.
 * `foundRef` is the reference by which the job was found, which serves until the node has given its own.
 */
export function openJob(queue, { jobs: [job], deliveries_max }, foundRef = null) {
  const { group } = queue;
  const record = element("div", { class: "pane" });
  let ref = foundRef;
  readBeginning(...positionOf(job)).then(
    (found) => show(record, recordSections(found)),
    (error) => show(record, warningOf(error)),
  );
  const blocker =
    typeof job.blocked_by_offset === "number" &&
    element("p", {}, "Blocked by ", jobLink(job.topic_name, job.partition_id, job.blocked_by_offset), ".");

  async function runNow() {
    const { skipped } = await call("runKraftShareGroupJobsNow", { group }, { body: { jobs: [chosen(job)] } });
    if (skipped.length > 0) throw new Error(`The job was left alone: ${skipped[0].problem}.`);
    return "The job is no longer delayed.";
  }

  const canCancel = ["waiting", "running", "delayed"].includes(job.state);
  const actions = job.dead_letter
    ? letterActions(group, job.dead_letter)
    : {
        action: job.state === "delayed" && "Run now",
        submit: runNow,
        others: [canCancel && [CANCEL, () => cancelJob(queue, job, ref)]],
      };

  return openForm({
    title: jobLink(...positionOf(job)),
    fields: [
      element("p", {}, jobState({ jobs: [{ ...job, reason: null }], deliveries_max })),
      blocker,
      textSection("Last failure", job.reason),
      record,
      textSection("Traceback", job.dead_letter?.traceback),
      refPart(group, job, (given) => (ref = given ?? ref)),
    ],
    ...actions,
    dismissal: "Close",
    isWide: true,
  });
}

/** Shows a job that is still a schedule, as `getKraftSchedule` has it. `ref` is null if the schedule has none. */
export function openScheduledJob(queue, schedule, ref) {
  const { topic_name: topic } = schedule;
  const cancel = () => cancelJob(queue, { state: "scheduled" }, ref);
  return openForm({
    title: element("span", {}, "Scheduled job of ", scheduleLink(schedule)),
    fields: [
      element("p", {}, scheduleState(schedule)),
      schedule.obstacle && notice("bad", schedule.obstacle),
      recordSections(schedule),
      refSection(ref),
    ],
    others: [
      canRunNow(schedule) && ["Run now…", () => runScheduleNow(topic, schedule)],
      ref ? [CANCEL, cancel] : ["Cancel the schedule…", () => cancelSchedule(topic, schedule)],
    ],
    isWide: true,
  });
}

/** Only a cancel by offset makes a dead letter, and only one by reference reaches a running or a scheduled job. */
function cancelJob({ group, hasDeadLetters }, job, knownRef) {
  const canKeep = hasDeadLetters && ["waiting", "delayed"].includes(job.state);
  const keeps = checkbox({ checked: canKeep });

  async function preview(read) {
    if (keeps.checked) {
      const content = element("p", {}, AS_LETTER, job.delivery_count === 0 && ` ${WHEN_REACHED}`);
      return { content, plan: { operation: "cancelKraftShareGroupJob", body: chosen(job) } };
    }
    const ref = knownRef ?? (await readRef(read, group, job)).ref;
    if (!ref) return { content: notice("warning", NO_REF), plan: null };
    const content = job.state === "running" && element("p", {}, WHILE_RUNNING);
    return { content, plan: { operation: "cancelKraftShareGroupRef", body: { ref } } };
  }

  async function submit({ operation, body }) {
    const response = await call(operation, { group }, { body });
    const result = body.ref ? response.result : "cancelled";
    if (result === "requested") return "The job is running. Its worker is asked to end it.";
    if (result !== "cancelled") throw new Error(`Nothing was cancelled, because the job's state is ${result}.`);
    return "The job is cancelled.";
  }

  return openForm({
    title: job.state === "scheduled" ? "Cancel the scheduled job" : `Cancel ${jobName(...positionOf(job))}`,
    action: "Cancel it",
    dismissal: "Keep it",
    isDangerous: true,
    fields: canKeep && labelled(keeps, "Make it a dead letter"),
    watched: [keeps],
    preview,
    changes: ({ operation, body }) => [changeOf(operation, { group }, body)],
    submit,
  });
}
