// The single jobs of a share group: those that run or wait for their next try, and the state of any one record.

import { recordAddress } from "./addresses.js";
import { decode } from "./decoders.js";
import { badge, element, pane, select, show } from "./elements.js";
import { count, duration } from "./format.js";
import { createLazyCells } from "./lazy_cells.js";
import { errorNotice, notice } from "./notices.js";
import { hex } from "./octets.js";
import { readKey } from "./record_reader.js";
import { call } from "./request.js";
import { createTable } from "./table.js";

const JOBS_SHOWN = 500;
const KEYS_AT_ONCE = 4;
const KEY_FRESH_MS = 60_000;
const KINDS = { running: "good", delayed: "warning", dying: "bad", dead: "bad" };

/** A link to the record of a job. */
export const jobLink = (topic, partition, offset) => element("a", { href: recordAddress(topic, partition, offset) }, `${topic}-${partition} at ${offset}`);

const textCell = (text) => (text ? element("span", { title: text }, text) : "–");

function timeText({ running_ms, next_try_ms }) {
  if (running_ms !== null) return `for ${duration(running_ms)}`;
  return next_try_ms === null ? null : `retry in ${duration(next_try_ms)}`;
}

/** Returns a cell that reads a job's key from its topic. So only users who may read that topic see the key. */
function createKeyCells() {
  const denials = new Map(); // by topic; a node logs each one, so the topic is not asked again

  async function readPlace(place) {
    const [topic, partition, offset] = JSON.parse(place);
    if (denials.has(topic)) return { error: denials.get(topic) };
    return readKey(topic, partition, offset).then((key) => ({ key }), (error) => {
      if (error.status === 403) denials.set(topic, error);
      return { error };
    });
  }

  function draw({ key, error }) {
    if (error) return element("span", { class: "muted", title: error.message }, error.status === 403 ? "hidden" : "not read");
    if (key === null) return "–";
    const { text, octets } = decode(key, "auto");
    return textCell((text ?? hex(octets)) + (key.size ? "…" : ""));
  }

  const cell = createLazyCells({ read: (places) => Promise.all(places.map(readPlace)), together: KEYS_AT_ONCE, freshMs: KEY_FRESH_MS });
  return (job) => cell(JSON.stringify([job.topic_name, job.partition_id, job.offset]), draw);
}

/** Returns `{root, update(queue, signal)}`. It is hidden until its first update. */
export function createJobs(group) {
  const remarks = element("div");
  const finder = createFinder(group);
  let deliveriesMax = null;
  const table = createTable({
    label: "Running and delayed jobs",
    empty: "No job is running or waiting for a retry",
    columns: [
      { title: "Job", cell: (job) => jobLink(job.topic_name, job.partition_id, job.offset) },
      { title: "Key", cell: createKeyCells(), class: "mono" },
      { title: "State", cell: (job) => badge(job.state, KINDS[job.state]), order: (job) => job.state, width: "90px" },
      { title: "Time", cell: (job) => timeText(job) ?? "–", width: "min(160px, 26vw)" },
      { title: "Deliveries", cell: (job) => `${job.delivery_count} of ${deliveriesMax}`, order: (job) => job.delivery_count, isNumber: true, isWide: true, width: "95px" },
      { title: "Worker", cell: (job) => textCell(job.worker), order: (job) => job.worker ?? "", isWide: true },
      { title: "Last failure", cell: (job) => textCell([job.reason, job.note && `(${job.note})`].filter(Boolean).join(" ")), isWide: true },
    ],
  });
  const root = pane("Jobs", table.root, remarks, finder.root);
  root.classList.add("is-low");
  root.hidden = true;

  async function update(queue, signal) {
    root.hidden = false;
    finder.setTopics([...new Set(queue.partitions.map((one) => one.topic_name))]);
    try {
      const { jobs, total_count, deliveries_max, unanswered } = await call("listKraftShareGroupJobs", { group, limit: JOBS_SHOWN }, { signal });
      deliveriesMax = deliveries_max;
      table.setRows(jobs);
      show(
        remarks,
        unanswered.length > 0 && notice("warning", `Jobs may be missing here: the leader of ${unanswered[0]} does not respond.`),
        total_count > jobs.length && element("small", {}, `${count(jobs.length)} of ${count(total_count)} are listed.`),
      );
    } catch (error) {
      table.setRows(null);
      show(remarks, error.status === 400 ? notice("", error.message) : errorNotice(error)); // 400 until the cluster is upgraded
    }
  }

  return { root, update };
}

function createFinder(group) {
  const number = (label, required) => element("input", { type: "number", min: "0", placeholder: label, "aria-label": label, required, style: { width: "120px" } });
  const [topic, partition, offset] = [select({ "aria-label": "Topic" }, []), number("Partition", false), number("Offset", true)];
  const outcome = element("div", { role: "status", "aria-label": "State of the record" });

  async function onsubmit(event) {
    event.preventDefault();
    show(outcome);
    const wanted = { group, topic: topic.value || null, partition: partition.value || null, offset: offset.value };
    show(outcome, await call("listKraftShareGroupJobs", wanted).then(stateNotice, errorNotice));
  }

  function setTopics(names) {
    if (String(names) !== String([...topic.options].map((one) => one.value))) show(topic, names.map((value) => element("option", { value }, value)));
  }

  const form = element("form", { onsubmit }, element("div", { class: "toolbar" }, topic, partition, offset, element("button", {}, "Find job")));
  return { root: [form, outcome], setTopics };
}

function stateNotice(found) {
  const [job] = found.jobs;
  return notice("", element("span", {}, jobLink(job.topic_name, job.partition_id, job.offset), " ", jobState(found)));
}

/** The state and the details of the one job that `listKraftShareGroupJobs` returns for an offset. */
export function jobState({ jobs: [job], deliveries_max }) {
  const facts = [
    timeText(job),
    job.delivery_count !== null && `${job.delivery_count} of ${deliveries_max} deliveries`,
    job.dead_letter && `dead letter at offset ${job.dead_letter.offset}`,
    job.worker,
    job.reason,
    job.note,
  ];
  return [badge(job.state, KINDS[job.state]), " ", facts.filter(Boolean).join(" · ")];
}
