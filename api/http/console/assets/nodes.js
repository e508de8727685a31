// The nodes: version, role, disks and traffic of all of them, or the one that the address names with its settings.

import { nodeAddress, pageAddress } from "./addresses.js";
import { createChart, lastHour } from "./chart.js";
import { badge, element, pageHead, pane, show, trail } from "./elements.js";
import { CONTROLLER, keepLoaded, keepLoadedIfAllowed, meter, tiles } from "./figures.js";
import { bytes, count, rate } from "./format.js";
import { createTroubles, createVerdict, health } from "./health.js";
import { notice } from "./notices.js";
import { call, ifDenied, RequestError } from "./request.js";
import { createNodeSettings } from "./settings.js";
import { createTable } from "./table.js";
import { createTraffic } from "./traffic.js";

export const title = "Nodes";

const LOAD_MS = 5000;
const BUSY_HINT = "How full the node's core was in the last seconds. At 100%, clients wait";
const MEMORY_HINT = "The memory that the node uses, and the limit of its container or machine";
const DENIED = "The quorum, disks and traffic are not shown: they need DESCRIBE on the cluster.";
const CHARTS = [
  ["records_in_per_s", { title: "Records written per second", format: rate }],
  ["requests_per_s", { title: "Requests per second", format: rate }],
  ["bytes_in_per_s", { title: "Bytes written per second", format: bytes }],
  ["bytes_out_per_s", { title: "Bytes read per second", format: bytes }],
];

export function open(root, route) {
  const node = route.query.get("node");
  return node === null ? openList(root, route) : openNode(root, route, node);
}

/**
 * Returns `{quorum, nodes, unanswered}`. The nodes are the brokers, each with `role`, `version`, `directories`, `busy`,
 * `memory` and `isStateKnown`. `quorum` is null if the user may not see it.
 * `denials` has the page's denied operations with their errors. A node logs each denial, so they are not sent again.
 */
async function readNodes(signal, denials) {
  async function ask(operation, values = {}) {
    if (denials.has(operation)) throw denials.get(operation);
    return call(operation, values, { signal }).catch((error) => {
      if (error.status === 403) denials.set(operation, error);
      throw error;
    });
  }

  const list = (operation, values) => ask(operation, values).catch(ifDenied({ data: [], unanswered: [] }));
  const [brokers, quorum, disks, versions, rates] = await Promise.all([
    call("listKafkaBrokers", {}, { signal }),
    ask("getKraftQuorum").catch(ifDenied(null)),
    list("listKraftLogDirectories"),
    list("listKraftBrokerVersions"),
    list("listKraftBrokerRates", { seconds: 1 }),
  ]);
  const isStateKnown = !brokers.unanswered.includes(CONTROLLER);
  const unknown = { leaders_count: null, out_of_sync_replicas_count: null };
  const nodes = brokers.data.map((broker) => {
    const isIt = (one) => one.broker_id === broker.broker_id;
    const role = quorum ? roleOf(broker.broker_id, quorum) : "–";
    const directories = disks.data.find(isIt)?.log_directories;
    const memory = { used: rates.data.find(isIt)?.memory_used_bytes, limit: rates.data.find(isIt)?.memory_limit_bytes };
    return {
      ...broker,
      ...(isStateKnown ? {} : unknown),
      isStateKnown,
      role,
      directories,
      memory,
      busy: rates.data.find(isIt)?.busy_percent ?? null,
      version: versions.data.find(isIt)?.version ?? "–",
    };
  });
  return { quorum, nodes, unanswered: [brokers, disks, versions, rates].flatMap((answer) => answer.unanswered) };
}

function roleOf(id, { leader_id, voters }) {
  if (id === leader_id) return "controller";
  return voters.some((one) => one.node_id === id) ? "voter" : "observer";
}

function quorumTiles({ leader_id, term, voters, observers, wanted_voters, generation }) {
  return tiles([
    [
      "Controller",
      leader_id === null ? element("span", { class: "bad-text" }, "none") : `node ${leader_id}`,
      "The leader of the metadata quorum",
    ],
    ["Term", count(term), "The Raft term, which grows with each election"],
    ["Voters", count(voters.length)],
    [
      "Wanted voters",
      wanted_voters === 0 ? "manual" : count(wanted_voters),
      "The number of voters that automatic repair maintains",
    ],
    ["Observers", count(observers.length), "Running nodes that keep the metadata without a vote"],
    ["Recoveries", count(generation), "How often the quorum was recovered after it lost a majority of its voters"],
  ]);
}

function openList(root, route) {
  const denials = new Map();
  const problem = element("div");
  const figures = element("div");
  const verdict = createVerdict();
  const troubles = createTroubles();
  const table = createTable({
    label: "Nodes",
    identity: ["broker_id"],
    onOpen: (one) => route.go(nodeAddress(one.broker_id)),
    columns: [
      {
        title: "Node",
        cell: (one) => [
          element("a", { href: nodeAddress(one.broker_id) }, `node ${one.broker_id}`),
          " ",
          stateBadge(one),
        ],
        order: (one) => one.broker_id,
        width: "min(175px, 46vw)",
      },
      {
        title: "Role",
        cell: (one) => one.role,
        order: (one) => one.role,
        width: "min(100px, 22vw)",
        hint: "Every node is a broker. Voters elect one of them as the controller",
      },
      { title: "Version", cell: (one) => one.version, isWide: true, width: "85px", order: (one) => one.version },
      { title: "Address", cell: (one) => [`${one.host}:${one.port}`, " ", one.rack && badge(one.rack)], isWide: true },
      {
        title: "Leads",
        cell: (one) => count(one.leaders_count),
        isNumber: true,
        isWide: true,
        width: "65px",
        order: (one) => one.leaders_count,
        hint: "The number of partitions that this node leads",
      },
      {
        title: "Replicas",
        cell: (one) => count(one.replicas_count),
        isNumber: true,
        isWide: true,
        width: "85px",
        order: (one) => one.replicas_count,
      },
      {
        title: "Out of sync",
        cell: behindCell,
        isNumber: true,
        isWide: true,
        width: "100px",
        order: (one) => one.out_of_sync_replicas_count,
        hint: "Replicas that are not in sync",
      },
      {
        title: "Busy",
        cell: busyCell,
        isNumber: true,
        isWide: true,
        width: "65px",
        order: (one) => one.busy ?? -1,
        hint: BUSY_HINT,
      },
      {
        title: "Memory",
        cell: memoryCell,
        isNumber: true,
        isWide: true,
        width: "150px",
        order: (one) => one.memory.used ?? -1,
        hint: MEMORY_HINT,
      },
      {
        title: "Disk",
        cell: (one) => diskCell(one.directories),
        width: "min(200px, 30vw)",
        hint: "Space used, over all log directories",
      },
    ],
  });

  async function load(signal) {
    const { quorum, nodes, unanswered } = await readNodes(signal, denials);
    show(figures, quorum ? quorumTiles(quorum) : notice("", DENIED));
    table.setRows(nodes);
    return unanswered;
  }

  const charts = createCharts(() => true);
  show(
    root,
    pageHead(title),
    problem,
    verdict.root,
    figures,
    element("div", { class: "pane" }, table.root),
    troubles.root,
    charts.root,
  );
  const loading = keepLoaded(problem, load, LOAD_MS);
  const unsubscribe = health.subscribe((state) => {
    if (state === null) return;
    verdict.root.classList.toggle("is-stale", Boolean(state.error));
    if (!state.error) verdict.showState(state);
    troubles.showState(state);
  });
  return () => [loading.end, charts.end, unsubscribe].forEach((end) => end());
}

function openNode(root, route, id) {
  const denials = new Map();
  const problem = element("div");
  const figures = element("div");
  const addresses = element("dl", { class: "facts" });
  const disks = createTable({
    label: "Disks",
    identity: ["path"],
    empty: "The node does not respond",
    columns: [
      { title: "Log directory", cell: (one) => element("code", { title: one.path }, one.path) },
      { title: "Replicas", cell: (one) => count(one.replicas_count), isNumber: true, isWide: true, width: "85px" },
      { title: "Records", cell: (one) => bytes(one.size_bytes), isNumber: true, isWide: true, width: "110px" },
      { title: "File system", cell: (one) => bytes(one.total_bytes), isNumber: true, isWide: true, width: "110px" },
      { title: "Space", cell: (one) => diskCell([one]), width: "min(210px, 30vw)" },
    ],
  });

  const disksPane = pane("Disks", disks.root);

  async function load(signal) {
    const { quorum, nodes, unanswered } = await readNodes(signal, denials);
    const node = nodes.find((one) => String(one.broker_id) === id);
    if (!node) throw new RequestError(404, { message: `The cluster has no node ${id}.` });
    const facts = [
      ["State", stateBadge(node)],
      ["Role", node.role],
      ["Version", node.version],
      ["Rack", node.rack ?? "–"],
    ];
    show(
      figures,
      tiles([
        ...facts,
        ["Busy", busyCell(node), BUSY_HINT],
        ["Memory", memoryCell(node), MEMORY_HINT],
        ["Leads", count(node.leaders_count)],
        ["Replicas", count(node.replicas_count)],
        ["Out of sync", behindCell(node), "Replicas that are not in sync"],
      ]),
      !quorum && notice("", DENIED),
    );
    const listeners = [...Object.entries(node.listeners), ["HTTP", node.http], ["Peers", node.peer]];
    show(
      addresses,
      listeners.map(([name, at]) => [
        element("dt", {}, name),
        element("dd", { class: "mono" }, `${at.host}:${at.port}`),
      ]),
    );
    disks.setRows(node.directories ?? []);
    disksPane.hidden = !quorum;
    return unanswered.filter((name) => name === CONTROLLER || name === `broker ${id}`);
  }

  const charts = createCharts((series) => String(series.id) === id);
  const settings = createNodeSettings(id);
  route.setTitle(`Node ${id}`);
  show(
    root,
    pageHead(trail(title, pageAddress("nodes"), `node ${id}`)),
    problem,
    figures,
    addresses,
    disksPane,
    charts.root,
    pane("Settings", settings.root),
  );
  const loading = keepLoaded(problem, load, LOAD_MS);
  return () => [loading, charts, settings].forEach((one) => one.end());
}

function createCharts(isShown) {
  const traffic = createTraffic();
  const charts = CHARTS.map(([name, options]) => [name, createChart(options)]);
  const root = element(
    "div",
    { class: "pair" },
    charts.map(([, chart]) => chart.root),
  );

  async function load(signal) {
    await traffic.load(signal);
    for (const [name, chart] of charts) {
      const series = traffic.byNode(name).filter(isShown);
      chart.root.hidden = series.every(({ points }) => points.length === 0);
      chart.setSeries(series, lastHour(series));
    }
  }

  return { root, end: keepLoadedIfAllowed(root, load, LOAD_MS).end };
}

function stateBadge(node) {
  if (!node.isStateKnown) return badge("unknown", "warning");
  if (node.is_fenced) return badge("offline", "bad");
  return node.is_draining ? badge("stopping", "warning") : badge("online", "good");
}

function behindCell({ out_of_sync_replicas_count: behind }) {
  return element("span", { class: behind > 0 && "warning-text" }, count(behind));
}

function busyCell({ busy }) {
  return busy === null
    ? "–"
    : element("span", { class: busy > 90 ? "bad-text" : busy > 60 && "warning-text" }, `${Math.round(busy)}%`);
}

/** Shows MiB, as `kraft status` does, because the limits of containers are set in that unit. */
function memoryCell({ memory: { used, limit } }) {
  const mib = (size) => count(Math.floor(size / 2 ** 20));
  return used && limit
    ? element("span", { class: used > 0.85 * limit && "bad-text" }, `${mib(used)}/${mib(limit)} MiB`)
    : "–";
}

function diskCell(directories) {
  if (!directories) return "–";
  const failed = directories.filter((one) => one.is_offline);
  if (failed.length) return badge(`${failed.map((one) => one.path).join(", ")} failed`, "bad");
  const known = directories.filter((one) => one.total_bytes !== null && one.usable_bytes !== null);
  const sum = (name) => known.reduce((all, one) => all + one[name], 0);
  return known.length ? meter(1 - sum("usable_bytes") / sum("total_bytes"), `${bytes(sum("usable_bytes"))} free`) : "–";
}
