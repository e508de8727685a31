// Dialogs that create a schedule, cancel one, and write its record now.

import { changeOf } from "./consequences.js";
import { openForm, Question } from "./dialog.js";
import { element, field, select } from "./elements.js";
import { columns, nameInput, requiredSelect, showField, textInput } from "./form.js";
import { exactDuration, timeOfInput, timeZone, zonedTime } from "./format.js";
import { fieldsOf } from "./json_text.js";
import { notice } from "./notices.js";
import { loadRecordFields } from "./produce_form.js";
import { call } from "./request.js";
import { parseMilliseconds } from "./units.js";

const KINDS = [
  ["delay", "Once, after a delay"],
  ["at", "Once, at a time"],
  ["every", "At an interval"],
  ["cron", "By a cron line"],
];
const OF_CELERY = /\.eta-[0-9a-f]{12}$/;

const dueText = (due) => zonedTime(Date.parse(due));

export function repetition({ cron, timezone, every_s }) {
  if (cron !== null) return timezone ? `${cron} ${timezone}` : cron;
  return every_s === null ? "once" : `every ${exactDuration(every_s * 1000)}`;
}

export function timesField(times) {
  const lines = element("pre", { class: "wrapped" }, times.map(dueText).join("\n"));
  return field(times.length > 1 ? "Next times" : "Time", lines);
}

/** Returns the name of the topic that the user has chosen, or null. */
export async function chooseTopic() {
  let topic;
  const isChosen = await openForm({
    title: "Schedule a record",
    action: "Continue",
    async fields(read) {
      const { data } = await read("listKafkaTopics");
      const names = data.filter((row) => !row.is_internal).map((row) => row.topic_name);
      topic = requiredSelect({}, names);
      return field("Topic", topic, names.length === 0 && "Create a topic first.");
    },
    submit: () => null,
  });
  return isChosen ? topic.value : null;
}

function durationInput(value) {
  const input = textInput({ required: true, value });
  const advice = "Write a time with units, such as 90s, 10 min, 1h 30m or 2 days.";
  input.addEventListener("input", () =>
    input.setCustomValidity(parseMilliseconds(input.value.trim()) === null ? advice : ""),
  );
  return input;
}

/** The controls that say when a schedule is due. `read()` returns the fields of the request. */
function createTiming(onKind) {
  const zoneName = timeZone.get() ?? Intl.DateTimeFormat().resolvedOptions().timeZone;
  const kind = select({ oninput: showKind }, KINDS, "delay");
  const delay = durationInput("10m");
  const at = element("input", { type: "datetime-local", required: true, step: "1", max: "9999-12-30T00:00" });
  const every = durationInput("1h");
  const cron = textInput({ required: true, placeholder: "0 3 * * *" });
  const zone = textInput({ required: true, value: zoneName });
  const places = {
    delay: field("Delay", delay, "Such as 90s, 10m or 2d"),
    at: field("Time", at, zoneName),
    every: field("Interval", every, "Such as 90s, 10m or 2d"),
    cron: columns(field("Cron line", cron, "Minute, hour, day, month, weekday"), field("Time zone", zone)),
  };
  const seconds = (input) => parseMilliseconds(input.value.trim()) / 1000;
  const readers = {
    delay: () => ({ delay_s: seconds(delay) }),
    at: () => ({ at: new Date(timeOfInput(at.value)).toISOString() }),
    every: () => ({ every_s: seconds(every) }),
    cron: () => ({ cron: cron.value, timezone: zone.value.trim() }),
  };

  function showKind() {
    for (const [name, place] of Object.entries(places)) showField(place, name === kind.value);
    onKind({ repeats: kind.value === "every" || kind.value === "cron" });
  }

  showKind();
  return {
    fields: columns(field("When", kind), Object.values(places)),
    controls: [kind, delay, at, every, cron, zone],
    read: () => readers[kind.value](),
  };
}

export function createSchedule(topic) {
  const id = nameInput();
  const timing = createTiming(({ repeats }) => (id.required = repeats));
  let record;

  async function preview(read) {
    const plan = timing.read();
    if (plan.at && Date.parse(plan.at) < Date.now())
      return { content: notice("warning", "This time has passed."), plan: null };
    if (!plan.cron) return { content: null, plan };
    const { next_times, warnings } = await read("previewKraftSchedule", { topic, ...plan });
    return { content: [timesField(next_times), warnings.map((text) => notice("warning", text))], plan };
  }

  async function submit(plan, { isAccepted }) {
    const named = id.value === "" ? {} : { id: id.value, if_absent: !isAccepted };
    const receipt = await call("createKraftSchedule", { topic }, { body: record.body({ ...plan, ...named }) });
    const due = dueText(receipt.due);
    if (receipt.is_duplicate)
      throw new Question(`${topic} has a pending schedule ${receipt.id}, which is due at ${due}.`, {
        label: "Replace it, with its record and all its times",
      });
    return `The schedule is ${receipt.is_replacement ? "replaced" : "created"}. Its record is due at ${due}.`;
  }

  return openForm({
    title: `Schedule a record for ${topic}`,
    action: "Schedule",
    isWide: true,
    async fields(read) {
      record = await loadRecordFields(read, topic, { valueRows: 4 });
      return [record.fields, field("Id", id, "A repeating schedule needs one."), timing.fields];
    },
    watched: timing.controls,
    preview,
    submit,
  });
}

/** Throws if `found` is another schedule with the same id. A repeating one may have run since it was `shown`. */
function checkSame(shown, found) {
  const outline = (schedule) => {
    const isOnce = schedule.cron === null && schedule.every_s === null;
    return JSON.stringify([repetition(schedule), schedule.size_bytes, schedule.owner, isOnce && schedule.due]);
  };
  if (outline(found) !== outline(shown))
    throw new Error("Nothing was changed, because someone has replaced this schedule meanwhile. Open it again.");
}

export function cancelSchedule(topic, shown) {
  const name = { topic, schedule_id: shown.id };
  return openForm({
    title: `Cancel the schedule ${shown.id}`,
    action: "Cancel it",
    dismissal: "Keep it",
    nameToType: topic,
    changes: () => [changeOf("cancelKraftSchedule", name)],
    async submit() {
      // A user may cancel a schedule without the permission to read it.
      const found = await call("getKraftSchedule", name).catch((error) =>
        error.status === 403 ? shown : Promise.reject(error),
      );
      checkSame(shown, found);
      const { is_cancelled } = await call("cancelKraftSchedule", name);
      if (!is_cancelled) throw new Error("Too late: the schedule was delivered or cancelled already.");
      return `The schedule ${shown.id} is cancelled.`;
    },
  });
}

export const canRunNow = ({ cron, every_s }) => cron === null && every_s === null;

/** Celery's worker waits for the time in the task itself, so that time is removed. All other bytes stay. */
function withoutEta(value) {
  if (value?.type !== "STRING") return value;
  const eta = [...fieldsOf(value.data)].find(({ steps }) => JSON.stringify(steps) === '["headers","eta"]');
  return eta ? { ...value, data: `${value.data.slice(0, eta.from)}null${value.data.slice(eta.to)}` } : value;
}

/**
 * Replaces the schedule by one that is due at once. Unlike a cancellation and a write, that can't lose the record.
 * The node refuses if the schedule has been cancelled, delivered or replaced since the preview.
 */
export function runScheduleNow(topic, shown) {
  async function preview(read) {
    const found = await read("getKraftSchedule", { topic, schedule_id: shown.id });
    checkSame(shown, found);
    const content = element("p", {}, `Its record is written to ${topic} now, instead of at ${dueText(found.due)}.`);
    return { content, plan: found };
  }

  async function submit({ id, revision, key, value, headers, partition_id }) {
    const record = { key, value: OF_CELERY.test(id) ? withoutEta(value) : value, headers, partition_id };
    await call("createKraftSchedule", { topic, if_revision: revision }, { body: { id, delay_s: 0, ...record } });
    return `${id} is due now.`;
  }

  return openForm({ title: `Run ${shown.id} now`, action: "Run now", preview, submit });
}
