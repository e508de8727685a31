// The settings of a topic, a queue or a node, each with its meaning: the changed and the common ones first, those without effect folded away.

import { changeOf } from "./consequences.js";
import { openForm, Question } from "./dialog.js";
import { badge, element, field, searchBox, select, show } from "./elements.js";
import { checkbox, labelled, textInput, watchEdits } from "./form.js";
import { bytes, counted, exactDuration } from "./format.js";
import { announce, attempt } from "./notices.js";
import { prose } from "./prose.js";
import { call } from "./request.js";
import { unitOf, withoutUnit } from "./units.js";

const SPREAD_MS = 1000;
const FOR_ALL_NODES = "DYNAMIC_DEFAULT_BROKER_CONFIG";
const FOR_ONE_NODE = "DYNAMIC_BROKER_CONFIG";
const NUMBERS = ["INT", "LONG", "SHORT", "DOUBLE"];
const UNIT_HINTS = {
  "ms": "You can add a unit, as in 90s, 12h or 30d.",
  "bytes": "You can add a unit, as in 500MB or 1GiB.",
  "bytes/s": "You can add a unit, as in 50MB or 10MiB/s.",
};
const CHOICES = { "share.order": ["none", "key"] };
const NAMES_IN_CODE = {
  "share.delivery.count.limit": "max_deliveries",
  "share.retry.delays.ms": "retry_delays_s",
  "share.rate.limit": "rate_limit",
  "share.order": "order",
  "share.urgent.topics": "urgent_topic",
};
const SOURCES = {
  PRESET_CONFIG: "preset",
  STATIC_BROKER_CONFIG: "node's file",
  DYNAMIC_DEFAULT_BROKER_CONFIG: "all nodes",
  DYNAMIC_BROKER_CONFIG: "node",
};

// Each returns `{root, end}`.

export function createTopicSettings(topic, actions) {
  return createSettings({
    actions,
    scopes: [{ source: "DYNAMIC_TOPIC_CONFIG", operation: "updateKafkaTopicConfigBatch", parameters: { topic } }],
    common: [
      "cleanup.policy",
      "retention.ms",
      "retention.bytes",
      "min.insync.replicas",
      "max.message.bytes",
      "compression.type",
    ],
    read: async (signal) =>
      (await call("listKafkaTopicConfigs", { topic }, { signal })).data.filter((one) => one.topic_name === topic), // "-" also stands for all topics
  });
}

export function createQueueSettings(group, actions) {
  const source = "DYNAMIC_GROUP_CONFIG";
  return createSettings({
    actions,
    scopes: [{ source, operation: "updateKafkaGroupConfigBatch", parameters: { group } }],
    common: [
      "share.delivery.count.limit",
      "share.retry.delays.ms",
      "share.record.lock.duration.ms",
      "share.rate.limit",
      "share.order",
      "share.urgent.topics",
      "errors.deadletterqueue.topic.name",
    ],
    async read(signal) {
      const { data } = await call("listKafkaGroupConfigs", { group }, { signal });
      return data
        .filter((one) => !one.name.startsWith("consumer."))
        .map((one) => ({ ...one, is_default: one.source !== source }));
    },
  });
}

export function createNodeSettings(broker_id) {
  return createSettings({
    scopes: [
      {
        text: "All nodes",
        source: FOR_ALL_NODES,
        operation: "updateKafkaClusterConfigs",
        parameters: {},
      },
      {
        text: `Node ${broker_id} only`,
        source: FOR_ONE_NODE,
        operation: "updateKafkaBrokerConfigs",
        parameters: { broker_id },
      },
    ],
    common: [
      "auto.create.topics.enable",
      "num.partitions",
      "default.replication.factor",
      "min.insync.replicas",
      "log.retention.ms",
      "message.max.bytes",
    ],
    isLong: true,
    readOnlyReason: "To change a read-only setting, edit the node's configuration file, and restart the node.",
    read: async (signal) => (await call("listKafkaBrokerConfigs", { broker_id }, { signal })).data,
  });
}

/** `scopes`: where a value can be set, the nearest last. `isLong`: the read-only and all other settings are folded away too. */
function createSettings({ scopes, common, isLong = false, readOnlyReason = null, actions = [], read }) {
  const ending = new AbortController();
  const place = element("div", { class: "settings" }, element("p", { class: "muted" }, "Loading…"));
  const search = searchBox("Search settings", "", showSections);
  const opened = new Map(isLong ? [] : [["Other", true]]).set("Changed", true).set("Common", true);
  let settings = null;

  function sectionOf(one) {
    if (!one.is_default) return isLong && one.is_read_only ? "Set at the start" : "Changed";
    if (one.has_effect === false) return "No effect";
    return common.includes(one.name) ? "Common" : "Other";
  }

  function showSections() {
    if (settings === null) return;
    const wanted = search.value.trim().toLowerCase();
    const found = Map.groupBy(
      settings.filter((one) =>
        `${one.name} ${NAMES_IN_CODE[one.name] ?? ""} ${one.documentation}`.toLowerCase().includes(wanted),
      ),
      sectionOf,
    );
    found.get("Common")?.sort((one, other) => common.indexOf(one.name) - common.indexOf(other.name));
    const sections = ["Changed", "Common", "Set at the start", "Other", "No effect"]
      .filter((name) => found.has(name))
      .map((name) =>
        element(
          "details",
          {
            open: wanted !== "" || opened.get(name),
            ontoggle: ({ target }) => wanted === "" && opened.set(name, target.open),
          },
          element(
            "summary",
            {},
            element("b", {}, name),
            element("small", {}, counted(found.get(name).length, "setting")),
          ),
          element("table", { "aria-label": `${name} settings` }, element("tbody", {}, found.get(name).map(rowOf))),
        ),
      );
    show(place, sections.length ? sections : element("p", { class: "muted" }, "No setting matches."));
  }

  function rowOf(one) {
    const edit = async () => (await change(one, scopes, read)) && reload();
    const source =
      one.source === scopes.at(-1).source
        ? badge("set here", "good")
        : SOURCES[one.source] && badge(SOURCES[one.source]);
    const value = one.is_sensitive ? "hidden" : valueText(one.name, one.value);
    return element(
      "tr",
      {},
      element(
        "th",
        { scope: "row" },
        element(
          "code",
          {},
          one.name.split(/(?<=\.)/).map((word) => [word, element("wbr")]),
        ),
        nameInCode(one.name),
      ),
      element(
        "td",
        {},
        value || element("span", { class: "muted" }, "none"),
        " ",
        source,
        one.future_preset && element("p", { class: "muted" }, `The first worker makes it ${one.future_preset}.`),
      ),
      element(
        "td",
        { class: "wide muted" },
        prose(one.documentation),
        one.warning && one.warning !== one.documentation && element("p", { class: "warning-text" }, one.warning),
      ),
      element(
        "td",
        { class: "end" },
        one.is_read_only
          ? element("small", { title: readOnlyReason }, "read-only")
          : element(
              "button",
              { type: "button", class: "plain", "aria-label": `Change ${one.name}`, onclick: edit },
              "Change",
            ),
      ),
    );
  }

  function load() {
    return attempt(place, async () => {
      settings = await read(ending.signal);
      showSections();
    });
  }

  /** The node that is asked may learn of a change a moment after the one that took it. */
  function reload() {
    load();
    setTimeout(load, SPREAD_MS);
  }

  load();
  return {
    root: element(
      "div",
      { class: "pane" },
      element("div", { class: "toolbar" }, search, element("div", { class: "actions" }, actions)),
      readOnlyReason && element("small", {}, readOnlyReason),
      place,
    ),
    end: () => ending.abort(),
  };
}

/** The argument of Python's `Queue` for a setting, if it has one. */
const nameInCode = (name) =>
  NAMES_IN_CODE[name] &&
  element(
    "p",
    { class: "muted" },
    "Python: ",
    element("code", {}, NAMES_IN_CODE[name]),
    name.endsWith(".ms") && " (seconds there, ms here)",
  );

function change(setting, scopes, readSettings) {
  const { name, value, documentation, warning } = setting;
  const own = scopes.find((one) => one.source === setting.source);
  const scope = select(
    {},
    scopes.map((one) => [one.source, one.text]),
    own?.source,
  );
  const byDefault = setting.synonyms.find((one) => one.source !== own?.source)?.value ?? null;
  const choices = setting.type === "BOOLEAN" ? ["true", "false"] : CHOICES[name];
  const input = choices
    ? select({ autofocus: true }, [...new Set([value ?? "", ...choices])], value ?? "")
    : textInput({
        value: value ?? "",
        autofocus: true,
        inputMode: NUMBERS.includes(setting.type) && !unitOf(name) ? "numeric" : "text",
      });
  const reading = element("small");
  const isEdited = watchEdits(input);
  const typedValue = () => (isEdited() ? withoutUnit(name, input.value) : (value ?? ""));
  const unitHint = NUMBERS.includes(setting.type) && unitOf(name) ? UNIT_HINTS[unitOf(name)] : "";
  const useDefault = checkbox({ onchange: () => (input.disabled = scope.disabled = useDefault.checked) });
  input.addEventListener("input", showReading);
  showReading();

  /** Shows how the value is understood. */
  function showReading() {
    const understood = valueText(name, typedValue());
    show(reading, understood === input.value ? unitHint : understood);
  }

  const chosenScope = () => (useDefault.checked ? own : scopes[scope.selectedIndex]);
  const alteration = () => ({
    data: [useDefault.checked ? { name, operation: "DELETE" } : { name, value: typedValue() }],
  });

  /** Asks if the change would replace a value that the user has not seen. */
  async function checkUnchanged() {
    const present = (await readSettings()).find((one) => one.name === name)?.value ?? null;
    if (present !== value)
      throw new Question(`Someone has changed ${name} to “${present ?? ""}” meanwhile.`, {
        label: "Replace that value",
      });
  }

  async function submit(_plan, { isAccepted }) {
    if (setting.is_sensitive && !useDefault.checked && !isEdited())
      throw new Error("The present value is hidden. Enter a new one, or cancel to keep it.");
    if (!isAccepted) await checkUnchanged();
    await call(chosenScope().operation, chosenScope().parameters, { body: alteration() }).catch((error) => {
      const isNumber = /^-?\d+$/.test(typedValue());
      throw error.status === 400 && unitHint && !isNumber ? new Error(`${error.message}. ${unitHint}`) : error;
    });
    const caveat = chosenScope().source === FOR_ALL_NODES && (await describeOverrides(name));
    if (!caveat) return `${name} is changed.`;
    announce(`${name} is changed for all nodes, but ${caveat}`, "bad");
    return null;
  }

  return openForm({
    title: name,
    action: "Save",
    fields: [
      element("p", {}, prose(documentation)),
      nameInCode(name),
      warning && element("p", { class: "notice warning" }, warning),
      field("Value", input, reading),
      scopes.length > 1 && field("For", scope, "Most settings can only be set for all nodes."),
      element("p", { class: "muted" }, "Default: ", element("code", {}, valueText(name, byDefault) || "none")),
      own && labelled(useDefault, "Use the default"),
    ],
    changes: () => [changeOf(chosenScope().operation, chosenScope().parameters, alteration())],
    asksOnSubmit: true,
    nameIfDestructive: scopes[0].parameters.topic ?? scopes[0].parameters.group ?? name,
    submit,
  });
}

/** Says which online nodes have a value of their own, which hides the one for all nodes. Empty if none has. */
async function describeOverrides(name) {
  try {
    const { data } = await call("listKafkaAllBrokerConfigs");
    const overrides = data.filter((row) => row.name === name && row.source === FOR_ONE_NODE);
    return overrides.map((row) => `node ${row.broker_id} keeps its own value, ${row.value}`).join("; ");
  } catch (error) {
    return `it is not known whether a node keeps its own value: ${error.message}`;
  }
}

/** `604800000 (7 d)`: numbers with a unit are shown in a larger one too. */
function valueText(name, value) {
  const number = Number(value);
  if (value === null || value === "" || !Number.isInteger(number) || number < 1000) return value ?? "";
  if (number >= Number.MAX_SAFE_INTEGER) return "no limit";
  if (name.endsWith(".ms")) return `${value} (${exactDuration(number).replaceAll(" ", "\u00a0")})`;
  const size = bytes(number).replace(" ", "\u00a0");
  if (unitOf(name) === "bytes/s") return `${value} (${size}/s)`;
  return unitOf(name) === "bytes" ? `${value} (${size})` : value;
}
