// Which node the page talks to: its own, and while that one does not respond, another one of the cluster.
// It also notices when the figures of that node can't be current.

import { HOME } from "./addresses.js";
import { createStore, repeat } from "./store.js";

const ASK_EVERY_MS = 2000;
const ANSWER_MS = 3000;

/** `node`: the address that requests go to, or null while no node answers. `home`: the one that served this page. */
export const connection = createStore({ home: HOME, node: HOME });

/** Why the figures on the page may be old, or null if they are current. */
export const staleness = createStore(null);

let others = [];
let search = null;
let leaving = new AbortController();

/** A signal that aborts when the page switches to another node because the present one does not respond. */
export const whenNodeIsLeft = () => leaving.signal;

/** Takes the addresses that the API lists; a page that came over TLS uses no others. */
export function knowNodes(origins) {
  others = origins.filter(
    (one) => loopback(one) !== loopback(HOME) && (location.protocol === "http:" || one.startsWith("https:")),
  );
}

export const knownNodes = () => others;

/** The same address at the node that responds now, if it is one of the page's own node. */
export function atPresentNode(address) {
  return address.startsWith(`${HOME}/`) ? (connection.get().node ?? HOME) + address.slice(HOME.length) : address;
}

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
  if (found !== null && found !== node && (node === null || !(await asked.get(node)))) {
    leaving.abort(new TypeError("the node does not respond")); // as `fetch` fails without a response
    leaving = new AbortController();
  }
  return found;
}

/** Returns the reasons why a node is not ready, such as a missing quorum; null if it does not respond. */
async function probe(origin) {
  try {
    const response = await fetch(`${origin}/readyz`, { signal: AbortSignal.timeout(ANSWER_MS), cache: "no-store" });
    if (response.ok || response.status === 429) return []; // an overloaded node is there
    return (await response.json()).reasons ?? null; // a proxy's error has none
  } catch {
    return null;
  }
}

const isAlive = async (origin) => (await probe(origin)) !== null;

/** Notices that the node is away or not ready also while nothing is asked, and returns to the page's own node. */
export function watchNodes() {
  return repeat(checkNode, ASK_EVERY_MS);
}

async function checkNode() {
  const { node } = connection.get();
  const reasons = node === null ? null : await probe(node);
  if (reasons === null) staleness.set(`${nameOf(node ?? HOME)} does not respond`);
  else staleness.set(reasons.length > 0 ? `${nameOf(node)} is not ready (${reasons.join("; ")})` : null);
  if (reasons === null) await findNode();
  else if (node !== HOME) findNode(); // its wait for a node that hangs must not delay the next check
}

function loopback(origin) {
  return origin.replace("//localhost:", "//127.0.0.1:");
}
