// Resets the offsets of a group. The reset is bound to the rows of its preview, so it does no more than those show.

import { changeOf } from "./consequences.js";
import { openForm } from "./dialog.js";
import { element, field, select } from "./elements.js";
import { checkbox, columns, labelled, requiredSelect, showField } from "./form.js";
import { count, counted, timeOfInput, timeZone } from "./format.js";
import { call } from "./request.js";
import { createTable } from "./table.js";

const OPERATION = "resetKafkaConsumerGroupOffsets";
const TARGETS = [
  ["earliest", "The first record"],
  ["latest", "The end: only new records"],
  ["timestamp", "A time"],
  ["shift", "A shift by a number of records"],
  ["offset", "An offset"],
];
const ALL = "";
const MAY_REPLAY = ["timestamp", "shift", "offset"];
const NO_REPLAY =
  "Where a partition has an unfinished job up to this time, its finished jobs run again only if you tick the box.";

/** A queue can run finished jobs again although its first unfinished offset stays. */
const changes = (row) => row.old_offset !== row.new_offset || row.replayed_count > 0 || row.dead_count > 0;

/** `topics`: those that the group has committed. Returns whether the offsets were reset. */
export function resetOffsets(group, topics, { isQueue }) {
  const topic = select({ oninput: showTarget }, [[ALL, "All topics of the group"], ...topics], ALL);
  const target = requiredSelect({ autofocus: true, oninput: showTarget }, TARGETS);
  const number = (properties) =>
    element("input", { type: "number", required: true, max: Number.MAX_SAFE_INTEGER, ...properties });
  const inputs = {
    timestamp: element("input", {
      type: "datetime-local",
      required: true,
      step: "1",
      min: "1970-01-02T00:00",
      max: "9999-12-30T00:00",
    }),
    shift: number({ min: Number.MIN_SAFE_INTEGER }),
    offset: number({ min: 0 }),
  };
  const partition = number({ min: 0, max: 2 ** 31 - 1, required: false, placeholder: "All" });
  const partitionPlace = field("Partition", partition);
  const replay = checkbox();
  const replayPlace = labelled(replay, "Run all jobs from there on again, even where an earlier job is unfinished");
  const places = {
    timestamp: field("Time", inputs.timestamp, timeZone.get() ?? "Local time"),
    shift: field("Shift", inputs.shift, "-100 reads the last 100 again"),
    offset: field("Offset", inputs.offset),
  };

  function showTarget() {
    for (const [kind, place] of Object.entries(places)) showField(place, kind === target.value);
    showField(partitionPlace, topic.value !== ALL);
    showField(replayPlace, isQueue && MAY_REPLAY.includes(target.value));
  }

  function chosenPartitions() {
    if (topic.value === ALL) return {};
    if (partition.value === "") return { topics: [topic.value] };
    return { partitions: [{ topic_name: topic.value, partition_id: partition.valueAsNumber }] };
  }

  function destination() {
    const input = inputs[target.value];
    if (!input) return { to: target.value };
    return { [target.value]: input === inputs.timestamp ? timeOfInput(input.value) : input.valueAsNumber };
  }

  async function preview(read) {
    const is_replay = (replay.checked && !replay.disabled) || undefined;
    const body = { ...chosenPartitions(), ...destination(), is_replay, dry_run: true };
    const { data } = await read(OPERATION, { group }, body);
    const moves = data.filter(changes);
    const mayMeanReplay = isQueue && target.value === "timestamp" && data.some((row) => !row.is_replay);
    const advice = mayMeanReplay && element("p", { class: "muted" }, NO_REPLAY);
    if (moves.length === 0) return { content: [element("p", {}, "Nothing would change."), advice], plan: null };
    const content = [
      element("p", {}, `${count(moves.length)} of ${counted(data.length, "partition")} would change:`),
      moveTable(moves),
      advice,
    ];
    return { content, plan: { offsets: moves.map(boundOffset) } };
  }

  showTarget();
  return openForm({
    title: `Reset the offsets of ${group}`,
    action: "Reset offsets",
    nameToType: group,
    isWide: true,
    fields: [
      columns(field("Topic", topic), partitionPlace, field("Read again from", target), Object.values(places)),
      replayPlace,
    ],
    watched: [topic, partition, target, replay, ...Object.values(inputs)],
    preview,
    changes: (body) => [changeOf(OPERATION, { group }, body)],
    async submit(body) {
      await call(OPERATION, { group }, { body });
      return `The offsets of ${group} are reset in ${counted(body.offsets.length, "partition")}.`;
    },
  });
}

function boundOffset(row) {
  const { topic_name, partition_id, is_replay, replayed_count, skipped_count, dead_count, cancelled_count } = row;
  const counts = { replayed_count, skipped_count, dead_count, cancelled_count };
  return { topic_name, partition_id, offset: row.new_offset, is_replay, ...counts };
}

function moveTable(moves) {
  const number = (title, name, more) => ({ title, cell: (row) => count(row[name]), isNumber: true, ...more });
  const table = createTable({
    label: "What would change",
    columns: [
      { title: "Partition", cell: (row) => `${row.topic_name}-${row.partition_id}`, width: "36%" },
      number("From", "old_offset"),
      number("To", "new_offset"),
      number("Reads again", "replayed_count", { isWide: true }),
      number("Skips", "skipped_count", { isWide: true }),
    ],
  });
  table.setRows(moves);
  return table.root;
}
