// The last hour of each node's traffic. After the first request only the new samples are asked for.

import { call } from "./request.js";

const HOUR_MS = 3_600_000;
const SPAN_MS = 5000;
const POINTS_MAX = 90;

/** Returns `{load(signal), byNode(name), total(name, without?), silentIds()}`; `name` and `without` are fields of a sample, and the results are for charts. */
export function createTraffic() {
  const samples = new Map(); // by node
  let silent = []; // the nodes that did not answer
  let loadedAt = -Infinity;

  async function load(signal) {
    const began = performance.now();
    const seconds = Math.min(3600, Math.ceil((began - loadedAt) / 1000) + 15);
    const { data } = await call("listKraftBrokerRates", { seconds }, { signal });
    silent = data.filter((one) => one.samples === null).map((one) => one.broker_id);
    loadedAt = began;
    for (const { broker_id, samples: found } of data) {
      const kept = samples.get(broker_id) ?? [];
      const all = kept.concat((found ?? []).filter((one) => one.timestamp > (kept.at(-1)?.timestamp ?? 0)));
      samples.set(
        broker_id,
        all.filter((one) => one.timestamp > all.at(-1).timestamp - HOUR_MS),
      );
    }
  }

  const ending = (id, ones) => (silent.includes(id) && ones.length ? [[ones.at(-1).timestamp + 1, null]] : []);

  function byNode(name) {
    return [...samples].map(([id, ones]) => ({
      id,
      name: `node ${id}`,
      points: [...thinned(ones.map((one) => [one.timestamp, one[name]])), ...ending(id, ones)],
    }));
  }

  /** Nodes end their samples at the same times. The newest sum is left out while a node that had the one before lacks it. */
  function total(name, without) {
    const sums = new Map();
    for (const one of [...samples.values()].flat()) {
      const at = Math.round(one.timestamp / SPAN_MS) * SPAN_MS;
      const [sum, nodes] = sums.get(at)?.slice(1) ?? [0, 0];
      sums.set(at, [at, sum + one[name] - (one[without] ?? 0), nodes + 1]);
    }
    const points = [...sums.values()].sort(([one], [other]) => one - other);
    if (points.at(-1)?.[2] < points.at(-2)?.[2]) points.pop();
    return thinned(points);
  }

  return { load, byNode, total, silentIds: () => silent };
}

/** Averages, so that an hour is a line and not a band. A node that was away draws no line across that time. */
function thinned(points) {
  const stepMs = SPAN_MS * Math.ceil(points.length / POINTS_MAX);
  const endMs = points.at(-1)?.[0] + SPAN_MS / 2; // the newest average is of a whole step too
  const steps = [...Map.groupBy(points, ([ms]) => Math.floor((endMs - ms) / stepMs)).values()];
  return steps.flatMap((step, index) => {
    const point = [step.at(-1)[0], step.reduce((sum, [, value]) => sum + value, 0) / step.length];
    const [before] = steps[index - 1]?.at(-1) ?? step[0];
    return step[0][0] - before > 3 * SPAN_MS ? [[before + 1, null], point] : [point];
  });
}
