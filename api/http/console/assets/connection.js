// Which node the page talks to: its own, and while that one does not respond, another one of the cluster.

import { HOME } from "./addresses.js";
import { createStore, repeat } from "./store.js";

const ASK_EVERY_MS = 5000;
const ANSWER_MS = 3000;

/** `node`: the address that requests go to, or null while no node answers. `home`: the one that served this page. */
export const connection = createStore({ home: HOME, node: HOME });

let others = [];
let search = null;

/** Takes the addresses that the API lists; a page that came over TLS uses no others. */
export function knowNodes(origins) {
  others = origins.filter(
    (one) => loopback(one) !== loopback(HOME) && (location.protocol === "http:" || one.startsWith("https:")),
  );
}

export const knownNodes = () => others;

/** `http://127.0.0.1:8082` as people call it. */
export function nameOf(origin) {
  return origin.replace(/^https?:\/\//, "");
}

/** Finds a node that answers, after one did not; null if there is none. All callers share one search. */
export function findNode() {
  search ??= look().finally(() => (search = null));
  return search;
}

async function look() {
  const { node } = connection.get();
  const preferred = [...new Set([HOME, node ?? HOME])];
  const asked = new Map([...new Set([...preferred, ...others])].map((one) => [one, isAlive(one)]));
  let found = null;
  for (const one of preferred) if (found === null && (await asked.get(one))) found = one;
  found ??= await Promise.any(
    [...asked].map(([one, answer]) => answer.then((alive) => (alive ? one : Promise.reject()))),
  ).catch(() => null);
  if (found !== node) connection.set({ home: HOME, node: found });
  return found;
}

async function isAlive(origin) {
  try {
    const response = await fetch(`${origin}/healthz`, { signal: AbortSignal.timeout(ANSWER_MS), cache: "no-store" });
    return response.ok || response.status === 429; // an overloaded node is there
  } catch {
    return false;
  }
}

/** Notices that the node is away also while nothing is asked, and returns to the page's own node. */
export function watchNodes() {
  return repeat(findNodeIfAway, ASK_EVERY_MS);
}

async function findNodeIfAway() {
  const { node } = connection.get();
  if (node !== HOME || !(await isAlive(node))) await findNode();
}

function loopback(origin) {
  return origin.replace("//localhost:", "//127.0.0.1:");
}
