// The settings of a topic, each with its meaning and its default.

import { openForm } from "./dialog.js";
import { badge, element, field, select, show } from "./elements.js";
import { bytes, duration } from "./format.js";
import { announce, attempt } from "./notices.js";
import { call } from "./request.js";
import { prose } from "./schema_text.js";
import { createTable } from "./table.js";

const OWN = "DYNAMIC_TOPIC_CONFIG";
const NUMBERS = ["INT", "LONG", "SHORT", "DOUBLE"];

/** Returns `{root, load, end}`. */
export function createSettings(topic) {
  const ending = new AbortController();
  const place = element("div", { class: "pane" });
  const search = element("input", { type: "search", placeholder: "Search settings", "aria-label": "Search settings", oninput: showRows });
  let settings = [];
  const table = createTable({
    label: "Settings",
    onOpen: async (setting) => (await change(topic, setting)) && load(),
    columns: [
      { title: "Setting", cell: (one) => element("code", { title: one.name }, one.name), order: (one) => one.name, width: "min(270px, 50vw)" },
      { title: "Value", cell: (one) => [valueText(one.name, one.value), " ", one.source === OWN && badge("set here", "good")], width: "min(270px, 40vw)" },
      { title: "Meaning", cell: (one) => element("span", { title: one.documentation }, prose(one.documentation)), isWide: true },
    ],
  });

  function showRows() {
    const wanted = search.value.trim().toLowerCase();
    table.setRows(settings.filter((one) => `${one.name} ${one.documentation}`.toLowerCase().includes(wanted)));
  }

  function load() {
    return attempt(place, async () => {
      settings = (await call("listKafkaTopicConfigs", { topic }, { signal: ending.signal })).data;
      settings = settings.filter((one) => one.topic_name === topic); // "-" also stands for all topics
      settings.sort((one, other) => (other.source === OWN) - (one.source === OWN) || (one.name < other.name ? -1 : 1));
      show(place, table.root);
      showRows();
    });
  }

  return { root: element("div", { class: "pane" }, element("div", { class: "toolbar" }, search), place), load, end: () => ending.abort() };
}

async function change(topic, setting) {
  const { name, value, documentation, warning } = setting;
  const own = setting.source === OWN;
  const byDefault = setting.synonyms.find((one) => one.source !== OWN)?.value ?? null;
  const input =
    setting.type === "BOOLEAN"
      ? select({ autofocus: true }, ["true", "false"], value)
      : element("input", { value: value ?? "", autofocus: true, autocomplete: "off", spellcheck: "false", inputMode: NUMBERS.includes(setting.type) ? "numeric" : "text" });
  const reading = element("small");
  const read = () => show(reading, valueText(name, input.value) === input.value ? "" : valueText(name, input.value));
  input.addEventListener("input", read);
  read();
  const alter = (change) => call("updateKafkaTopicConfigBatch", { topic }, { body: { data: [{ name, ...change }] } });
  const useDefault = element("input", { type: "checkbox", onchange: () => (input.disabled = useDefault.checked) });
  const isDone = await openForm({
    title: name,
    action: "Save",
    fields: [
      element("p", {}, prose(documentation)),
      warning && element("p", { class: "notice warning" }, warning),
      field("Value", input, reading),
      element("p", { class: "muted" }, "Default: ", element("code", {}, valueText(name, byDefault) || "none")),
      own && element("label", { class: "check" }, useDefault, "Use the default"),
    ],
    submit: () => alter(useDefault.checked ? { operation: "DELETE" } : { value: input.value }),
  });
  if (isDone) announce(`${name} is changed.`);
  return isDone;
}

/** `604800000 (7 d)`: numbers with a unit are shown in a larger one too. */
function valueText(name, value) {
  const number = Number(value);
  if (value === null || value === "" || !Number.isInteger(number) || number < 1000) return value ?? "";
  if (number >= Number.MAX_SAFE_INTEGER) return "no limit";
  if (name.endsWith(".ms")) return `${value} (${duration(number)})`;
  return name.endsWith("bytes") ? `${value} (${bytes(number)})` : value;
}
