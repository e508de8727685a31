// Finds the records and pending schedules that have a key or a task's id, in the topics of a queue.

import { count } from "./format.js";
import { findPartitions, searchBack } from "./record_reader.js";
import { call } from "./request.js";

const FOUND_MAX = 5;
const PAGE_SCHEDULES = 1000;
const SCHEDULES_MAX = 20_000;

/** Returns `{records, schedules, gaps}`: the newest records, the next schedules, and a sentence for each part that was not searched. */
export async function searchJobs(topics, id, { signal, onProgress }) {
  const [schedules, gaps] = [[], new Set()];
  let records = [];

  async function inEachTopic(search) {
    for (const topic of topics) {
      const onGap = (gap) => gap && gaps.add(`${topic}: ${gap.message}`);
      await search(topic, onGap).catch(onGap);
      signal.throwIfAborted();
    }
  }

  const searchRecords = (filter) => async (topic, onGap) => {
    const partitions = await findPartitions(topic, null, signal);
    const onRecords = (found) =>
      (records = [...records, ...found.map((one) => ({ ...one, topic }))].sort(newestFirst).slice(0, FOUND_MAX));
    const positions = partitions.map((one) => one.end ?? "latest");
    if (positions.includes("latest")) onGap({ message: "a partition has no leader" });
    await searchBack({ topic, only: null, filter }, partitions, positions, {
      signal,
      limit: 1,
      onRecords,
      onGap,
      onProgress: (done, total) => onProgress(topic, done, total),
    });
  };

  // Schedules come first, so that one which falls due meanwhile is found as a record.
  await inEachTopic(async (topic, onGap) => schedules.push(...(await searchSchedules(topic, id, signal, onGap))));
  // A Celery task has its id as the key, and one of Kraft's own tasks has it in the value.
  await inEachTopic(searchRecords({ key: id }));
  if (records.length + schedules.length === 0) await inEachTopic(searchRecords({ json: `id:${id}` }));
  return { records, schedules: schedules.slice(0, FOUND_MAX), gaps: [...gaps] };
}

const newestFirst = (one, other) => other.timestamp - one.timestamp || other.offset - one.offset;

/** The schedule of a Celery task has a random suffix, so the node can't look it up. */
async function searchSchedules(topic, id, signal, onGap) {
  for (let after = null, searched = 0; searched < SCHEDULES_MAX; searched += PAGE_SCHEDULES) {
    const { data, metadata } = await call("listKraftSchedules", { topic, after, limit: PAGE_SCHEDULES }, { signal });
    const found = data.filter((one) => one.id === id || one.id.startsWith(`${id}.eta-`));
    if (found.length > 0 || !metadata.next) return found;
    after = new URL(metadata.next, location.href).searchParams.get("after");
  }
  onGap({ message: `only the next ${count(SCHEDULES_MAX)} schedules were searched` });
  return [];
}
