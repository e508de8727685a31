// The dead letters of a queue: why their jobs have failed, and retrying or discarding them.

import { recordAddress, topicAddress } from "./addresses.js";
import { confirmDeed, openForm } from "./dialog.js";
import { element, pane, show } from "./elements.js";
import { count, counted, zonedTime } from "./format.js";
import { announce, errorNotice, notice } from "./notices.js";
import { cardColumn, contentText, detailsColumn, jobLink, textCell, textSection } from "./queue_jobs.js";
import { call, orElse } from "./request.js";
import { createTable } from "./table.js";

const LETTERS_SHOWN = 200;
const DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name";

const jobOf = (letter) => jobLink(letter.job_topic_name, letter.job_partition_id, letter.job_offset);

/** Returns `{root, update(queue, signal)}`. `onChange` runs after letters were tried again or discarded. */
export function createDeadLetters(group, onChange) {
  const root = element("div", { class: "is-low has-cards" });
  const outcome = element("div", { role: "status" });
  let listedFor = null;

  /** Listing reads the topic of dead letters, so it is repeated only when a count has changed. */
  async function update(queue, signal) {
    const topic = queue.settings[DEAD_LETTER_TOPIC];
    const key = JSON.stringify([topic, queue.partitions.map((partition) => partition.dead_count)]);
    if (key === listedFor) return;
    listedFor = key;
    const futureTopic = () => call("getKafkaGroupConfig", { group, config: DEAD_LETTER_TOPIC }).then((one) => one.future_preset, () => null);
    if (topic === "" && !(await futureTopic())) return show(root, pane("Dead letters", notice("warning", `This queue has no dead-letter queue, so it drops jobs that fail for good. To keep them, set ${DEAD_LETTER_TOPIC}.`)));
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
    const open = (letter) => openLetter(letter, topic);
    const table = createTable({
      label: "Dead letters",
      onOpen: open,
      columns: [
        cardColumn("Job", "job", jobOf, { width: "15%" }),
        cardColumn("Key", "key", (letter) => textCell(contentText(letter.key)), { width: "9%", isWide: true }),
        cardColumn("Payload", "payload", (letter) => textCell(contentText(letter.value))),
        cardColumn("Failed", "state", (letter) => zonedTime(letter.failure_timestamp), { width: "210px" }),
        { title: "Deliveries", cell: (letter) => count(letter.delivery_count), isNumber: true, isWide: true, width: "90px" },
        cardColumn("Last failure", "reason", (letter) => textCell([letter.reason, letter.problem].filter(Boolean).join(" · "))),
        detailsColumn(open),
      ],
    });
    table.setRows(letters);
    const link = element("a", { href: topicAddress(topic) }, topic);
    const shown = letters.length < waitingCount ? `${count(letters.length)} of ${count(waitingCount)} are listed. ` : "";
    return [table.root, element("p", { class: "muted" }, shown, "The dead-letter queue is the topic ", link, ".")];
  }

  function openLetter(letter, topic) {
    const { partition_id, offset } = letter;
    const link = element("a", { href: recordAddress(topic, partition_id, offset) }, `Dead letter ${offset}`);
    const facts = [`${letter.delivery_count} ${letter.delivery_count === 1 ? "delivery" : "deliveries"}`, letter.failure_timestamp && zonedTime(letter.failure_timestamp), letter.worker];
    const onDiscard = async ({ target }) => (await discard(letter)) && target.closest("dialog").close();
    return openForm({
      title: jobOf(letter),
      fields: [
        element("p", {}, link, facts.filter(Boolean).map((fact) => ` · ${fact}`)),
        letter.problem && notice("warning", `It can't be retried: ${letter.problem}.`),
        textSection("Last failure", letter.reason),
        textSection("Traceback", letter.traceback),
        textSection("Key", contentText(letter.key)),
        textSection("Payload", contentText(letter.value)),
      ],
      buttons: element("button", { type: "button", class: "danger", onclick: onDiscard }, "Discard…"),
      action: "Retry",
      submit: () => send([{ partition_id, offset }]),
      dismissal: "Close",
      isWide: true,
    });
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
