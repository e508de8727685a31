// Finds the jobs that have an id or a key: among a queue's pending schedules, its records and its dead letters.

import { fromBase64, textOf } from "./octets.js";
import { openPages } from "./record_pages.js";
import { call } from "./request.js";

const FOUND_MAX = 20;
const PAGE_SCHEDULES = 1000;

/** Each way in which a record names its job. A delayed or deduplicated task has the id of its schedule in a header. */
function filtersFor(id) {
  const quoted = JSON.stringify(id);
  return [{ key: id }, { json: `id:${quoted}` }, { header: `__schedule.id:${quoted}` }];
}

/**
 * Returns `{jobs, schedules, hasMore, gaps}`: the positions `{topic, partition, offset}` of the newest jobs, the next
 * schedules, and a sentence for each part that was not searched. `onProgress` gets the name of each part.
 */
export async function searchJobs({ group, topics, deadLetterTopic }, id, { signal, onProgress }) {
  const schedules = [];
  const jobs = new Map();
  const gaps = new Set();

  async function searchPart(name, search) {
    const onLoss = (message) => gaps.add(`${name}: ${message}`);
    onProgress(name);
    await search({ signal, onLoss, onProgress: (done, total) => onProgress(name, done, total) }).catch((error) =>
      onLoss(error.message),
    );
    signal.throwIfAborted();
  }

  /** `jobOf(record)` returns the position of the record's job, or null if that belongs to another queue. */
  async function searchRecords(topic, jobOf, calls) {
    for (const filter of filtersFor(id)) {
      const pages = await openPages({ topic, partition: null, filter, isBack: true, format: "auto" }, signal);
      if (pages.partitions.some((one) => one.end === null)) calls.onLoss("a partition has no leader");
      if (pages.partitions.some((one) => one.isHeld)) calls.onLoss("an open transaction hides the newest records");
      let foundCount = 0;
      function add(records) {
        for (const record of records) {
          const job = jobOf(record);
          if (job === null) continue;
          foundCount++;
          if (!jobs.has(JSON.stringify(job))) jobs.set(JSON.stringify(job), { job, timestamp: record.timestamp });
        }
      }
      // One more than is shown tells whether there are more.
      while (foundCount <= FOUND_MAX && (await pages.next({ ...calls, add }, FOUND_MAX + 1)).hasMore);
    }
  }

  async function searchSchedules(topic) {
    let after = null;
    do {
      const query = { topic, match: id, after, limit: PAGE_SCHEDULES };
      const { data, metadata } = await call("listKraftSchedules", query, { signal });
      schedules.push(...data);
      after = metadata.next && new URL(metadata.next, location.href).searchParams.get("after");
    } while (after && schedules.length <= FOUND_MAX);
  }

  function jobOfLetter({ headers }) {
    const header = (name) =>
      textOf(fromBase64(headers.findLast((one) => one.name === `__dlq.errors.${name}`)?.value ?? ""));
    const job = { topic: header("topic"), partition: Number(header("partition")), offset: Number(header("offset")) };
    return header("group") === group && topics.includes(job.topic) ? job : null;
  }

  if (topics.length === 0) gaps.add("this queue: none of its topics is known yet");
  // This is the order in which a job passes them, so that one which moves on meanwhile is found at its next place.
  for (const topic of topics) await searchPart(`the schedules of ${topic}`, () => searchSchedules(topic));
  for (const topic of topics) {
    const jobOf = (record) => ({ topic, partition: record.partition_id, offset: record.offset });
    await searchPart(topic, (calls) => searchRecords(topic, jobOf, calls));
  }
  if (deadLetterTopic) {
    const unlessMissing = (error) => error.status === 404 || Promise.reject(error); // the first dead letter creates it
    await searchPart(deadLetterTopic, (calls) =>
      searchRecords(deadLetterTopic, jobOfLetter, calls).catch(unlessMissing),
    );
  }
  const newest = [...jobs.values()].sort(
    (one, other) => other.timestamp - one.timestamp || other.job.offset - one.job.offset,
  );
  return {
    jobs: newest.slice(0, FOUND_MAX).map(({ job }) => job),
    schedules: schedules.slice(0, FOUND_MAX),
    hasMore: Math.max(newest.length, schedules.length) > FOUND_MAX,
    gaps: [...gaps],
  };
}
