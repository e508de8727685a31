// Dialogs that retry, resend and discard dead letters. Each is bound to the cursor of its dry run, and so leaves alone
// the dead letters that come while it is open.

import { changeOf } from "./consequences.js";
import { openForm } from "./dialog.js";
import { element } from "./elements.js";
import { checkbox, labelled } from "./form.js";
import { count, counted } from "./format.js";
import { readSummary } from "./letter_kinds.js";
import { announce, notice } from "./notices.js";
import { fromBase64, textOf } from "./octets.js";
import { call } from "./request.js";

const OPERATION = "retryKraftShareGroupDeadLetters";
const ADDED_PREFIX = "__dlq.errors.";
const RENAMED_PREFIX = "__dlq.original."; // in the place of ADDED_PREFIX, in the names of the original's own headers
const RESEND_EFFECT =
  "A copy goes to the end of its old partition. Every group that reads the topic gets it, even if its record was trimmed on purpose.";

const positionOf = ({ partition_id, offset }) => ({ partition_id, offset });
const lettersText = (number) => counted(number, "dead letter");

/** Why a queue counts more dead letters than can be listed. */
export const missingText = (missingCount, topic) =>
  `Missing: ${lettersText(missingCount)}. Retention, compaction or a trim has removed them from ${topic}, or they are damaged. They can't be retried, and count until you discard all dead letters.`;

/** The options of `openForm` that act on one dead letter, for a dialog that shows it. */
export function letterActions(group, letter) {
  const letters = [positionOf(letter)];
  return {
    action: !letter.problem && "Retry",
    submit: () => clear(group, { letters }),
    others: [
      letter.is_gone && ["Resend…", () => resendLetter(group, letters)],
      ["Discard…", () => discardLetter(group, letters)],
    ],
  };
}

function resendLetter(group, letters) {
  return openForm({
    title: `Resend dead letter ${letters[0].offset} of ${group}`,
    action: "Resend",
    fields: element("p", {}, `Its record is gone, so the copy in the dead letter becomes a new job. ${RESEND_EFFECT}`),
    submit: () => clear(group, { letters }, { resends: true }),
  });
}

function discardLetter(group, letters) {
  return openForm({
    title: `Discard dead letter ${letters[0].offset} of ${group}`,
    action: "Discard",
    nameToType: group,
    fields: element("p", {}, "The record stays in the dead-letter queue."),
    changes: () => [changeOf(OPERATION, { group }, { letters, discard: true })],
    submit: () => clear(group, { letters, discard: true }),
  });
}

/** Retries or discards the dead letters that match `filters`, or all of them. `subject` describes those that match. */
export function clearLetters(group, { filters = {}, discard = false, subject = null }) {
  const action = discard ? "Discard" : "Retry";
  const isAll = Object.keys(filters).length === 0;
  const resend = checkbox();
  const effect = discard
    ? "The records stay in the dead-letter queue."
    : `Their original records become jobs of ${group} again. Other readers of the topics see nothing new.`;

  /** Returns how many dead letters the dry run covers, and the newest of them if the user may read them. */
  async function survey(read, { cursor, dead_count }) {
    const counts = { total: dead_count, letters: [] };
    if (isAll && discard) return counts; // this covers the missing ones too
    return readSummary(read, group, { ...filters, cursor }).catch((error) =>
      isAll && error.status === 403 ? counts : Promise.reject(error),
    );
  }

  async function preview(read) {
    const dryRun = await read(OPERATION, { group }, { ...filters, discard, dry_run: true });
    const { total, letters } = await survey(read, dryRun);
    const missingCount = isAll ? dryRun.dead_count - total : 0;
    const goneCount = discard || resend.checked ? 0 : letters.filter((letter) => letter.is_gone).length;
    const gone = `${letters.length < total ? "At least " : ""}${count(goneCount)} of them can only be resent, because their records are gone.`;
    return {
      title: `${action} ${lettersText(total)} of ${group}`,
      content: [
        total === 0 && missingCount === 0 && notice("", "These dead letters no longer wait."),
        missingCount > 0 && notice("warning", missingText(missingCount, dryRun.topic_name)),
        goneCount > 0 && notice("warning", gone),
      ],
      plan: total > goneCount ? { ...filters, discard, cursor: dryRun.cursor } : null,
    };
  }

  return openForm({
    title: `${action} dead letters of ${group}`,
    action,
    nameToType: discard ? group : null,
    fields: [
      element("p", {}, subject, effect),
      !discard && [labelled(resend, "Resend a copy if the record is gone"), element("small", {}, RESEND_EFFECT)],
    ],
    watched: [resend],
    preview,
    changes: (body) => [changeOf(OPERATION, { group }, body)],
    submit: (body, { onProgress }) => clear(group, body, { resends: resend.checked, onProgress }),
  });
}

/** Follows the cursor to its end, or to a partition without space. Returns the outcome, and throws if nothing was done. */
async function clear(group, body, { resends = false, onProgress = () => {} } = {}) {
  const verb = body.discard ? "discarded" : "retried";
  const kept = [];
  let clearedCount = 0;
  let resentCount = 0;
  let page = { cursor: body.cursor };
  const doneText = () =>
    [
      clearedCount > 0 && `${body.discard ? "Discarded" : "Retrying"} ${lettersText(clearedCount)}.`,
      resentCount > 0 && `Resent ${lettersText(resentCount)}.`,
    ]
      .filter(Boolean)
      .join(" ");

  try {
    do {
      page = await call(OPERATION, { group }, { body: { ...body, cursor: page.cursor } });
      clearedCount += page.cleared_count;
      for (const letter of page.kept) {
        const problem = resends && letter.is_gone ? await resendCopy(group, page.topic_name, letter) : letter.problem;
        if (problem) kept.push(`Dead letter ${letter.offset}: ${problem}.`);
        else resentCount += 1;
        onProgress(doneText());
      }
      onProgress(doneText());
    } while (page.cursor !== null && !page.waits_for_space);
  } catch (error) {
    throw new Error(`${doneText()} ${error.message}`.trim());
  }

  const rest = [
    kept.length > 0 && `${lettersText(kept.length)} could not be ${verb}. ${kept[0]}`,
    page.waits_for_space && "A partition has no space for more jobs. Retry the rest when its workers have caught up.",
  ]
    .filter(Boolean)
    .join(" ");
  if (!doneText()) throw new Error(rest || `Nothing was ${verb}: an earlier request has cleared these dead letters.`);
  if (rest) announce(rest, "bad");
  return doneText();
}

/**
 * Writes a dead letter's copy as a new job, as `kraft group retry --resend` does. Returns null, or why it is kept.
 * The dead letter is discarded only after the write, so an interruption can duplicate a job, but never lose it.
 */
async function resendCopy(group, letterTopic, letter) {
  let copy;
  try {
    copy = await readCopy(letterTopic, letter);
    if (copy === null) return `it has left ${letterTopic}`;
    const { problem } = await call("checkKraftShareGroupLetterCopy", { group }, { body: copy, isRead: true });
    if (problem) return problem;
    const binary = (data) => (data === null ? null : { type: "BINARY", data });
    const record = { key: binary(copy.key), value: binary(copy.value), headers: copy.headers };
    const body = { ...record, partition_id: copy.partition_id };
    await call("produceRecord", { topic: copy.topic_name, acks: "all" }, { body });
  } catch (error) {
    const isAboutLetter = error.status >= 400 && error.status < 500 && error.status !== 429;
    if (isAboutLetter) return `its copy can't be sent: ${error.message}`;
    throw new Error(`Stopped at dead letter ${letter.offset}: ${error.message}`);
  }
  const notDiscarded = `Dead letter ${letter.offset} was resent, but you must still discard it`;
  const discard = { body: { letters: [positionOf(letter)], discard: true }, isRead: true }; // it is safe to repeat
  const { kept } = await call(OPERATION, { group }, discard).catch((error) => {
    throw new Error(`${notDiscarded}: ${error.message}`);
  });
  if (kept.length > 0) throw new Error(`${notDiscarded}: ${kept[0].problem}.`);
  return null;
}

/** Returns the original record as the dead letter has it, or null if the dead letter is gone. */
async function readCopy(topic, letter) {
  const place = { topic, partition: letter.partition_id, offset: letter.offset };
  const query = { max_records: 1, format: "binary", isolation: "read_uncommitted" };
  const [record] = (await call("fetchRecords", { ...place, ...query })).records;
  if (record?.offset !== letter.offset) return null;
  const seal = record.headers.findLast(({ name }) => name === `${ADDED_PREFIX}seal`);
  const originalName = (name) =>
    name.startsWith(RENAMED_PREFIX) ? ADDED_PREFIX + name.slice(RENAMED_PREFIX.length) : name;
  return {
    topic_name: letter.job_topic_name,
    partition_id: letter.job_partition_id,
    offset: letter.job_offset,
    seal: textOf(fromBase64(seal?.value ?? "")) ?? "",
    key: record.key?.data ?? null,
    value: record.value?.data ?? null,
    headers: record.headers
      .filter(({ name }) => !name.startsWith(ADDED_PREFIX))
      .map(({ name, value }) => ({ name: originalName(name), value })),
  };
}
