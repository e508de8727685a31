// The addresses of the pages, and of the node that served them. A proxy may put a path before them all.

/** The node as this browser reaches it, without a slash at the end. This file is at `console/VERSION/` below it. */
export const HOME = new URL("../..", import.meta.url).href.slice(0, -1);

/** The address of a page; parameters that are null are left out, and a list is a parameter for each item. */
export function pageAddress(page, parameters = {}) {
  const given = Object.entries(parameters).flatMap(([name, values]) =>
    [values ?? []].flat().map((value) => [name, value]),
  );
  return `${HOME}/console/${page}${given.length ? `?${new URLSearchParams(given)}` : ""}`;
}

export const topicAddress = (topic, show) => pageAddress("topics", { topic, show });
export const recordAddress = (topic, partition, offset) =>
  pageAddress("topics", { topic, partition, offset, record: `${partition}:${offset}` });
export const groupAddress = (group) => pageAddress("groups", { group });
export const queueAddress = (queue, show) => pageAddress("queues", { queue, show });
export const nodeAddress = (node) => pageAddress("nodes", { node });
export const subjectAddress = (subject, version) => pageAddress("schemas", { subject, version });
