// How the lists and dialogs of a queue show the parts of a job.

import { pageAddress, recordAddress } from "./addresses.js";
import { decode } from "./decoders.js";
import { badge, element } from "./elements.js";
import { duration, zonedTime } from "./format.js";
import { hex } from "./octets.js";

const KINDS = { running: "good", delayed: "warning", dying: "bad", dead: "bad", discarded: "bad" };

/** The routes call a cancelled job `finished`, and set `is_cancelled`. */
export const jobBadge = ({ state, is_cancelled }) =>
  badge(is_cancelled && state === "finished" ? "cancelled" : state, KINDS[state]);
export const jobName = (topic, partition, offset) => `${topic}-${partition} at ${offset}`;
/** A link to the record of a job. */
export const jobLink = (topic, partition, offset) =>
  element("a", { href: recordAddress(topic, partition, offset) }, jobName(topic, partition, offset));
export const textCell = (text) => (text ? element("span", { title: text }, text) : "–");
/** A part of a dialog for a user's text, which may be long. */
export const textSection = (title, text) =>
  text &&
  element(
    "section",
    { class: "field", "aria-label": title },
    element("span", {}, title),
    element("pre", { class: "wrapped", tabindex: "0" }, text),
  );

/** A key or value, of which the page may have only the beginning. The link to its record leads to the rest. */
export function contentText(part) {
  if (!part) return null;
  const { text, octets } = decode(part, "auto");
  return (text ?? hex(octets)) + (part.size ? "…" : "");
}

/** The name of the task that a payload calls, or null. Of a long payload, the page has only the beginning. */
export function taskName(text) {
  for (const json of [text, `${/^\{\s*"task"\s*:\s*"(?:[^"\\]|\\.)*"/.exec(text)}}`]) {
    try {
      const { task } = JSON.parse(json);
      return typeof task === "string" ? task : null;
    } catch {
      // it is cut short, or no JSON
    }
  }
  return null;
}

/** A job's payload in a list. A task's name comes first, followed by its arguments if the record has the usual form. */
export function payloadCell(value) {
  const text = contentText(value);
  const name = taskName(text);
  if (!name) return textCell(text);
  return element(
    "span",
    { title: text },
    element("strong", {}, name),
    " ",
    text.replace(
      /^\{"task":"[^"]*"(?:,"(?:kwargs|headers)":|\}$)(.*?)(?:,"id":"[^"]*"(?:\}|,"(?:omitted_fields|nonce)".*))?$/,
      "$1",
    ),
  );
}

export const taskSection = (value) => textSection("Task", taskName(contentText(value)));

/** Columns for lists of jobs. On a phone each row is a card, in which `area` says where a cell stands. */
export const cardColumn = (title, area, cell, more) => ({
  title,
  cell,
  class: `${area} ${["key", "payload"].includes(area) ? "mono" : ""}`,
  ...more,
});
export const detailsColumn = (open) =>
  cardColumn("", "action", (row) => element("button", { type: "button", onclick: () => open(row) }, "Details"), {
    width: "100px",
  });

export function timeText({ running_ms, next_try_ms }) {
  if (running_ms !== null) return `for ${duration(running_ms)}`;
  return next_try_ms === null ? null : `retry in ${duration(next_try_ms)}`;
}

/** The state and the details of the one job that `listKraftShareGroupJobs` returns for an offset. */
export function jobState({ jobs: [job], deliveries_max }) {
  const facts = [
    timeText(job),
    job.delivery_count !== null && `${job.delivery_count} of ${deliveries_max} deliveries`,
    job.dead_letter && `dead letter at offset ${job.dead_letter.offset}`,
    job.worker,
    job.reason,
    job.note ?? (job.state === "waiting" && "it waits for a free worker"),
  ];
  return [jobBadge(job), " ", facts.filter(Boolean).join(" · ")];
}

export const scheduleLink = ({ topic_name, id }) =>
  element("a", { href: pageAddress("schedules", { topic: topic_name, id }) }, topic_name);
export const scheduleState = ({ due }) => [badge("scheduled"), ` for ${zonedTime(Date.parse(due))}`];
