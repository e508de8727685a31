// What a deletion or a shorter retention destroys, in the words of the `kraft` command's questions.

import { element, show } from "./elements.js";
import { counted } from "./format.js";
import { notice } from "./notices.js";
import { call } from "./request.js";

const COUNTING_MS = 2000;
const AT_ONCE = 5;
const QUEUE = "retention.queue";
const RETENTION = /^(log\.)?(cleanup\.policy|retention\.ms|retention\.bytes)$/;

const sum = (numbers) => numbers.reduce((total, one) => total + one, 0);
const unfinished = (lag) => (lag === null ? "an unknown number of unfinished jobs" : counted(lag, "unfinished job"));

/** `find(read)` yields sentences. Returns those that it has yielded in time, and one more if it has failed. */
async function countLosses(find) {
  const found = [];
  const signal = AbortSignal.timeout(COUNTING_MS);
  try {
    for await (const sentence of find((operation, parameters) => call(operation, parameters, { signal }))) found.push(sentence);
  } catch (error) {
    found.push(`Could not count what would be lost: ${signal.aborted ? "counting took more than 2 s" : error.message}.`);
  }
  return found.join(" ");
}

/** A part of a dialog, which shows the sentences of `find` once they are counted. */
export function lossesPart(find) {
  const place = element("div", { class: "troubles", role: "status" }, element("p", { class: "muted" }, "Counting…"));
  countLosses(find).then((text) => show(place, text && notice("warning", text)));
  return place;
}

export async function* recordLosses(read, topic) {
  const { data } = await read("listKafkaPartitions", { topic });
  const known = data.filter((one) => one.high_watermark !== null).map((one) => one.high_watermark - one.log_start_offset);
  const silent = known.length < data.length ? `, and ${counted(data.length - known.length, "partition")} whose leader does not respond` : "";
  yield `Topic ${topic} has ${counted(sum(known), "record")}${silent}.`;
}

export async function* topicLosses(read, topic) {
  yield* recordLosses(read, topic);
  const scheduled = (await read("countKraftSchedules")).data.find((one) => one.topic_name === topic);
  if (scheduled) yield `${counted(scheduled.pending_count, "scheduled record")} will never be delivered.`;
  const queues = (await read("listKraftShareGroups")).data;
  while (queues.length > 0) {
    for (const queue of await Promise.all(queues.splice(0, AT_ONCE).map((one) => read("getKraftShareGroup", { group: one.share_group_id })))) {
      const lags = queue.partitions.filter((one) => one.topic_name === topic).map((one) => one.lag);
      if (lags.some((lag) => lag !== 0)) yield `Queue ${queue.share_group_id} will lose ${unfinished(lags.includes(null) ? null : sum(lags))}.`;
    }
  }
}

export async function* queueLosses(read, group) {
  const { lag, partitions } = await read("getKraftShareGroup", { group });
  const finishedIn = async ([topic, own]) => {
    const { data } = await read("listKafkaPartitions", { topic });
    return sum(own.map((one) => Math.max(0, one.start_offset - data[one.partition_id].log_start_offset)));
  };
  const finished = await Promise.all([...Map.groupBy(partitions, (one) => one.topic_name)].map(finishedIn));
  yield `Queue ${group} has ${unfinished(lag)}, and its topics still hold about ${counted(sum(finished), "finished job")}.`;
}

/** `starts` maps each partition to the queue's first unfinished job after the change. */
async function* finishedJobLosses(read, topic, group, starts) {
  const { data } = await read("listKafkaPartitions", { topic });
  const lost = sum(data.map((one) => Math.max(0, (starts.get(one.partition_id) ?? 0) - one.log_start_offset)));
  if (lost) yield `With retention.queue, topic ${topic} deletes all records before the first unfinished job of queue ${group}. About ${counted(lost, "record")} will go, even if a mirror or a backup has not copied them.`;
  const others = (await read("listKraftConsumerLags", { topic })).data.map((one) => one.consumer_group_id).filter((one) => one !== group);
  if (others.length > 0) yield `These groups read ${topic} too, and lose the records that ${group} finishes before them: ${others.slice(0, 10).join(", ")}${others.length > 10 ? " and more" : ""}.`;
}

/** What a reset deletes in the topics that name the group in retention.queue. `moves` are the rows of its dry run. */
export async function* seekLosses(read, group, moves) {
  for (const [topic, own] of Map.groupBy(moves.filter((one) => one.new_offset > (one.old_offset ?? 0)), (one) => one.topic_name)) {
    const { data } = await read("listKafkaTopicConfigs", { topic });
    if (data.some((one) => one.name === QUEUE && one.value === group)) yield* finishedJobLosses(read, topic, group, new Map(own.map((one) => [one.partition_id, one.new_offset])));
  }
}

/** What this value of a setting would delete, or "". `preview(read, query)` asks the cluster. The value "default" is a reset. */
export async function settingLosses({ preview, topic }, name, value) {
  if (name === QUEUE && value.trim() && value !== "default") {
    return countLosses(async function* (read) {
      const group = value.trim();
      const { partitions } = await read("getKraftShareGroup", { group }).catch((error) => (error.status === 404 ? { partitions: [] } : Promise.reject(error)));
      yield* finishedJobLosses(read, topic, group, new Map(partitions.filter((one) => one.topic_name === topic).map((one) => [one.partition_id, one.start_offset])));
    });
  }
  const key = RETENTION.exec(name)?.[2].replace(".", "_");
  if (!key || !preview) return "";
  return countLosses(async function* (read) {
    const { warning } = await preview(read, { [key]: value }).catch((error) => (error.status === 400 ? {} : Promise.reject(error))); // saving says what is wrong
    if (warning) yield warning;
  });
}
