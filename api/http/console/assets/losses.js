// What a deletion or a shorter retention destroys, in the words of the `kraft` command's questions.

import { Question } from "./dialog.js";
import { count, counted } from "./format.js";
import { notice } from "./notices.js";
import { call } from "./request.js";

const COUNTING_MS = 2000;
const QUEUE = "retention.queue";
const DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name";
const RETENTION = /^(log\.)?(cleanup\.policy|retention\.ms|retention\.bytes|retention\.waits)$/;

const sum = (numbers) => numbers.reduce((total, one) => total + one, 0);

/** `find(read)` yields sentences. Returns those that it has yielded in time, and one more if it has failed. */
async function countLosses(read, find) {
  const found = [];
  const late = new Promise((_, reject) => setTimeout(reject, COUNTING_MS, new Error("counting took more than 2 s")));
  late.catch(() => null); // the counting may be over by then
  try {
    for await (const sentence of find((...request) => Promise.race([read(...request), late]))) found.push(sentence);
  } catch (error) {
    found.push(`Could not count what would be lost: ${error.message}.`);
  }
  return found.join(" ");
}

/** The part of a dialog's preview that shows the sentences of `find`. */
export async function lossesOf(read, find) {
  return lossNotice(await countLosses(read, find));
}

const lossNotice = (text) => text !== "" && notice("warning", text);

/**
 * The preview of a deletion that takes whatever its object holds by then. `submit` must first await the plan's
 * `countAgain(isAccepted)`, which asks if the losses differ from those shown. It asks only once, because the counts of
 * a busy topic never stand still.
 */
export async function previewDeletion(read, find, plan = {}) {
  const shown = await countLosses(read, find);

  async function countAgain(isAccepted) {
    if (isAccepted) return;
    const readAgain = (operation, parameters, body) => call(operation, parameters, { body, isRead: true });
    const present = await countLosses(readAgain, find);
    if (present !== shown && present !== "")
      throw new Question(`This has changed meanwhile. ${present}`, { label: "Delete it, even if it changes again" });
  }

  return { content: lossNotice(shown), plan: { ...plan, countAgain } };
}

/** The node's sentences about the trim or the deletion that `planned` describes. */
export async function* plannedLosses(read, planned) {
  yield* (await read("previewKraftTrim", {}, planned)).sentences;
}

export const topicLosses = (read, topic) => plannedLosses(read, { topics: [topic], deletes_topics: true });
export const queueLosses = (read, group) => plannedLosses(read, { queues: [group] });

export async function* groupLosses(read, group) {
  const { data, unanswered } = await read("listKafkaConsumerLags", { group });
  const unread = counted(sum(data.map((row) => row.lag ?? 0)), "unread record");
  const bound = unanswered.length > 0 ? "at least " : "";
  yield `Group ${group} has offsets in ${counted(data.length, "partition")}, and ${bound}${unread}.`;
  if (unanswered.length > 0) yield `The leaders of ${count(unanswered.length)} of these partitions do not respond.`;
}

/** `starts` maps each partition to the queue's first unfinished job after the change. */
async function* finishedJobLosses(read, topic, group, starts) {
  const { data } = await read("listKafkaPartitions", { topic });
  const lost = sum(data.map((one) => Math.max(0, (starts.get(one.partition_id) ?? 0) - one.log_start_offset)));
  if (lost)
    yield `With retention.queue, topic ${topic} deletes all records before the first unfinished job of queue ${group}. About ${counted(lost, "record")} will go, even if a mirror or a backup has not copied them.`;
  const lags = await read("listKraftConsumerLags", { topic });
  const others = lags.data.map((one) => one.consumer_group_id).filter((one) => one !== group);
  if (!lags.is_complete) yield `Other groups may read ${topic} too: not all coordinators have responded.`;
  if (others.length > 0)
    yield `These groups read ${topic} too, and lose the records that ${group} finishes before them: ${others.slice(0, 10).join(", ")}${others.length > 10 ? " and more" : ""}.`;
}

/** What a reset deletes in the topics that name the group in retention.queue. `moves` are the rows of its dry run. */
export async function* seekLosses(read, group, moves) {
  for (const [topic, own] of Map.groupBy(
    moves.filter((one) => one.new_offset > (one.old_offset ?? 0)),
    (one) => one.topic_name,
  )) {
    const { data } = await read("listKafkaTopicConfigs", { topic });
    if (data.some((one) => one.name === QUEUE && one.value === group))
      yield* finishedJobLosses(read, topic, group, new Map(own.map((one) => [one.partition_id, one.new_offset])));
  }
}

/** What a topic loses if it names this group in retention.queue. */
async function* queueSettingLosses(read, topic, group) {
  const nullIfMissing = (error) => (error.status === 404 ? null : Promise.reject(error));
  const queue = await read("getKraftShareGroup", { group }).catch(nullIfMissing);
  const remedy = `To keep them, set the group's ${DEAD_LETTER_TOPIC}, and errors.deadletterqueue.copy.record.enable=true.`;
  const consequence = `so its failed jobs will be deleted too. ${remedy}`;
  if (queue === null) {
    yield `There is no queue ${group}, so check the name. The setting deletes nothing until that queue exists.`;
    yield `If Kafka's share consumers create queue ${group}, it has no dead letters by default, ${consequence}`;
  } else if (["", topic].includes(queue.settings[DEAD_LETTER_TOPIC])) {
    yield `Queue ${group} has no dead-letter queue, ${consequence}`;
  }
  const rows = (queue?.partitions ?? []).filter((row) => row.topic_name === topic);
  yield* finishedJobLosses(read, topic, group, new Map(rows.map((row) => [row.partition_id, row.start_offset])));
}

/** What this value of a setting would delete, or "". `preview(read, query)` asks the cluster. The value "default" is a reset. */
export async function settingLosses({ preview, topic }, name, value) {
  if (name === QUEUE && value.trim() && value !== "default") {
    return countLosses(call, (read) => queueSettingLosses(read, topic, value.trim()));
  }
  const key = RETENTION.exec(name)?.[2].replace(".", "_");
  if (!key || !preview) return "";
  return countLosses(call, async function* (read) {
    const { warning } = await preview(read, { [key]: value }).catch((error) =>
      error.status === 400 ? {} : Promise.reject(error),
    ); // saving says what is wrong
    if (warning) yield warning;
  });
}
