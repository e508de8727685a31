// Figures of a resource at a glance, and lists that keep themselves up to date.

import { badge, element, show, visible } from "./elements.js";
import { bytes, count } from "./format.js";
import { errorNotice, notice, SLOW_MS, waitingNotice } from "./notices.js";
import { repeat } from "./store.js";

const NAMED_MAX = 3;

/** In the field `unanswered` of a response, this says that the states of nodes and partitions may be long out of date. */
export const CONTROLLER = "the controller";

/** Says what the names in the field `unanswered` mean for the figures; nothing if there are none. */
function unansweredNotice(unanswered) {
  const names = [...new Set(unanswered)];
  const more = names.length > NAMED_MAX ? ` and ${count(names.length - NAMED_MAX)} more` : "";
  const text = `There is no response from ${names.slice(0, NAMED_MAX).join(", ")}${more}`;
  const effect = names.includes(CONTROLLER) ? "these figures may be old" : "some figures are missing";
  return names.length > 0 && notice("warning", `${text}, so ${effect}.`);
}

/** `entries`: `[label, value, hint?]`; a value is a text or a node. */
export function tiles(entries) {
  const made = entries.map(([label, value, hint]) =>
    element("div", { title: hint }, element("dt", {}, label), element("dd", {}, value)),
  );
  return element("dl", { class: "tiles" }, made);
}

/** The id of the cluster that a topic mirrors; none for any other topic, also one that is being restored. */
export function mirroredCluster({ mirror_source }) {
  return /^(?!store:|take-over:)(.*):[\w-]{22}$/s.exec(mirror_source ?? "")?.[1];
}

export function copyBadge(topic) {
  return (
    Boolean(topic.mirror_source) && badge(mirroredCluster(topic) === undefined ? "being restored" : "mirror", "warning")
  );
}

/** The size of records that are on the disks, in the store or in both: the larger one. `stored` is null without a store. */
export function sizeCell(local, stored) {
  if (local === null || !stored) return bytes(local);
  return element(
    "span",
    { title: `${bytes(local)} on disk, ${bytes(stored)} in remote storage` },
    bytes(Math.max(local, stored)),
  );
}

/** A bar that is full to `share` (0 to 1), with a text beside it. */
export function meter(share, text) {
  const level = share > 0.9 ? "bad" : share > 0.75 ? "warning" : "";
  const bar = element(
    "span",
    { class: `meter ${level}` },
    element("span", { style: { width: `${Math.round(100 * share)}%` } }),
  );
  return element("span", { class: "metered" }, bar, text);
}

/**
 * Calls `load(signal)` again and again, as `repeat` does; `place` shows why it fails, until it works again. What follows
 * it is hidden while the user may not see it, or it does not exist. It is pale while a refresh fails or takes long.
 * A node logs each denial, so after one only the button "Retry" and `now()` load again.
 * If the responses have the field `unanswered`, `load` returns its names, and `place` shows them.
 */
export function keepLoaded(place, load, everyMs) {
  let hasLoaded = false;
  let isDenied = false;

  function now() {
    isDenied = false;
    return loading.now();
  }

  function showProblem(error, unanswered = []) {
    isDenied = error?.status === 403;
    show(place, error ? errorNotice(error, isDenied && now) : unansweredNotice(unanswered));
    place.classList.toggle("stands-alone", [403, 404].includes(error?.status));
    place.classList.toggle("has-failed", error !== null || unanswered.includes(CONTROLLER));
  }

  function showDelay() {
    if (place.classList.contains("has-failed")) return;
    show(place, hasLoaded ? notice("warning", "These figures may be old: their refresh takes long.") : waitingNotice());
    place.classList.add("has-failed");
  }

  const loading = repeat(async (signal) => {
    if (isDenied) return;
    const timer = setTimeout(showDelay, SLOW_MS);
    try {
      const unanswered = await load(signal);
      hasLoaded = true;
      if (!signal.aborted) showProblem(null, unanswered);
    } catch (error) {
      if (!signal.aborted) showProblem(error);
    } finally {
      clearTimeout(timer);
    }
  }, everyMs);
  return { now, end: loading.end };
}

/**
 * The same for a part that a page can do without: `part` is hidden if the user may not see it. While it cannot be
 * loaded, it is pale and says so. `name` is for a part that has no heading.
 */
export function keepLoadedIfAllowed(part, load, everyMs, { name = "" } = {}) {
  let hasLoaded = false;

  function showStale(isStale) {
    part.classList.toggle("is-stale", isStale);
    const unloaded = name ? `${name} not loaded yet` : "Not loaded yet";
    if (isStale) part.dataset.problem = hasLoaded ? "May be old" : unloaded;
    else delete part.dataset.problem;
  }

  const loading = repeat(async (signal) => {
    const timer = setTimeout(() => showStale(true), SLOW_MS);
    const error = await load(signal).then(
      () => null,
      (failure) => failure,
    );
    clearTimeout(timer);
    if (signal.aborted) return;
    hasLoaded ||= error === null;
    showStale(error !== null);
    part.title = visible(error?.message ?? "");
    part.hidden = error?.status === 403;
    if (part.hidden) loading.end(); // nodes log each refusal
  }, everyMs);
  return loading;
}
