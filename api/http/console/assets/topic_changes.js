// Dialogs that create, grow, trim and delete topics.

import { confirmDeed, openForm } from "./dialog.js";
import { element, field, select, show } from "./elements.js";
import { count } from "./format.js";
import { previewPart } from "./losses.js";
import { announce, notice } from "./notices.js";
import { call } from "./request.js";
import { debounce } from "./store.js";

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
const PROTECTION_WAIT_MS = 2000;

/** Returns the new topic's name, or null. */
export async function createTopic() {
  const name = element("input", {
    required: true,
    autofocus: true,
    maxLength: 249,
    pattern: "[a-zA-Z0-9._\\-]+",
    title: "Letters, digits, dots, hyphens and underscores",
    autocomplete: "off",
    spellcheck: "false",
  });
  const partitions = element("input", { type: "number", min: 1, max: 10_000, placeholder: "default" });
  const replicas = element("input", { type: "number", min: 1, max: 100, placeholder: "default" });
  const retention = select({}, RETENTIONS, "");
  const policy = select({}, POLICIES, "");
  const configs = () => [
    ...(retention.value ? [{ name: "retention.ms", value: retention.value }] : []),
    ...(policy.value ? [{ name: "cleanup.policy", value: policy.value }] : []),
  ];
  const isDone = await openForm({
    title: "Create topic",
    action: "Create",
    fields: [
      field("Name", name),
      element(
        "div",
        { class: "columns" },
        field("Partitions", partitions, "The most consumers of one group that can read in parallel."),
        field("Replicas", replicas, "The replication factor. With 3, the topic stays available if one node fails."),
      ),
      element("div", { class: "columns" }, field("Keep records for", retention), field("Cleanup policy", policy)),
      element("p", { class: "muted" }, "The topic's page has all other settings."),
    ],
    submit: () => {
      const body = { topic_name: name.value, configs: configs() };
      if (partitions.value) body.partitions_count = Number(partitions.value);
      if (replicas.value) body.replication_factor = Number(replicas.value);
      return call("createKafkaTopic", {}, { body });
    },
  });
  if (isDone) announce(`${name.value} is ready.`);
  return isDone ? name.value : null;
}

/** The names of the ordered queues that read the topic, as far as the user may see them. */
async function orderedQueues(topic) {
  const names = (await call("listKraftShareGroups")).data
    .filter((one) => one.is_ordered)
    .map((one) => one.share_group_id);
  const queues = await Promise.all(names.map((group) => call("getKraftShareGroup", { group })));
  return names.filter((_, index) => queues[index].partitions.some((one) => one.topic_name === topic));
}

export async function growTopic(topic, partitionsCount) {
  const warnings = element("div", { class: "troubles", role: "status" });
  const warn = (text) => show(warnings, notice("warning", text));
  orderedQueues(topic).then(
    (names) =>
      names.length > 0 &&
      warn(
        `Ordered queues read this topic: ${names.join(", ")}. Keys will move, so their unfinished jobs lose their order. To keep it, stop the producers and let those jobs finish first.`,
      ),
    (error) => warn(`Could not check whether an ordered queue reads this topic: ${error.message}`),
  );
  const wanted = element("input", {
    type: "number",
    min: partitionsCount + 1,
    max: 10_000,
    value: partitionsCount + 1,
    required: true,
    autofocus: true,
  });
  return openForm({
    title: `Add partitions to ${topic}`,
    action: "Add partitions",
    fields: [
      field("Total partitions", wanted, `There are ${count(partitionsCount)} now. The number can't be reduced.`),
      element(
        "p",
        { class: "muted" },
        "Records with a key may go to another partition from then on, so the order of a key's records can break.",
      ),
      warnings,
    ],
    submit: () =>
      call("updatePartitionCountKafkaTopic", { topic }, { body: { partitions_count: Number(wanted.value) } }),
  });
}

export function trimPartition(topic, partition) {
  const { partition_id, log_start_offset, high_watermark } = partition;
  const before = element("input", {
    type: "number",
    min: log_start_offset,
    max: high_watermark,
    value: high_watermark,
    required: true,
    autofocus: true,
  });
  const losses = element("div");

  function countJobs() {
    const partitions = [{ topic_name: topic, partition_id, before_offset: Number(before.value) }];
    show(losses, before.validity.valid && previewPart({ partitions }));
  }

  before.addEventListener("input", debounce(countJobs, 300));
  countJobs();
  return openForm({
    title: `Trim partition ${partition_id} of ${topic}`,
    action: "Delete records",
    isDangerous: true,
    fields: [
      field(
        "Delete all records before offset",
        before,
        `The partition's offsets run from ${count(log_start_offset)} to ${count(high_watermark)}. Deleted records cannot be restored.`,
      ),
      losses,
    ],
    submit: () =>
      call("trimKafkaPartition", { topic, partition: partition_id }, { body: { before_offset: Number(before.value) } }),
  });
}

/** False also if the setting can't be read. The cluster then still refuses to delete a protected topic. */
async function isProtected(topic) {
  const signal = AbortSignal.timeout(PROTECTION_WAIT_MS);
  const { data } = await call("listKafkaTopicConfigs", { topic }, { signal }).catch(() => ({ data: [] }));
  return data.some((row) => row.topic_name === topic && row.name === "deletion.protection" && row.value === "true");
}

export async function emptyTopic(topic) {
  const protection = element("b", {}, "This topic has deletion.protection, but that does not protect its records. ");
  return confirmDeed({
    title: `Delete all records of ${topic}`,
    text: [
      (await isProtected(topic)) && protection,
      "The topic, its settings and its offsets stay. The records cannot be restored.",
    ],
    losses: previewPart({ topics: [topic] }),
    action: "Delete all records",
    nameToType: topic,
    submit: async () => {
      const waiting = (await call("listKafkaPartitions", { topic })).data.map((one) => one.partition_id);
      const trim = async () => {
        while (waiting.length) {
          const place = { topic, partition: waiting.pop() };
          const { latest_offset } = await call("listKafkaPartitionOffsets", {
            ...place,
            isolation: "read_uncommitted",
          });
          await call("trimKafkaPartition", place, { body: { before_offset: latest_offset } });
        }
      };
      await Promise.all(Array.from({ length: TRIMS_AT_ONCE }, trim));
    },
  });
}

export async function deleteTopic(topic) {
  if (await isProtected(topic)) {
    const setting = element("code", {}, "deletion.protection");
    const advice = element("p", {}, "To delete this topic, first change its setting ", setting, " to false.");
    return openForm({ title: `${topic} is protected from deletion`, fields: [advice] });
  }
  return confirmDeed({
    title: `Delete ${topic}`,
    text: "The topic and all its records are deleted on every node. They cannot be restored.",
    losses: previewPart({ topics: [topic], deletes_topics: true }),
    action: "Delete topic",
    nameToType: topic,
    submit: async () => {
      const { topic_id } = await call("getKafkaTopic", { topic });
      await call("deleteKafkaTopic", { topic, topic_id });
    },
  });
}
