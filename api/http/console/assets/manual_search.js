// The search in the served manual. It finds the sections that have all typed words, in their heading, their text or their
// page's title. If no section has them all, it finds those that have the most.
import { element, show } from "./elements.js";

const MANUAL = new URL("manual/", import.meta.url);
const SHOWN_MAX = 50;
const FILLERS = new Set(["a", "an", "the", "how", "do", "i", "to", "of"]);
const FOLDERS = ["start", "guides", "operate", "reference"]; // among equal matches, in this order
/** What people type, and what the manual says instead. */
const SYNONYMS = [
  ["increase", "add"],
  ["rotate", "renew"],
  ["forgot", "lost"],
  ["forgotten", "lost"],
  ["remove", "delete"],
  ["login", "authentication"],
];
const WORD_LENGTH = 25; // two words of a phrase begin within so many characters
const BEFORE_MATCH = 30;
const EXCERPT_LENGTH = 140;

const search = document.querySelector("[role=search]");
const field = search.querySelector("input");
const panel = search.querySelector(".found-headings");
const status = panel.querySelector("p");
const list = panel.querySelector("ul");
let loading = null;

/** The name of a setting, such as `min.insync.replicas`, is one word. */
function wordsOf(text) {
  const joined = text.toLowerCase().replace(/\b(?:log|sign)[ -]in\b/g, "login"); // it is not about a log
  const words = joined.match(/[\p{L}\p{N}]+(?:[._][\p{L}\p{N}]+)*/gu) ?? [];
  return words.filter((word) => !FILLERS.has(word));
}

/** Matches the words that begin like the typed one or its synonym, whose ending may differ: "retries" finds "retry". */
function patternOf(typed) {
  const stemOf = (word) => word.replace(/(?<=.{3})(ies|ing|es|s|e|y)$/, "");
  const synonym = SYNONYMS.find(([word]) => stemOf(word) === stemOf(typed))?.[1];
  const stems = [typed, synonym].filter(Boolean).map((word) => stemOf(word).replaceAll(".", "\\."));
  return new RegExp(`(?<![\\p{L}\\p{N}])(?:${stems.join("|")})`, "giu");
}

async function loadSections() {
  const response = await fetch(new URL("sections.json", MANUAL));
  if (!response.ok) throw new Error(`status ${response.status}`);
  return Object.entries(await response.json()).flatMap(([path, sections]) =>
    sections.map((section) => ({
      ...section,
      title: sections[0].heading,
      folder: path.includes("/") ? path.split("/")[0] : "start",
      hasSettings: ["reference/configuration.md", "reference/topic-settings.md"].includes(path),
      isBackground: path.startsWith("internals/") || path === "CHANGELOG.md",
      address: new URL(`${path}#${section.anchor}`, MANUAL),
    })),
  );
}

/** The shortest part of a text that has all of the patterns that occur in it, as `{start, length}`; null if none occurs. */
function closestMatches(text, patterns) {
  const places = patterns.flatMap((pattern) => [...text.matchAll(pattern)].map(({ index }) => ({ index, pattern })));
  const occurringCount = new Set(places.map(({ pattern }) => pattern)).size;
  const latest = new Map();
  let best = null;
  for (const { index, pattern } of places.sort((one, other) => one.index - other.index)) {
    latest.set(pattern, index);
    const start = Math.min(...latest.values());
    if (latest.size === occurringCount && !(best?.length <= index - start)) best = { start, length: index - start };
  }
  return best;
}

/** The best first: for users, with the words in the heading, then with the words close together, then often. */
function find(sections, typed) {
  const patterns = typed.map(patternOf);
  const isSetting = typed.some((word) => word.includes("."));
  const countIn = (...texts) => patterns.filter((pattern) => texts.some((text) => text.search(pattern) >= 0)).length;
  const counts = sections.map(({ heading, title, text }) => countIn(heading, title, text));
  const most = Math.max(1, ...counts);
  const found = sections
    .filter((_, index) => counts[index] === most)
    .map((section) => {
      const place = closestMatches(section.text, patterns);
      const headingCount = countIn(section.heading);
      const isNamed = headingCount > 0 && countIn(section.heading, section.title) === most;
      const isPhrase = countIn(section.text) === most && place.length <= WORD_LENGTH * (most - 1);
      return {
        ...section,
        place,
        isNamed,
        points: headingCount + (isPhrase && !isNamed) + (isSetting && section.hasSettings),
        matchesCount: patterns.flatMap((pattern) => section.text.match(pattern) ?? []).length,
      };
    });
  const isTitle = (section) => section.isNamed && section.heading === section.title;
  found.sort(
    (a, b) =>
      a.isBackground - b.isBackground ||
      b.isNamed - a.isNamed ||
      b.points - a.points ||
      isTitle(b) - isTitle(a) ||
      (a.isNamed ? FOLDERS.indexOf(a.folder) - FOLDERS.indexOf(b.folder) : b.matchesCount - a.matchesCount),
  );
  return { found, hasAll: most === typed.length };
}

function summary(count, hasAll) {
  if (count === 0) return "No section has these words. Try others.";
  const sections = count === 1 ? "1 section" : `${count} sections`;
  const listed = count > SHOWN_MAX ? `The first ${SHOWN_MAX} of ${sections}` : sections;
  return hasAll ? listed : `${listed} with some of these words`;
}

function resultItem({ heading, title, folder, address, text, place, isNamed }) {
  const source = heading === title ? folder : `${folder} › ${title}`;
  const start = place && text.lastIndexOf(" ", place.start - BEFORE_MATCH) + 1;
  const excerpt = place && !isNamed && element("small", {}, `…${text.slice(start, start + EXCERPT_LENGTH)}…`);
  const link = element("a", { href: address, onclick: close }, heading, element("small", {}, source), excerpt);
  return element("li", {}, link);
}

async function update() {
  panel.hidden = wordsOf(field.value).length === 0;
  if (loading === null) {
    show(status, "Loading…");
    loading = loadSections();
  }
  try {
    const sections = await loading;
    const { found, hasAll } = find(sections, wordsOf(field.value));
    show(status, summary(found.length, hasAll));
    show(list, found.slice(0, SHOWN_MAX).map(resultItem));
  } catch (error) {
    loading = null;
    show(status, `Could not load the manual (${error.message}). Press Enter to retry.`);
  }
}

function close() {
  panel.hidden = true;
}

function moveFocus(step) {
  const stops = [field, ...list.querySelectorAll("a")];
  stops[stops.indexOf(document.activeElement) + step]?.focus();
}

field.addEventListener("input", update);
field.addEventListener("focus", update);
search.addEventListener("focusout", (event) => {
  if (!search.contains(event.relatedTarget)) close();
});
search.addEventListener("keydown", async (event) => {
  if (event.key === "ArrowDown" || event.key === "ArrowUp") {
    event.preventDefault();
    moveFocus(event.key === "ArrowDown" ? 1 : -1);
  } else if (event.key === "Escape") {
    field.focus();
    close();
  } else if (event.key === "Enter" && event.target === field) {
    await update();
    list.querySelector("a")?.click();
  }
});
document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target === field) return;
  event.preventDefault();
  field.focus();
  field.select();
});
if (document.activeElement === field) update(); // on a slow link, the reader may have typed before this script came
