// One topic: its figures, and a tab each for its messages, consumers, partitions, schemas and settings.
//
// A tab is a function of `{topic, route, partitions, topicId}` that returns `{root, end}`. `partitions` is a store of
// the topic's partitions, and has `reload()`. `topicId` is a store too, which changes if the topic is recreated.

import { pageAddress, topicAddress } from "./addresses.js";
import { element, pageHead, show, tabs, trail } from "./elements.js";
import { copyBadge, keepLoaded, keepLoadedIfAllowed, mirroredCluster, tiles } from "./figures.js";
import { bytes, count, counted, rate } from "./format.js";
import { notice } from "./notices.js";
import { call } from "./request.js";
import { createTopicSettings } from "./settings.js";
import { createStore } from "./store.js";
import { deleteTopic, emptyTopic } from "./topic_changes.js";
import { createConsumersTab } from "./topic_consumers.js";
import { createMessagesTab } from "./topic_messages.js";
import { createPartitionsTab, troubleBadge } from "./topic_partitions.js";
import { createSchemaTab } from "./topic_schemas.js";

const PARTITIONS_MS = 5000;
const LOOKS_KEPT = 7;
const TABS = new Map([
  ["messages", ["Records", createMessagesTab]],
  ["consumers", ["Consumers", createConsumersTab]],
  ["partitions", ["Partitions", createPartitionsTab]],
  ["schema", ["Schema", createSchemaTab]],
  ["settings", ["Settings", createSettingsTab]],
]);

export function openTopic(root, route, topic) {
  const problem = element("div");
  const trouble = element("span");
  const scheduled = element("small");
  const readOnly = element("div");
  const figures = element("div", { class: "is-small" });
  const place = element("div", { class: "tab" });
  const partitions = { ...createStore(null), reload: () => loading.now() };
  const topicId = createStore(null);
  let looks = []; // {at, written}
  let tab = null;
  let shownSource; // the notice stays while it holds, so that its command can be copied

  async function load(signal) {
    const [{ data, unanswered }, about] = await Promise.all(
      ["listKafkaPartitions", "getKafkaTopic"].map((name) => call(name, { topic }, { signal })),
    );
    const isKnown = data.every((one) => one.high_watermark !== null);
    const sum = (name) => data.reduce((all, one) => all + (one[name] ?? 0), 0);
    const now = isKnown ? { at: performance.now(), written: sum("high_watermark") } : null;
    const [first] = (looks = now ? [...looks, now].slice(-LOOKS_KEPT) : []);
    const perSecond =
      looks.length > 1 ? Math.max(0, ((now.written - first.written) * 1000) / (now.at - first.at)) : null;
    show(trouble, copyBadge(about), about.mirror_source && " ", troubleBadge(data));
    if (about.mirror_source !== shownSource) show(readOnly, about.mirror_source && readOnlyNotice(about));
    shownSource = about.mirror_source;
    showFigures(
      data,
      isKnown ? now.written - sum("log_start_offset") : null,
      isKnown ? sum("size_bytes") : null,
      perSecond,
    );
    topicId.set(about.topic_id);
    partitions.set(data);
    return unanswered;
  }

  /** This is loaded by itself, because the page must also work while a coordinator of schedules is missing. */
  async function showSchedules(signal) {
    const { data } = await call("countKraftSchedules", {}, { signal });
    const own = data.find((row) => row.topic_name === topic);
    const overdue = own?.overdue_count ? `, ${count(own.overdue_count)} overdue` : "";
    const text = `${counted(own?.pending_count ?? 0, "pending schedule")}${overdue}`;
    if (text !== scheduled.textContent)
      show(scheduled, element("a", { href: pageAddress("schedules", { topic }) }, text));
  }

  function showFigures(data, offsets, size, perSecond) {
    const isStored = data?.some((one) => one.remote);
    const inStore = (name) =>
      bytes(size === null ? null : data.reduce((all, one) => all + (one.remote?.[name] ?? 0), 0));
    show(
      figures,
      tiles([
        ["Partitions", count(data?.length)],
        ["Replicas", count(data?.[0]?.replica_ids.length)],
        [
          "Offsets",
          count(offsets),
          "The offsets from the first record to the last, including those that compaction removed",
        ],
        [isStored ? "On disk" : "Size", bytes(size), "The size of one replica"],
        ...(isStored
          ? [
              ["Remote", inStore("size_bytes"), "In remote storage"],
              ["To upload", inStore("waiting_bytes"), "Not in remote storage yet"],
            ]
          : []),
        ["Records/s", rate(perSecond), "Records written per second, in the last 30 seconds"],
      ]),
    );
  }

  function showTab(name) {
    tab?.end();
    tab = TABS.get(name)[1]({ topic, route, partitions, topicId });
    show(place, tab.root);
  }

  function chooseTab(name) {
    const shown = name === "messages" ? null : name;
    if (shown !== route.query.get("show")) route.advance({ show: shown });
    showTab(name);
  }

  const chosen = TABS.has(route.query.get("show")) ? route.query.get("show") : "messages";
  const head = pageHead(trail("Topics", pageAddress("topics"), topic));
  head.firstChild.after(trouble, scheduled);
  const links = [...TABS].map(([name, [text]]) => [name, text, topicAddress(topic, name)]);
  route.setTitle(topic);
  showFigures();
  show(
    root,
    head,
    problem,
    readOnly,
    element("div", { class: "tab-bar" }, tabs("Topic", links, chosen, chooseTab), figures),
    place,
  );
  const loading = keepLoaded(problem, load, PARTITIONS_MS);
  const schedulesLoading = keepLoadedIfAllowed(scheduled, showSchedules, PARTITIONS_MS, { name: "Schedules" });
  route.keep({ show: chosen === "messages" ? null : chosen });
  showTab(chosen);
  return () => {
    loading.end();
    schedulesLoading.end();
    tab.end();
  };
}

function readOnlyNotice(about) {
  const cluster = mirroredCluster(about);
  const code = (text) => element("code", {}, text);
  const text =
    cluster === undefined
      ? ["Read-only until ", code("kraft restore"), " has finished."]
      : ["A mirror of cluster ", code(cluster), ", read-only until ", code("kraft mirror promote"), "."];
  return notice("warning", element("span", {}, text));
}

function createSettingsTab({ topic, route, partitions }) {
  const empty = async () => (await emptyTopic(topic)) && partitions.reload();
  const remove = async () => (await deleteTopic(topic)) && route.go(pageAddress("topics"));
  const button = (text, act) => element("button", { type: "button", class: "danger", onclick: act }, text);
  return createTopicSettings(topic, [button("Delete records", empty), button("Delete topic", remove)]);
}
