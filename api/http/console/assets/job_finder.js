// The form that finds a job by its reference, its id, its key or its offset, and follows what it has found.

import { badge, element, select, show, update } from "./elements.js";
import { count } from "./format.js";
import { detailsColumn, jobBadge, jobLink, jobState, scheduleLink, scheduleState } from "./job_cells.js";
import { searchJobs } from "./job_search.js";
import { errorNotice, notice } from "./notices.js";
import { call } from "./request.js";

const REF = /^[\w.-]+:(\d+:\d+|due:\d+|unknown|outbox):[0-9a-f]{16,32}(:[0-9a-f]{16})?$/;
const MAY_CHANGE = ["scheduled", "waiting", "running", "delayed", "dying", "dead"]; // a dead job is retried or discarded

const unknownState = (error) => [badge("unknown"), " ", error.message];
const readSchedule = ({ topic_name, id }, signal) =>
  call("getKraftSchedule", { topic: topic_name, schedule_id: id }, { signal });

/** Returns a found schedule as it is now, or with the `error` of the request, or null if it is no longer pending. */
function readAgain({ topic_name, id }, signal) {
  return readSchedule({ topic_name, id }, signal).catch((error) =>
    error.status === 404 ? null : { topic_name, id, error },
  );
}

/** `open(state, ref?)` and `openScheduled(schedule, ref)` show the details. Returns `{root, setQueue(queue), end}`. */
export function createFinder(group, { open, openScheduled }) {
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
  let followedRef = null; // the reference on display, while its job may change and no request for it is under way

  /** `refresh` runs when the dialog has closed. */
  const detailsButton = (openDialog, refresh) =>
    detailsColumn(() => openDialog().then(refresh).catch(showFailure(search.signal))).cell();

  /** `state` is the response for the job's position, or `{error}`. `ref` is the reference that was searched, or null. */
  function jobLine({ topic, partition, offset }, state, ref, refresh) {
    const link = jobLink(topic, partition, offset);
    if (state.error) return line(link, " ", unknownState(state.error));
    return line(
      link,
      " ",
      jobState(state),
      " ",
      detailsButton(() => open(state, ref), refresh),
    );
  }

  function scheduleLine(schedule, ref, refresh) {
    if (schedule.error) return line(scheduleLink(schedule), " ", unknownState(schedule.error));

    async function openDialog() {
      const whole = await readSchedule(schedule, search.signal);
      await openScheduled(whole, ref ?? whole.ref);
    }

    return line(scheduleLink(schedule), " ", scheduleState(schedule), " ", detailsButton(openDialog, refresh));
  }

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
  async function refreshFound(result, signal, mayHaveChanged = (state) => state !== "finished") {
    result.isLoading = true;
    const present = await Promise.all(result.schedules.map((schedule) => readAgain(schedule, signal)));
    if (result !== found) return;
    if (present.includes(null)) return findKey(result.id, result.queue, signal);
    result.schedules = present;
    await showFound(result, mayHaveChanged);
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
    const refresh = () => refreshFound(result, search.signal, () => true);
    update(
      outcome,
      schedules.map((schedule) => scheduleLine(schedule, null, refresh)),
      jobs.map((job, at) => jobLine(job, result.states[at], null, refresh)),
      hasMore && notice("", "There are more matches than these newest jobs and next schedules."),
      gaps.map((text) => notice("warning", `The search is incomplete in ${text}`)),
      jobs.length + schedules.length + gaps.length === 0 &&
        notice(
          "",
          `No job has this id or key. It was not sent to ${searched}, was cancelled while it was scheduled, or its record has been deleted.`,
        ),
    );
  }

  /** Shows the job that a reference names, and follows it until it has ended. */
  async function findRef(ref, signal) {
    followedRef = null;
    const job = await call("getKraftShareGroupJobState", { group, ref }, { signal }).catch((error) => {
      if (!signal.aborted && ![400, 403, 404].includes(error.status)) followedRef = ref;
      throw error;
    });
    const shown = await refLine(ref, job, signal);
    if (signal.aborted) return;
    if (MAY_CHANGE.includes(job.state)) followedRef = ref;
    update(outcome, shown);
  }

  /** `job` is the state of the reference. Wherever the job is, it gets the line that a search for its key would show. */
  async function refLine(ref, job, signal) {
    const refresh = () => findRef(ref, signal);
    if (job.offset !== null) {
      const position = { topic: job.topic_name, partition: job.partition_id, offset: job.offset };
      return jobLine(position, await stateAt(position, signal).catch((error) => ({ error })), ref, refresh);
    }
    const id = ref.split(":")[3];
    const schedule = job.state === "scheduled" && (await readAgain({ topic_name: job.topic_name, id }, signal));
    if (schedule) return scheduleLine(schedule, ref, refresh);
    return line(job.topic_name, " ", jobBadge(job), " ", job.note);
  }

  async function find(signal) {
    if (REF.test(key.value.trim())) return findRef(key.value.trim(), signal);
    const queue = { group, topics: topic.value ? [topic.value] : topics, deadLetterTopic };
    if (key.value.trim()) return findKey(key.value.trim(), queue, signal);
    if (!offset.value) return show(outcome, notice("", "Enter a job's reference, a task's id, a key or an offset."));
    open(
      await stateAt({ topic: topic.value || null, partition: partition.value || null, offset: offset.value }, signal),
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
