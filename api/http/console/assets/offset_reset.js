// Resets the offsets of a group: what would change is shown first, for each partition.

import { openForm } from "./dialog.js";
import { element, field, select, show } from "./elements.js";
import { count, timeOfInput, timeZone } from "./format.js";
import { lossesPart, seekLosses } from "./losses.js";
import { announce, notice } from "./notices.js";
import { call } from "./request.js";
import { debounce } from "./store.js";
import { createTable } from "./table.js";

const TARGETS = [
  ["earliest", "The first record"],
  ["latest", "The end: only new records"],
  ["timestamp", "A time"],
  ["shift", "A shift by a number of records"],
  ["offset", "An offset"],
];
const ALL = "";

/** `topics`: those that the group has committed. Returns whether the offsets were reset. */
export async function resetOffsets(group, topics, { isQueue }) {
  const topic = select(
    { onchange: preview },
    [[ALL, "All topics of the group"], ...topics.map((one) => [one, one])],
    ALL,
  );
  const target = select({ onchange: onTarget }, TARGETS, "earliest");
  const value = element("input", { oninput: debounce(preview, 300) });
  const zone = element("span");
  const valueField = element("div", { hidden: true }, field("Where", value, zone));
  const place = element("div", { class: "preview", role: "status" });
  let asked = 0;

  function onTarget() {
    const kind = target.value;
    valueField.hidden = kind === "earliest" || kind === "latest";
    value.type = kind === "timestamp" ? "datetime-local" : "number";
    zone.textContent = kind === "timestamp" ? (timeZone.get() ?? "Local time") : "";
    value.step = kind === "timestamp" ? "1" : "";
    value.placeholder = kind === "shift" ? "−100 reads the last 100 again" : "";
    value.value = "";
    preview();
  }

  function wanted() {
    const kind = target.value;
    const body = topic.value === ALL ? {} : { topics: [topic.value] };
    if (kind === "earliest" || kind === "latest") return { ...body, to: kind };
    if (value.value === "") return null;
    return { ...body, [kind]: kind === "timestamp" ? timeOfInput(value.value) : Number(value.value) };
  }

  async function preview() {
    const mine = ++asked;
    const body = wanted();
    if (body === null) return show(place, element("p", { class: "muted" }, "Enter the new position."));
    try {
      const { data } = await call("resetKafkaConsumerGroupOffsets", { group }, { body: { ...body, dry_run: true } });
      if (mine === asked) showMoves(data);
    } catch (error) {
      if (mine === asked) show(place, notice("bad", error.message));
    }
  }

  function showMoves(data) {
    const moved = data.filter((one) => one.old_offset !== one.new_offset);
    const table = createTable({
      label: "What would change",
      columns: [
        { title: "Topic", cell: (one) => one.topic_name },
        { title: "Partition", cell: (one) => count(one.partition_id), isNumber: true, width: "85px" },
        { title: "Current offset", cell: (one) => count(one.old_offset), isNumber: true },
        { title: "New offset", cell: (one) => count(one.new_offset), isNumber: true },
        {
          title: "Reads again",
          cell: (one) => (one.old_offset === null ? "–" : count(one.old_offset - one.new_offset)),
          isNumber: true,
          hint: "A negative number means that records are skipped",
        },
      ],
    });
    table.setRows(moved);
    const text =
      moved.length === 0
        ? "Nothing would change."
        : `${count(moved.length)} of ${count(data.length)} partitions would change:`;
    show(
      place,
      element("p", {}, text),
      moved.length > 0 && table.root,
      isQueue && lossesPart((read) => seekLosses(read, group, moved)),
    );
  }

  preview();
  const isDone = await openForm({
    title: `Reset the offsets of ${group}`,
    action: "Reset offsets",
    isWide: true,
    isDangerous: true,
    fields: [
      element("div", { class: "columns" }, field("Topic", topic), field("Read again from", target), valueField),
      place,
    ],
    submit: async () => {
      const body = wanted();
      if (body === null) throw new Error("Enter the new position.");
      const reset = (sent) => call("resetKafkaConsumerGroupOffsets", { group }, { body: sent, isRead: sent.dry_run });
      const { data } = await reset({ ...body, dry_run: true });
      const offsets = data.map(({ topic_name, partition_id, new_offset }) => ({
        topic_name,
        partition_id,
        offset: new_offset,
      }));
      return reset({ offsets });
    },
  });
  if (isDone) announce("The offsets are reset.");
  return isDone;
}
