// The parts of a share group's page: its dead letters, its workers and its settings.

import { recordAddress, topicAddress } from "./addresses.js";
import { confirmDeed } from "./dialog.js";
import { element, pane, show } from "./elements.js";
import { count, counted, duration, zonedTime } from "./format.js";
import { announce, errorNotice, notice } from "./notices.js";
import { hex, octetsOf } from "./octets.js";
import { jobLink } from "./queue_jobs.js";
import { call, orElse } from "./request.js";
import { plainTable } from "./table.js";

const LETTERS_SHOWN = 200;
const DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name";

/** `members`: those of Kafka's protocol. */
export function workerPane(queue, members) {
  const rows = [
    ...queue.http_workers.map((worker) => [worker.user_agent || "–", worker.host, "HTTP", count(worker.acquired_count), `${duration(worker.idle_ms)} ago`]),
    ...members.map((member) => [member.client_id, member.host.replace(/^\//, ""), "Kafka", "–", "–"]),
  ];
  const heads = [["Client"], ["Host"], ["Protocol", "wide"], ["Jobs", "end"], ["Last request", "end wide"]];
  return pane("Workers", rows.length > 0 ? plainTable("Workers", heads, rows) : element("p", { class: "muted" }, "No worker is running."));
}

export async function settingsPane(group, signal) {
  const { data } = await call("listKafkaGroupConfigs", { group }, { signal });
  const rows = data
    .filter(({ name, has_effect }) => has_effect && !name.startsWith("consumer."))
    .map(({ name, value, source }) => [name, value || "–", source.toLowerCase().replace("_config", "").replaceAll("_", " ")]);
  return pane("Settings", plainTable("Settings", [["Setting"], ["Value"], ["Source"]], rows));
}

/** The beginning of a key or value. The link of its letter leads to the whole record, with its decoders. */
function contentText(part) {
  if (!part) return "–";
  return (part.type === "STRING" ? part.data : hex(octetsOf(part))) + (part.size ? "…" : "");
}

/** Returns `{root, update(queue, signal)}`. `onChange` runs after letters were tried again or discarded. */
export function createDeadLetters(group, onChange) {
  const root = element("div");
  const outcome = element("div", { role: "status" });
  let listedFor = null;

  /** Listing reads the topic of dead letters, so it is repeated only when a count has changed. */
  async function update(queue, signal) {
    const topic = queue.settings[DEAD_LETTER_TOPIC];
    const key = JSON.stringify([topic, queue.partitions.map((partition) => partition.dead_count)]);
    if (key === listedFor) return;
    listedFor = key;
    if (topic === "") return show(root, pane("Dead letters", notice("warning", `This queue has no dead-letter queue, so it drops jobs that fail for good. To keep them, set ${DEAD_LETTER_TOPIC}.`)));
    if (queue.dead_count === 0) return show(root, pane("Dead letters", outcome, element("p", { class: "muted" }, "No dead letters.")));
    const all = element("button", { type: "button", onclick: () => retryAll(queue.dead_count) }, "Retry all");
    const list = await firstLetters(signal).then((letters) => letterList(letters, queue.dead_count, topic), (error) => {
      listedFor = null;
      return errorNotice(error);
    });
    show(root, pane(["Dead letters", all], outcome, list));
  }

  async function firstLetters(signal) {
    const letters = [];
    let cursor = null;
    do {
      const page = await call("listKraftShareGroupDeadLetters", { group, cursor }, { signal });
      letters.push(...page.letters);
      cursor = page.cursor;
    } while (cursor !== null && letters.length < LETTERS_SHOWN);
    return letters.slice(0, LETTERS_SHOWN);
  }

  function letterList(letters, waitingCount, topic) {
    const rows = letters.map((letter) => [
      element("a", { href: recordAddress(topic, letter.partition_id, letter.offset) }, count(letter.offset)),
      jobLink(letter.job_topic_name, letter.job_partition_id, letter.job_offset),
      contentText(letter.key),
      contentText(letter.value),
      element("span", { title: letter.worker }, zonedTime(letter.failure_timestamp)),
      count(letter.delivery_count),
      [letter.reason, letter.problem && `(${letter.problem})`].filter(Boolean).join(" ") || "–",
      [element("button", { type: "button", onclick: () => retryChosen(letter) }, "Retry"), " ", element("button", { type: "button", onclick: () => discard(letter) }, "Discard")],
    ]);
    const heads = [["Offset", "end", "70px"], ["Job", "wide", "13%"], ["Key", "wide", "8%"], ["Value", "wide"], ["Failed", "wide", "240px"], ["Deliveries", "end wide", "90px"], ["Reason"], ["Action", "end", "200px"]];
    const link = element("a", { href: topicAddress(topic) }, topic);
    const shown = letters.length < waitingCount ? `${count(letters.length)} of ${count(waitingCount)} are listed. ` : "";
    return [plainTable("Dead letters", heads, rows), element("p", { class: "muted" }, shown, "The dead-letter queue is the topic ", link, ".")];
  }

  /** Follows the cursor until the end, or until a partition has no space for more jobs. */
  async function send(letters) {
    const kept = [];
    let [clearedCount, answer] = [0, { cursor: null }];
    if (!letters) answer = await call("retryKraftShareGroupDeadLetters", { group }, { body: { dry_run: true }, isRead: true }).catch(orElse(() => answer));
    do {
      answer = await call("retryKraftShareGroupDeadLetters", { group }, { body: { letters, cursor: answer.cursor } });
      clearedCount += answer.cleared_count;
      kept.push(...answer.kept);
    } while (answer.cursor !== null && !answer.waits_for_space);
    announce(`Retrying ${counted(clearedCount, "dead letter")}.`);
    show(
      outcome,
      kept.length > 0 && notice("warning", `${counted(kept.length, "dead letter")} could not be retried. Dead letter ${kept[0].offset}: ${kept[0].problem}.`),
      answer.waits_for_space && notice("warning", "A partition has no space for more jobs. Retry the remaining dead letters when its workers have caught up."),
    );
    listedFor = null;
    onChange();
  }

  const retryChosen = ({ partition_id, offset }) => send([{ partition_id, offset }]).catch((error) => show(outcome, errorNotice(error)));
  const discard = ({ partition_id, offset }) =>
    confirmDeed({
      title: `Discard dead letter ${offset}`,
      text: "Its job can't be retried after that. The record stays in the dead-letter queue.",
      action: "Discard",
      submit: async () => {
        const { kept } = await call("retryKraftShareGroupDeadLetters", { group }, { body: { letters: [{ partition_id, offset }], discard: true } });
        if (kept.length > 0) throw new Error(`The dead letter was not discarded: ${kept[0].problem}.`);
        announce(`Discarded dead letter ${offset}.`);
        listedFor = null;
        onChange();
      },
    });
  const retryAll = (waitingCount) =>
    confirmDeed({
      title: `Retry ${counted(waitingCount, "dead letter")}`,
      text: `Their original records become jobs of ${group} again. Other readers of the topics see nothing new.`,
      action: "Retry",
      submit: () => send(null),
    });

  return { root, update };
}
