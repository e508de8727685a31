// Dialogs that create, grow, trim and delete topics.

import { changeOf } from "./consequences.js";
import { openForm, Outdated } from "./dialog.js";
import { element, field, select } from "./elements.js";
import { columns, showField, textInput } from "./form.js";
import { count, counted } from "./format.js";
import { notice } from "./notices.js";
import { call, ifDenied } from "./request.js";

const DAY_MS = 86_400_000;
const RETENTIONS = [
  ["", "Default"],
  [DAY_MS / 24, "1 hour"],
  [DAY_MS, "1 day"],
  [7 * DAY_MS, "7 days"],
  [30 * DAY_MS, "30 days"],
  [-1, "Forever"],
];
const POLICIES = [
  ["", "Delete old records"],
  ["compact", "Keep the latest record of each key"],
  ["compact,delete", "Both"],
];
const TRIMS_AT_ONCE = 8;

/** Returns the new topic's name, or null. */
export async function createTopic() {
  const name = textInput({
    required: true,
    autofocus: true,
    maxLength: 249,
    pattern: "[a-zA-Z0-9._\\-]+",
    title: "Letters, digits, dots, hyphens and underscores",
  });
  const partitions = element("input", { type: "number", min: 1, max: 10_000, placeholder: "default" });
  const replicas = element("input", { type: "number", min: 1, max: 100, placeholder: "default" });
  const retention = select({}, RETENTIONS, "");
  const retentionField = field("Keep records for", retention);
  const onPolicy = () => showField(retentionField, policy.value !== "compact"); // compaction alone ignores retention
  const policy = select({ oninput: onPolicy }, POLICIES, "");
  const configs = () => [
    ...(retention.value && !retention.disabled ? [{ name: "retention.ms", value: retention.value }] : []),
    ...(policy.value ? [{ name: "cleanup.policy", value: policy.value }] : []),
  ];

  function newTopic() {
    const body = { topic_name: name.value, configs: configs() };
    if (partitions.value) body.partitions_count = Number(partitions.value);
    if (replicas.value) body.replication_factor = Number(replicas.value);
    return body;
  }

  const isDone = await openForm({
    title: "Create topic",
    action: "Create",
    fields: [
      field("Name", name),
      columns(
        field("Partitions", partitions, "The most consumers of one group that can read in parallel."),
        field("Replicas", replicas, "The replication factor. With 3, the topic stays available if one node fails."),
      ),
      columns(field("Cleanup policy", policy), retentionField),
      element("p", { class: "muted" }, "The topic's page has all other settings."),
    ],
    changes: () => [changeOf("createKafkaTopic", {}, newTopic())],
    asksOnSubmit: true,
    async submit() {
      await call("createKafkaTopic", {}, { body: newTopic() });
      return `${name.value} is ready.`;
    },
  });
  return isDone ? name.value : null;
}

/** Throws if the topic is no longer the one that a preview has shown. */
async function checkSameTopic(topic, topicId) {
  const found = await call("getKafkaTopic", { topic });
  if (found.topic_id !== topicId)
    throw new Outdated(`Nothing was changed, because ${topic} was deleted and recreated meanwhile. Check it again.`);
}

export function growTopic(topic) {
  const wanted = element("input", { type: "number", min: 2, max: 10_000, required: true });

  async function preview(read) {
    const { topic_id, partitions_count } = await read("getKafkaTopic", { topic });
    const content = element("p", {}, `${topic} has ${counted(partitions_count, "partition")} now.`);
    wanted.min = partitions_count + 1;
    return { content, plan: { topic_id, partitions_count: partitions_count + 1 } };
  }

  return openForm({
    title: `Add partitions to ${topic}`,
    action: "Add partitions",
    fields: field("Total partitions", wanted, "The number can't be reduced."),
    preview,
    changes: ({ partitions_count }) => [changeOf("updatePartitionCountKafkaTopic", { topic }, { partitions_count })],
    async submit({ topic_id }) {
      await checkSameTopic(topic, topic_id);
      await call("updatePartitionCountKafkaTopic", { topic }, { body: { partitions_count: wanted.valueAsNumber } });
      return `${topic} has ${counted(wanted.valueAsNumber, "partition")} now.`;
    },
  });
}

/** The topic's settings by name, or none if the user may not read them. The cluster enforces them in any case. */
async function readSettings(read, topic) {
  const { data } = await read("listKafkaTopicConfigs", { topic }).catch(ifDenied({ data: [] }));
  return new Map(data.filter((row) => row.topic_name === topic).map((row) => [row.name, row.value]));
}

const isOnlyCompacted = (settings) => settings.get("cleanup.policy") === "compact";
const refusal = (text) => ({ content: notice("warning", text), plan: null });

/** The preview of a trim. `endOf(partition)` returns the first offset to keep, or 0 to leave the partition alone. */
async function previewTrim(read, topic, endOf) {
  const { topic_id } = await read("getKafkaTopic", { topic });
  const [settings, { data }] = await Promise.all([readSettings(read, topic), read("listKafkaPartitions", { topic })]);
  if (isOnlyCompacted(settings))
    return refusal(`${topic} is compacted, so its records can't be deleted. First add “delete” to its cleanup.policy.`);
  const silent = data.find((row) => row.high_watermark === null && endOf(row) !== 0);
  if (silent) throw new Error(`The leader of partition ${silent.partition_id} does not respond.`);
  const trimmed = data.filter((row) => endOf(row) > (row.log_start_offset ?? 0));
  if (trimmed.length === 0) return refusal("There are no such records, so nothing would be deleted.");
  const beyond = trimmed.find((row) => endOf(row) > row.high_watermark);
  if (beyond)
    return refusal(`That is beyond the partition's end. To delete all its records, enter ${beyond.high_watermark}.`);

  const partitions = trimmed.map((row) => ({
    topic_name: topic,
    partition_id: row.partition_id,
    before_offset: endOf(row),
  }));
  return { plan: { topic_id, partitions } };
}

const trimChanges = ({ partitions }) =>
  partitions.map(({ topic_name, partition_id, before_offset }) =>
    changeOf("trimKafkaPartition", { topic: topic_name, partition: partition_id }, { before_offset }),
  );

/** Trims to the offsets of the preview, so records that were written since then stay. */
async function trim(topic, { topic_id, partitions }) {
  await checkSameTopic(topic, topic_id);
  const waiting = [...partitions];
  const failures = [];
  let doneCount = 0;

  async function trimWaiting() {
    while (waiting.length > 0 && failures.length === 0) {
      const { partition_id, before_offset } = waiting.pop();
      await call("trimKafkaPartition", { topic, partition: partition_id }, { body: { before_offset } }).then(
        () => (doneCount += 1),
        (error) => failures.push(error),
      );
    }
  }

  await Promise.all(Array.from({ length: TRIMS_AT_ONCE }, trimWaiting));
  if (failures.length === 0) return;
  const done = doneCount > 0 ? `${count(doneCount)} of ${count(partitions.length)} partitions are trimmed. ` : "";
  throw new Error(done + failures[0].message);
}

export function trimPartition(topic, { partition_id, log_start_offset, high_watermark }) {
  const before = element("input", { type: "number", min: 0, max: Number.MAX_SAFE_INTEGER, required: true });
  const range = `The partition's offsets run from ${count(log_start_offset)} to ${count(high_watermark - 1)}. `;
  const hint = `${high_watermark > log_start_offset ? range : ""}Deleted records cannot be restored.`;
  return openForm({
    title: `Trim partition ${partition_id} of ${topic}`,
    action: "Delete records",
    nameToType: topic,
    async fields(read) {
      before.disabled = isOnlyCompacted(await readSettings(read, topic)); // the preview then says why, at once
      return field("Delete all records before offset", before, hint);
    },
    watched: [before],
    preview: (read) =>
      previewTrim(read, topic, (row) => (row.partition_id === partition_id ? before.valueAsNumber : 0)),
    changes: trimChanges,
    async submit(plan) {
      await trim(topic, plan);
      return `The records of ${topic}-${partition_id} before offset ${count(plan.partitions[0].before_offset)} are deleted.`;
    },
  });
}

export function emptyTopic(topic) {
  return openForm({
    title: `Delete all records of ${topic}`,
    action: "Delete all records",
    nameToType: topic,
    fields: element(
      "p",
      {},
      "The topic, its settings and its offsets stay, and so do records that are written from now on. Deleted records cannot be restored.",
    ),
    preview: (read) => previewTrim(read, topic, (row) => row.high_watermark),
    changes: trimChanges,
    async submit(plan) {
      await trim(topic, plan);
      return `The records of ${topic} are deleted.`;
    },
  });
}

export function deleteTopic(topic) {
  return openForm({
    title: `Delete ${topic}`,
    action: "Delete topic",
    nameToType: topic,
    fields: element(
      "p",
      {},
      "The topic and all its records are deleted on every node. They cannot be restored. Its schemas stay, and a new topic with this name has them too: delete them under Schemas.",
    ),
    preview: async (read) => ({ plan: await read("getKafkaTopic", { topic }) }),
    changes: ({ topic_id }) => [changeOf("deleteKafkaTopic", { topic, topic_id })],
    async submit({ topic_id }) {
      await checkSameTopic(topic, topic_id);
      await call("deleteKafkaTopic", { topic, topic_id });
      return `${topic} is deleted.`;
    },
  });
}
