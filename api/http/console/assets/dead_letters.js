// The dead letters of a queue: why their jobs have failed, and retrying or discarding them.

import { recordAddress, topicAddress } from "./addresses.js";
import { confirmDeed, openForm } from "./dialog.js";
import { element, pane, searchBox, select, show } from "./elements.js";
import { count, counted, zonedTime } from "./format.js";
import { kindList, readOldest, readSummary } from "./letter_kinds.js";
import { announce, errorNotice, notice } from "./notices.js";
import {
  cardColumn,
  contentText,
  detailsColumn,
  jobLink,
  payloadCell,
  taskSection,
  textCell,
  textSection,
} from "./queue_jobs.js";
import { call } from "./request.js";
import { debounce } from "./store.js";
import { createTable } from "./table.js";

const SEARCH_AFTER_MS = 500;
const DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name";

const jobOf = (letter) => jobLink(letter.job_topic_name, letter.job_partition_id, letter.job_offset);

/** Returns `{root, update(queue), end}`. `onChange` runs after letters were retried or discarded. */
export function createDeadLetters(group, onChange) {
  const outcome = element("div", { role: "status" });
  const list = element("div", { class: "pane" });
  const all = element(
    "button",
    { type: "button", hidden: true, onclick: () => confirmMany(queue.dead_count, {}) },
    "Retry all",
  );
  const search = searchBox("Search dead letters", "", debounce(scan, SEARCH_AFTER_MS));
  const field = select({ "aria-label": "Search by", onchange: () => search.value && scan() }, [
    ["reason", "by reason"],
    ["key", "by whole key"],
  ]);
  const outdated = element("small", { hidden: true }, "The dead letters have changed.");
  const tools = element(
    "div",
    { class: "letter-search", hidden: true },
    search,
    field,
    element("button", { type: "button", onclick: scan }, "Refresh"),
    outdated,
  );
  const root = element("div", { class: "is-low has-cards" }, pane(["Dead letters", all], outcome, tools, list));
  const countsOf = () => String(queue.partitions.map((partition) => partition.dead_count));
  let [queue, listedFor, listedCounts, scanning] = [null, null, null, null];

  /** A scan reads the whole dead-letter queue, so a changed count only offers another one. */
  function update(latest) {
    queue = latest;
    const key = JSON.stringify([queue.settings[DEAD_LETTER_TOPIC], queue.dead_count > 0]);
    if (key !== listedFor) scan();
    listedFor = key;
    outdated.hidden = countsOf() === listedCounts;
  }

  async function scan() {
    scanning?.abort();
    const { signal } = (scanning = new AbortController());
    [listedCounts, outdated.hidden, tools.hidden] = [countsOf(), true, queue.dead_count === 0];
    all.hidden = tools.hidden || search.value !== ""; // beside a search, "all" could be taken for the matches
    const shown = await listing(search.value ? { [field.value]: search.value } : {}, signal).catch(errorNotice);
    if (!signal.aborted) show(list, shown);
  }

  async function listing(filters, signal) {
    const topic = queue.settings[DEAD_LETTER_TOPIC];
    const remark = (...text) => element("p", { class: "muted" }, text);
    const futureTopic = () =>
      call("getKafkaGroupConfig", { group, config: DEAD_LETTER_TOPIC }).then(
        (one) => one.future_preset,
        () => null,
      );
    if (topic === "" && !(await futureTopic()))
      return notice(
        "warning",
        `This queue has no dead-letter queue, so it drops jobs that fail for good. To keep them, set ${DEAD_LETTER_TOPIC}.`,
      );
    if (queue.dead_count === 0) return remark("No dead letters.");
    const isSearch = Object.keys(filters).length > 0;
    const onPage = (total) => show(list, remark("Counting the dead letters…", total > 0 && ` ${count(total)} so far.`));
    const orOldest = (error) => (error.status === 403 && !isSearch ? readOldest(group, signal) : Promise.reject(error));
    onPage(0);
    const { kinds, letters, total } = await readSummary(group, filters, signal, onPage).catch(orOldest);
    if (isSearch && total === 0) return remark("No dead letter matches.");
    // The time keeps an action from letters that have come since this scan, which the user has not seen.
    const act = (one, discard) =>
      confirmMany(
        one.count,
        { ...filters, kind: one.kind, task: one.task, until: one.last_timestamp && one.last_timestamp + 1, discard },
        one.names,
      );
    const whole = isSearch ? total : Math.max(total, queue.dead_count);
    const part =
      letters.length < whole &&
      `The ${total === null ? "oldest" : "newest"} ${count(letters.length)} of ${count(whole)} are listed. `;
    return [
      kindList(kinds, act),
      letterTable(letters, topic),
      remark(part, "The dead-letter queue is the topic ", element("a", { href: topicAddress(topic) }, topic), "."),
    ];
  }

  function letterTable(letters, topic) {
    const open = (letter) =>
      openLetter(letter, topic, () => table.setRows((letters = letters.filter((one) => one !== letter))));
    const table = createTable({
      label: "Dead letters",
      onOpen: open,
      columns: [
        cardColumn("Job", "job", jobOf, { width: "15%" }),
        cardColumn("Key", "key", (letter) => textCell(contentText(letter.key)), { width: "9%", isWide: true }),
        cardColumn("Payload", "payload", (letter) => payloadCell(letter.value)),
        cardColumn("Failed", "state", (letter) => zonedTime(letter.failure_timestamp), { width: "210px" }),
        {
          title: "Deliveries",
          cell: (letter) => count(letter.delivery_count),
          isNumber: true,
          isWide: true,
          width: "90px",
        },
        cardColumn("Last failure", "reason", (letter) =>
          textCell([letter.reason, letter.problem].filter(Boolean).join(" · ")),
        ),
        detailsColumn(open),
      ],
    });
    table.setRows(letters);
    return table.root;
  }

  /** `onCleared` removes the letter's row, because one letter is not worth another scan. */
  function openLetter(letter, topic, onCleared) {
    const { partition_id, offset } = letter;
    const link = element("a", { href: recordAddress(topic, partition_id, offset) }, `Dead letter ${offset}`);
    const facts = [
      `${letter.delivery_count} ${letter.delivery_count === 1 ? "delivery" : "deliveries"}`,
      letter.failure_timestamp && zonedTime(letter.failure_timestamp),
      letter.worker,
    ];
    const onDiscard = async ({ target }) => (await discard(letter, onCleared)) && target.closest("dialog").close();
    return openForm({
      title: jobOf(letter),
      fields: [
        element(
          "p",
          {},
          link,
          facts.filter(Boolean).map((fact) => ` · ${fact}`),
        ),
        letter.problem && notice("warning", `It can't be retried: ${letter.problem}.`),
        taskSection(letter.value),
        textSection("Last failure", letter.reason),
        textSection("Traceback", letter.traceback),
        textSection("Key", contentText(letter.key)),
        textSection("Payload", contentText(letter.value)),
      ],
      buttons: element("button", { type: "button", class: "danger", onclick: onDiscard }, "Discard…"),
      action: "Retry",
      submit: () => send({ letters: [{ partition_id, offset }] }, onCleared),
      dismissal: "Close",
      isWide: true,
    });
  }

  /** Follows the cursor until the end, or until a partition has no space for more jobs. */
  async function send(body, onCleared) {
    const kept = [];
    let [clearedCount, answer] = [0, { cursor: null }];
    if (!body.letters)
      answer = await call(
        "retryKraftShareGroupDeadLetters",
        { group },
        { body: { ...body, dry_run: true }, isRead: true },
      );
    do {
      answer = await call("retryKraftShareGroupDeadLetters", { group }, { body: { ...body, cursor: answer.cursor } });
      clearedCount += answer.cleared_count;
      kept.push(...answer.kept);
    } while (answer.cursor !== null && !answer.waits_for_space);
    announce(`${body.discard ? "Discarded" : "Retrying"} ${counted(clearedCount, "dead letter")}.`);
    show(
      outcome,
      kept.length > 0 &&
        notice(
          "warning",
          `${counted(kept.length, "dead letter")} could not be ${body.discard ? "discarded" : "retried"}. Dead letter ${kept[0].offset}: ${kept[0].problem}.`,
        ),
      answer.waits_for_space &&
        notice(
          "warning",
          "A partition has no space for more jobs. Retry the remaining dead letters when its workers have caught up.",
        ),
    );
    if (!onCleared) listedFor = null;
    else if (kept.length === 0) onCleared();
    onChange();
  }

  const discard = ({ partition_id, offset }, onCleared) =>
    confirmDeed({
      title: `Discard dead letter ${offset}`,
      text: "Its job can't be retried after that. The record stays in the dead-letter queue.",
      action: "Discard",
      submit: async () => {
        const { kept } = await call(
          "retryKraftShareGroupDeadLetters",
          { group },
          { body: { letters: [{ partition_id, offset }], discard: true } },
        );
        if (kept.length > 0) throw new Error(`The dead letter was not discarded: ${kept[0].problem}.`);
        announce(`Discarded dead letter ${offset}.`);
        onCleared();
        onChange();
      },
    });

  function confirmMany(waitingCount, body, taskNames = []) {
    const [action, effect] = body.discard
      ? ["Discard", "Their jobs can't be retried after that. The records stay in the dead-letter queue."]
      : ["Retry", `Their original records become jobs of ${group} again. Other readers of the topics see nothing new.`];
    const subject = taskNames.length > 0 ? ["These jobs of ", element("code", {}, taskNames.join(", "))] : "They";
    const text = [body.kind && [subject, " have failed with ", element("code", {}, body.kind), ". "], effect];
    return confirmDeed({
      title: `${action} ${counted(waitingCount, "dead letter")}`,
      text,
      action,
      submit: () => send(body),
    });
  }

  return { root, update, end: () => scanning?.abort() };
}
