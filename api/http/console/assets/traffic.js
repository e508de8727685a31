// The last hour of each node's traffic. After the first request only the new samples are asked for.

import { call } from "./request.js";

const HOUR_MS = 3_600_000;
const SPAN_MS = 5000;
const GAP_MS = 3 * SPAN_MS;

/** Returns `{load(signal), byNode(name), total(name)}`; `name` is a field of a sample, and the results are for charts. */
export function createTraffic() {
  const samples = new Map(); // by node
  let loadedAt = -Infinity;

  async function load(signal) {
    const began = performance.now();
    const seconds = Math.min(3600, Math.ceil((began - loadedAt) / 1000) + 15);
    const { data } = await call("listKraftBrokerRates", { seconds }, { signal });
    loadedAt = began;
    for (const { broker_id, samples: found } of data) {
      const kept = samples.get(broker_id) ?? [];
      const all = kept.concat((found ?? []).filter((one) => one.timestamp > (kept.at(-1)?.timestamp ?? 0)));
      samples.set(broker_id, all.filter((one) => one.timestamp > all.at(-1).timestamp - HOUR_MS));
    }
  }

  function byNode(name) {
    return [...samples].map(([id, ones]) => ({ id, name: `node ${id}`, points: withGaps(ones.map((one) => [one.timestamp, one[name]])) }));
  }

  /** Nodes end their samples at the same times. The newest sum is left out while a node that had the one before lacks it. */
  function total(name) {
    const sums = new Map();
    for (const one of [...samples.values()].flat()) {
      const at = Math.round(one.timestamp / SPAN_MS) * SPAN_MS;
      const [sum, nodes] = sums.get(at)?.slice(1) ?? [0, 0];
      sums.set(at, [at, sum + one[name], nodes + 1]);
    }
    const points = [...sums.values()].sort(([one], [other]) => one - other);
    if (points.at(-1)?.[2] < points.at(-2)?.[2]) points.pop();
    return withGaps(points);
  }

  return { load, byNode, total };
}

/** A node that was away draws no line across that time. */
function withGaps(points) {
  return points.flatMap((point, index) => {
    const [before] = points[index - 1] ?? point;
    return point[0] - before > GAP_MS ? [[before + 1, null], point] : [point];
  });
}
