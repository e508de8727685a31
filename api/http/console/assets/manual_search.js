// The search in the served manual. It finds the headings that have all typed words, counting their page's title too.
import { element, show } from "./elements.js";

const MANUAL = new URL("manual/", import.meta.url);
const SHOWN_MAX = 50;
const FILLERS = new Set(["a", "an", "the", "how", "do", "i", "to", "of"]);
const FOLDERS = ["start", "guides", "operate", "reference"]; // among equal matches, in this order

const search = document.querySelector("[role=search]");
const field = search.querySelector("input");
const panel = search.querySelector(".found-headings");
const status = panel.querySelector("p");
const list = panel.querySelector("ul");
let loading = null;

function wordsOf(text) {
  const words = text.toLowerCase().match(/[\p{L}\p{N}]+/gu) ?? [];
  return words.filter((word) => !FILLERS.has(word));
}

/** Whether one of the words begins like the typed word, whose ending may differ: "retries" finds "retry". */
function hasWord(words, typed) {
  const stem = typed.replace(/(?<=.{3})(ies|ing|es|s|e|y)$/, "");
  return words.some((word) => word.startsWith(stem));
}

async function loadHeadings() {
  const response = await fetch(new URL("headings.json", MANUAL));
  if (!response.ok) throw new Error(`status ${response.status}`);
  return Object.entries(await response.json()).flatMap(([path, headings]) =>
    headings.map(({ text, anchor }) => ({
      text,
      title: headings[0].text,
      folder: path.includes("/") ? path.split("/")[0] : "start",
      address: new URL(`${path}#${anchor}`, MANUAL),
      words: wordsOf(text),
      titleWords: wordsOf(headings[0].text),
    })),
  );
}

/** The matching headings: those for users before those for contributors, and then those with more typed words first. */
function find(headings, typed) {
  const ownCount = (heading) => typed.filter((word) => hasWord(heading.words, word)).length;
  const hasAll = (heading) => typed.every((word) => hasWord(heading.words, word) || hasWord(heading.titleWords, word));
  const isInternal = (heading) => heading.folder === "internals";
  const isTitle = (heading) => heading.text === heading.title;
  const found = headings.filter((heading) => ownCount(heading) > 0 && hasAll(heading));
  return found.sort(
    (a, b) =>
      isInternal(a) - isInternal(b) ||
      ownCount(b) - ownCount(a) ||
      isTitle(b) - isTitle(a) ||
      FOLDERS.indexOf(a.folder) - FOLDERS.indexOf(b.folder),
  );
}

function summary(count) {
  if (count === 0) return "No heading has these words. Try fewer words, or others.";
  if (count > SHOWN_MAX) return `The first ${SHOWN_MAX} of ${count} headings`;
  return count === 1 ? "1 heading" : `${count} headings`;
}

function resultItem({ text, title, folder, address }) {
  const source = text === title ? folder : `${folder} › ${title}`;
  return element("li", {}, element("a", { href: address, onclick: close }, text, element("small", {}, source)));
}

async function update() {
  panel.hidden = wordsOf(field.value).length === 0;
  if (loading === null) {
    show(status, "Loading…");
    loading = loadHeadings();
  }
  try {
    const headings = await loading;
    const found = find(headings, wordsOf(field.value));
    show(status, summary(found.length));
    show(list, found.slice(0, SHOWN_MAX).map(resultItem));
  } catch (error) {
    loading = null;
    show(status, `Could not load the headings (${error.message}). Press Enter to retry.`);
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
