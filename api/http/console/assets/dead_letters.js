// The dead letters of a queue: why their jobs have failed, and retrying or discarding them.

import { recordAddress, topicAddress } from "./addresses.js";
import { openForm } from "./dialog.js";
import { element, pane, searchBox, select, show } from "./elements.js";
import { count, zonedTime } from "./format.js";
import {
  cardColumn,
  contentText,
  detailsColumn,
  jobLink,
  payloadCell,
  taskSection,
  textCell,
  textSection,
} from "./job_cells.js";
import { refPart } from "./job_details.js";
import { clearLetters, letterActions, missingText } from "./letter_changes.js";
import { kindList, readOldest, readSummary } from "./letter_kinds.js";
import { errorNotice, notice } from "./notices.js";
import { call, ifDenied } from "./request.js";
import { debounce } from "./store.js";
import { createTable } from "./table.js";

const SEARCH_AFTER_MS = 500;
const DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name";

const jobOf = (letter) => jobLink(letter.job_topic_name, letter.job_partition_id, letter.job_offset);

function subjectOf({ names, kind }) {
  const jobs = names.length > 0 ? ["These jobs of ", element("code", {}, names.join(", "))] : "They";
  return [jobs, " have failed with ", element("code", {}, kind), ". "];
}

/** Returns `{root, update(queue), end}`. `onChange` runs after letters were retried or discarded. */
export function createDeadLetters(group, onChange) {
  const list = element("div", { class: "pane" });
  const allButton = (text, discard) =>
    element("button", { type: "button", class: discard && "danger", onclick: () => clear({ discard }) }, text);
  const all = element(
    "div",
    { class: "actions", hidden: true },
    allButton("Retry all", false),
    allButton("Discard all", true),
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
  const root = element("div", { class: "is-low has-cards" }, pane(["Dead letters", all], tools, list));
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
    const filters = search.value ? { [field.value]: search.value } : {};
    const shown = await listing(filters, signal).catch((error) => errorNotice(error, scan));
    if (!signal.aborted) show(list, shown);
  }

  async function listing(filters, signal) {
    const topic = queue.settings[DEAD_LETTER_TOPIC];
    const remark = (...text) => element("p", { class: "muted" }, text);
    const setting = { group, config: DEAD_LETTER_TOPIC };
    const futureTopic = () => call("getKafkaGroupConfig", setting).then((one) => one.future_preset, ifDenied(null));
    if (topic === "" && !(await futureTopic()))
      return notice(
        "warning",
        `This queue has no dead-letter queue, so it drops jobs that fail for good. To keep them, set ${DEAD_LETTER_TOPIC}.`,
      );
    if (queue.dead_count === 0) return remark("No dead letters.");
    const isSearch = Object.keys(filters).length > 0;
    const onPage = (total) => show(list, remark("Counting the dead letters…", total > 0 && ` ${count(total)} so far.`));
    const orOldest = (error) => (error.status === 403 && !isSearch ? readOldest(group, signal) : Promise.reject(error));
    const countBefore = queue.dead_count;
    onPage(0);
    const read = (operation, parameters) => call(operation, parameters, { signal });
    const { kinds, letters, total } = await readSummary(read, group, filters, onPage).catch(orOldest);
    if (isSearch && total === 0) return remark("No dead letter matches.");
    // The time keeps an action from letters that have come since this scan, which the user has not seen.
    const act = (one, discard) =>
      clear({
        filters: { ...filters, kind: one.kind, task: one.task, until: one.last_timestamp && one.last_timestamp + 1 },
        discard,
        subject: [subjectOf(one), searchText(filters)],
      });
    const whole = total ?? queue.dead_count;
    const missingCount = isSearch ? 0 : Math.min(countBefore, queue.dead_count) - whole;
    const part =
      letters.length < whole &&
      `The ${total === null ? "oldest" : "newest"} ${count(letters.length)} of ${count(whole)} are listed. `;
    return [
      missingCount > 0 && notice("warning", missingText(missingCount, topic)),
      kindList(kinds, act),
      letters.length > 0 && letterTable(letters, topic),
      remark(part, "The dead-letter queue is the topic ", element("a", { href: topicAddress(topic) }, topic), "."),
    ];
  }

  function letterTable(letters, topic) {
    const open = (letter) => refreshAfter(openLetter(letter, topic));
    const table = createTable({
      label: "Dead letters",
      identity: ["partition_id", "offset"],
      onOpen: open,
      columns: [
        cardColumn("Job", "job", jobOf, { width: "15%" }),
        cardColumn("Key", "key", (letter) => textCell(contentText(letter.key)), { width: "9%", isWide: true }),
        cardColumn("Payload", "payload", (letter) => payloadCell(letter.value)),
        cardColumn("Failed", "state", (letter) => zonedTime(letter.failure_timestamp), { width: "250px" }),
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

  function openLetter(letter, topic) {
    const { partition_id, offset } = letter;
    const link = element("a", { href: recordAddress(topic, partition_id, offset) }, `Dead letter ${offset}`);
    const facts = [
      `${letter.delivery_count} ${letter.delivery_count === 1 ? "delivery" : "deliveries"}`,
      letter.failure_timestamp && zonedTime(letter.failure_timestamp),
      letter.worker,
    ];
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
        !letter.problem &&
          refPart(group, {
            topic_name: letter.job_topic_name,
            partition_id: letter.job_partition_id,
            offset: letter.job_offset,
          }),
      ],
      ...letterActions(group, letter),
      dismissal: "Close",
      isWide: true,
    });
  }

  const clear = (choice) => refreshAfter(clearLetters(group, choice));

  /** The next `update` then scans, so that the rows and the queue's count change together. */
  async function refreshAfter(dialog) {
    if (!(await dialog)) return;
    listedFor = null;
    onChange();
  }

  return { root, update, end: () => scanning?.abort() };
}

/** The sentence by which a dialog says that a search narrows what it acts on. */
function searchText({ reason, key }) {
  if (reason !== undefined) return `Only those whose reason contains “${reason}”. `;
  return key !== undefined && `Only those with the key “${key}”. `;
}
