// The single jobs of a queue: those that it has reached, the state of any one record, and an operator's actions on them.

import { pageAddress, recordAddress } from "./addresses.js";
import { changeOf } from "./consequences.js";
import { decode } from "./decoders.js";
import { openForm } from "./dialog.js";
import { badge, element, pane, select, show, update } from "./elements.js";
import { count, counted, duration, zonedTime } from "./format.js";
import { searchJobs } from "./job_search.js";
import { createLazyCells } from "./lazy_cells.js";
import { letterActions } from "./letter_changes.js";
import { errorNotice, notice } from "./notices.js";
import { hex } from "./octets.js";
import { readBeginning } from "./record_reader.js";
import { call } from "./request.js";
import { createTable } from "./table.js";

const JOBS_SHOWN = 500;
const JOBS_MAX = 10_000; // the most that one list has
const RUN_AT_ONCE = 1000;
const RECORDS_AT_ONCE = 4;
const RECORD_FRESH_MS = 60_000;
const KINDS = { running: "good", delayed: "warning", dying: "bad", dead: "bad", discarded: "bad" };
const REF = /^[\w.-]+:(\d+:\d+|due:\d+|unknown|outbox):[0-9a-f]{16,32}(:[0-9a-f]{16})?$/;
const UNFINISHED = ["scheduled", "waiting", "running", "delayed"];

export const jobName = (topic, partition, offset) => `${topic}-${partition} at ${offset}`;
/** A link to the record of a job. */
export const jobLink = (topic, partition, offset) =>
  element("a", { href: recordAddress(topic, partition, offset) }, jobName(topic, partition, offset));
export const textCell = (text) => (text ? element("span", { title: text }, text) : "–");
/** A part of a dialog for a user's text, which may be long. */
export const textSection = (title, text) =>
  text &&
  element(
    "section",
    { class: "field", "aria-label": title },
    element("span", {}, title),
    element("pre", { class: "wrapped", tabindex: "0" }, text),
  );

/** A key or value, of which the page may have only the beginning. The link to its record leads to the rest. */
export function contentText(part) {
  if (!part) return null;
  const { text, octets } = decode(part, "auto");
  return (text ?? hex(octets)) + (part.size ? "…" : "");
}

/** The name of the task that a payload calls, or null. Of a long payload, the page has only the beginning. */
export function taskName(text) {
  for (const json of [text, `${/^\{\s*"task"\s*:\s*"(?:[^"\\]|\\.)*"/.exec(text)}}`]) {
    try {
      const { task } = JSON.parse(json);
      return typeof task === "string" ? task : null;
    } catch {
      // it is cut short, or no JSON
    }
  }
  return null;
}

/** A job's payload in a list. A task's name comes first, followed by its arguments if the record has the usual form. */
export function payloadCell(value) {
  const text = contentText(value);
  const name = taskName(text);
  if (!name) return textCell(text);
  return element(
    "span",
    { title: text },
    element("strong", {}, name),
    " ",
    text.replace(/^\{"task":"[^"]*"(?:,"(?:kwargs|headers)":|\}$)(.*?)(?:,"id":"[^"]*"(?:\}|,"(?:omitted_fields|nonce)".*))?$/, "$1"),
  );
}

export const taskSection = (value) => textSection("Task", taskName(contentText(value)));

/** Columns for lists of jobs. On a phone each row is a card, in which `area` says where a cell stands. */
export const cardColumn = (title, area, cell, more) => ({
  title,
  cell,
  class: `${area} ${["key", "payload"].includes(area) ? "mono" : ""}`,
  ...more,
});
export const detailsColumn = (open) =>
  cardColumn("", "action", (row) => element("button", { type: "button", onclick: () => open(row) }, "Details"), {
    width: "100px",
  });

const chosen = ({ topic_name, partition_id, offset, delivery_count }) => ({
  topic_name,
  partition_id,
  offset,
  delivery_count,
});

function timeText({ running_ms, next_try_ms }) {
  if (running_ms !== null) return `for ${duration(running_ms)}`;
  return next_try_ms === null ? null : `retry in ${duration(next_try_ms)}`;
}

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
  const remarks = element("div");
  const recordCell = createRecordCells();
  let deliveriesMax = null;
  const open = (job) => openJob(group, job, { deliveries_max: deliveriesMax, onChange });
  const finder = createFinder(group, open);
  const waitText = (job) =>
    typeof job.blocked_by_offset === "number" ? `blocked by ${job.blocked_by_offset}` : timeText(job);
  const table = createTable({
    label: "Jobs",
    identity: ["topic_name", "partition_id", "offset"],
    empty: "No job is running, delayed or blocked",
    onOpen: open,
    columns: [
      cardColumn("Job", "job", (job) => jobLink(job.topic_name, job.partition_id, job.offset), { width: "15%" }),
      cardColumn("Key", "key", (job) => recordCell(job, "key"), { width: "9%", isWide: true }),
      cardColumn("Payload", "payload", (job) => recordCell(job, "value")),
      cardColumn("State", "state", (job) => [badge(job.state, KINDS[job.state]), " ", waitText(job)], {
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
      detailsColumn(open),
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
      );
    } catch (error) {
      if (signal.aborted) return;
      table.setRows(null);
      show(remarks, errorNotice(error));
    }
  }

  return { root, update, end: finder.end };
}

/** Shows a job. An action names the delivery count that the dialog shows, so it leaves alone a job that has run since. */
async function openJob(group, job, { deliveries_max, onChange }) {
  const position = [job.topic_name, job.partition_id, job.offset];
  const record = element("div", { class: "pane" });
  readBeginning(...position).then(
    ({ key, value }) =>
      show(
        record,
        taskSection(value),
        textSection("Key", contentText(key)),
        textSection("Payload", contentText(value)),
      ),
    (error) => show(record, notice("warning", error.message)),
  );
  const blocker =
    typeof job.blocked_by_offset === "number" &&
    element("p", {}, "Blocked by ", jobLink(job.topic_name, job.partition_id, job.blocked_by_offset), ".");

  async function runNow() {
    const { skipped } = await call("runKraftShareGroupJobsNow", { group }, { body: { jobs: [chosen(job)] } });
    if (skipped.length > 0) throw new Error(`The job was left alone: ${skipped[0].problem}.`);
    return "The job is no longer delayed.";
  }

  const cancel = () =>
    openForm({
      title: `Cancel ${jobName(...position)}`,
      action: "Cancel it",
      dismissal: "Keep it",
      isDangerous: true,
      fields: element("p", {}, "The job becomes a dead letter, which you can retry."),
      async submit() {
        await call("cancelKraftShareGroupJob", { group }, { body: chosen(job) });
        return "The job is cancelled.";
      },
    });
  const canCancel = job.state === "delayed" || job.state === "waiting";
  const actions = job.dead_letter
    ? letterActions(group, job.dead_letter)
    : {
        action: job.state === "delayed" && "Run now",
        submit: runNow,
        others: [canCancel && ["Cancel the job…", cancel]],
      };

  await openForm({
    title: jobLink(...position),
    fields: [
      element("p", {}, jobState({ jobs: [{ ...job, reason: null }], deliveries_max })),
      blocker,
      textSection("Last failure", job.reason),
      record,
      textSection("Traceback", job.dead_letter?.traceback),
    ],
    ...actions,
    dismissal: "Close",
    isWide: true,
  });
  onChange();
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

function cancelRef(group, ref) {
  return openForm({
    title: "Cancel the job",
    action: "Cancel it",
    dismissal: "Keep it",
    isDangerous: true,
    changes: () => [changeOf("cancelKraftShareGroupRef", { group }, { ref })],
    async submit() {
      const { result } = await call("cancelKraftShareGroupRef", { group }, { body: { ref } });
      if (result === "requested") return "The job is running. Its worker is asked to end it.";
      if (result !== "cancelled") throw new Error(`Nothing was cancelled, because the job's state is ${result}.`);
      return "The job is cancelled.";
    },
  });
}

const unknownState = (error) => [badge("unknown"), " ", error.message];
const scheduleState = ({ due }) => [badge("scheduled"), ` for ${zonedTime(Date.parse(due))}`];

/** Returns a found schedule as it is now, or with the `error` of the request, or null if it is no longer pending. */
function readAgain({ topic_name, id }, signal) {
  return call("getKraftSchedule", { topic: topic_name, schedule_id: id }, { signal }).then(
    ({ due }) => ({ topic_name, id, due }),
    (error) => (error.status === 404 ? null : { topic_name, id, error }),
  );
}

function createFinder(group, open) {
  const input = (label, width, more) =>
    element("input", { placeholder: label, "aria-label": label, style: { width, maxWidth: "100%" }, ...more });
  const number = (label) => input(label, "110px", { type: "number", min: "0", oninput: () => (key.value = "") });
  const key = input("Reference, task id or key", "330px", {
    type: "search",
    oninput: () => (partition.value = offset.value = ""),
  });
  const [topic, partition, offset] = [select({ "aria-label": "Topic" }, []), number("Partition"), number("Offset")];
  const outcome = element("div", { class: "troubles", role: "status", "aria-label": "Found jobs" });
  const stateAt = (position, signal) => call("listKraftShareGroupJobs", { group, ...position }, { signal });
  const line = (...parts) => element("div", {}, parts);
  const showFailure = (signal) => (error) => signal.aborted || show(outcome, errorNotice(error));
  let topics = [];
  let deadLetterTopic = "";
  let search = new AbortController();
  let found = null; // what `searchJobs` has returned, with the `states` of its jobs, the searched `queue` and the `id`
  let followedRef = null; // the reference on display, while its job is unfinished and no request for it is under way

  /** Lists what has this key. A task that was retried has several records, and perhaps a schedule. */
  async function findKey(id, queue, signal) {
    found = null;
    show(outcome, element("small", {}, "Searching…"));
    const onProgress = (name, done, total) =>
      show(
        outcome,
        element("small", {}, `Searching ${name}`, total > 0 && `: ${count(done)} of ${count(total)} records`, "…"),
      );
    found = { ...(await searchJobs(queue, id, { signal, onProgress })), states: [], isLoading: false, queue, id };
    await showFound(found, () => true);
  }

  /** Brings the result up to date. A schedule that has ended may have become a job, which only a new search finds. */
  async function refreshFound(result, signal) {
    result.isLoading = true;
    const present = await Promise.all(result.schedules.map((schedule) => readAgain(schedule, signal)));
    if (result !== found) return;
    if (present.includes(null)) return findKey(result.id, result.queue, signal);
    result.schedules = present;
    await showFound(result, (state) => !["finished", "dead"].includes(state));
  }

  /** Shows the result, after it has asked for the present state of each job whose last state `mayHaveChanged`. */
  async function showFound(result, mayHaveChanged) {
    const { jobs, schedules, hasMore, gaps, states, queue } = result;
    const searched = queue.topics.length === 1 ? `the topic ${queue.topics[0]}` : "this queue's topics";
    const stateOf = (job, at) =>
      mayHaveChanged(states[at]?.jobs?.[0].state)
        ? stateAt(job, search.signal).catch((error) => ({ error }))
        : states[at];
    result.isLoading = true;
    result.states = await Promise.all(jobs.map(stateOf));
    result.isLoading = false;
    if (result !== found) return;
    const details = detailsColumn(async (job) => {
      await open(job);
      await showFound(result, () => true);
    });
    const stateText = (state) =>
      state.error ? unknownState(state.error) : [jobState(state), " ", details.cell(state.jobs[0])];
    const scheduleLink = (one) =>
      element("a", { href: pageAddress("schedules", { topic: one.topic_name, id: one.id }) }, one.topic_name);
    update(
      outcome,
      schedules.map((one) =>
        line(scheduleLink(one), " ", one.error ? unknownState(one.error) : scheduleState(one)),
      ),
      jobs.map((job, at) => line(jobLink(job.topic, job.partition, job.offset), " ", stateText(result.states[at]))),
      hasMore && notice("", "There are more matches than these newest jobs and next schedules."),
      gaps.map((text) => notice("warning", `The search is incomplete in ${text}`)),
      jobs.length + schedules.length + gaps.length === 0 &&
        notice(
          "",
          `No job has this id or key. It was not sent to ${searched}, was cancelled while it was scheduled, or its record has been deleted.`,
        ),
    );
  }

  /** Shows the job that a reference names. It is cancelled by that reference, and so gets no dead letter. */
  async function findRef(ref, signal) {
    followedRef = null;
    const job = await call("getKraftShareGroupJobState", { group, ref }, { signal }).catch((error) => {
      if (!signal.aborted && ![400, 403, 404].includes(error.status)) followedRef = ref;
      throw error;
    });
    if ([...UNFINISHED, "dying"].includes(job.state)) followedRef = ref;
    const facts = [job.delivery_count > 0 && `delivered ${counted(job.delivery_count, "time")}`, job.reason, job.note];
    const onclick = () =>
      cancelRef(group, ref)
        .then(() => findRef(ref, signal))
        .catch(showFailure(signal));
    const canCancel = UNFINISHED.includes(job.state) && !job.is_cancelled;
    update(
      outcome,
      line(
        job.offset === null ? job.topic_name : jobLink(job.topic_name, job.partition_id, job.offset),
        " ",
        badge(job.state, KINDS[job.state]),
        ` ${facts.filter(Boolean).join(" · ")} `,
        canCancel && element("button", { type: "button", onclick }, "Cancel the job…"),
      ),
    );
  }

  async function find(signal) {
    if (REF.test(key.value.trim())) return findRef(key.value.trim(), signal);
    const queue = { group, topics: topic.value ? [topic.value] : topics, deadLetterTopic };
    if (key.value.trim()) return findKey(key.value.trim(), queue, signal);
    if (!offset.value) return show(outcome, notice("", "Enter a job's reference, a task's id, a key or an offset."));
    open(
      (await stateAt({ topic: topic.value || null, partition: partition.value || null, offset: offset.value }, signal))
        .jobs[0],
    );
  }

  function onsubmit(event) {
    event.preventDefault();
    search.abort();
    const { signal } = (search = new AbortController());
    found = null;
    followedRef = null;
    show(outcome);
    find(signal).catch(showFailure(signal));
  }

  function setQueue(queue) {
    deadLetterTopic = queue.settings["errors.deadletterqueue.topic.name"];
    const { signal } = search;
    if (found && !found.isLoading) refreshFound(found, signal).catch(showFailure(signal));
    if (followedRef) findRef(followedRef, signal).catch(showFailure(signal));
    const names = [...new Set(queue.partitions.map((one) => one.topic_name))];
    if (String(names) === String(topics)) return;
    topics = names;
    show(
      topic,
      names.length > 1 && element("option", { value: "" }, "All topics"),
      names.map((value) => element("option", { value }, value)),
    );
  }

  const form = element(
    "form",
    { onsubmit },
    element(
      "div",
      { class: "toolbar" },
      topic,
      key,
      element("small", {}, "or"),
      partition,
      offset,
      element("button", {}, "Find job"),
    ),
  );
  return { root: [form, outcome], setQueue, end: () => search.abort() };
}

/** The state and the details of the one job that `listKraftShareGroupJobs` returns for an offset. */
export function jobState({ jobs: [job], deliveries_max }) {
  const facts = [
    timeText(job),
    job.delivery_count !== null && `${job.delivery_count} of ${deliveries_max} deliveries`,
    job.dead_letter && `dead letter at offset ${job.dead_letter.offset}`,
    job.worker,
    job.reason,
    job.note ?? (job.state === "waiting" && "it waits for a free worker"),
  ];
  return [badge(job.state, KINDS[job.state]), " ", facts.filter(Boolean).join(" · ")];
}
