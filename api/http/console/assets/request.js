// Requests to the HTTP API, with the user's login. A read goes on at another node if its own one is away.

import { HOME } from "./addresses.js";
import { connection, findNode, knowNodes, knownNodes, whenNodeIsLeft } from "./connection.js";
import { inConsoleWords } from "./error_words.js";
import { limitedBy, noteLimits } from "./limited_lists.js";
import { OPERATIONS } from "../operations.js"; // made by the node
import { createStore } from "./store.js";

const LOGIN = `kraft.login ${HOME}`; // a proxy may have other clusters below other paths
const OUTDATED_PASSWORD = "Your login is no longer accepted. Its password may have been changed, or its user deleted.";
const LOGIN_PROBE = "getKafkaCluster"; // every user may ask it
const ANSWER_MS = 60_000;
const ELECTION_MS = 10_000; // a read waits so long for a new leader, or for a proxy to choose another node
const PAUSE_MS = 500;
const JITTER_MS = 500;
const OVERLOAD_MS = 30_000; // a request is retried so long after 429, which leaves it time to end within ANSWER_MS
const WORK_MS = 10;
const SILENCE_MS = 35_000; // a node sends a keep-alive every 15 s, so two are missing
const PASSING = [0, 429, 502, 503, 504]; // no node, a busy one, no leader, a proxy without a node

/** `user`: who is logged in, or null. `refusal`: why the page needs a login now, or null. */
export const login = createStore({ user: null, refusal: null, ...JSON.parse(sessionStorage.getItem(LOGIN)) });

/** What the API answered instead, in the console's words; `status` is 0 if no node answered. */
export class RequestError extends Error {
  constructor(status, body) {
    super(inConsoleWords(body));
    this.name = "RequestError";
    this.status = status;
    this.body = body;
  }
}

/** Whether the same read may succeed later, without anything that the user must do. */
export const isPassing = (error) => PASSING.includes(error.status);

/**
 * `call("getKafkaTopic", {topic})` returns the answer. Parameters that the path does not name are the query, without
 * those that are null. A body is sent as JSON, unless it is text already. `parse` reads the answer, and `onHeaders` gets its headers.
 * `isRead`: it changes nothing, and is sent again if a node goes away.
 */
export async function call(operation, parameters = {}, { body, signal, isRead, parse = JSON.parse, onHeaders } = {}) {
  const timeout = AbortSignal.timeout(ANSWER_MS);
  const ending = signal ? AbortSignal.any([signal, timeout]) : timeout;
  const mayRepeat = isRead ?? methodOf(operation) === "GET";
  const onFailure = (error) => (mayRepeat ? failRead(error) : Promise.reject(error));
  const response = await send(operation, parameters, { body, mayRepeat, signal: ending }).catch(onFailure);
  noteLimits(operation, response.headers);
  onHeaders?.(response.headers);
  const text = await response.text().catch(onFailure);
  return text ? parse(text) : null;
}

/** Returns the JSON of a file that the node serves beside its operations. */
export function readDocument(address, signal) {
  return fetchAsUser(address, { signal })
    .then(checked)
    .then((response) => response.json())
    .catch(failRead);
}

/** For `catch` after a request whose part of a page may be left out: a user without the permission gets `fallback`. */
export const ifDenied = (fallback) => (error) => (error.status === 403 ? fallback : Promise.reject(error));

/**
 * Calls `onLines` with the JSON objects of an answer that may have no end, as they come; `onHeaders` first.
 * A stream that falls silent fails as a broken one does, because a proxy may keep a dead connection open.
 */
export async function stream(operation, parameters, { signal, onHeaders, onLines, parse }) {
  const silence = new AbortController();

  async function unlessSilent(waiting) {
    const timer = setTimeout(() => silence.abort(new DOMException("silent", "TimeoutError")), SILENCE_MS);
    try {
      return await waiting;
    } catch (error) {
      return failRead(silence.signal.reason ?? error);
    } finally {
      clearTimeout(timer);
    }
  }

  const ending = AbortSignal.any([signal, silence.signal]);
  const response = await unlessSilent(
    send(operation, parameters, { signal: ending, mayRepeat: true, accept: "application/x-ndjson" }),
  );
  onHeaders(response.headers);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let pieces = [];
  let pausedAt = performance.now();
  for (;;) {
    const { value, done } = await unlessSilent(reader.read());
    if (done) break;
    const lines = value.split("\n");
    pieces.push(lines[0]);
    if (lines.length === 1) continue; // a long record comes in many pieces
    lines[0] = pieces.join("");
    pieces = [lines.pop()];
    onLines(lines.filter(Boolean).map((line) => parse(line)));
    if (performance.now() - pausedAt > WORK_MS) {
      await new Promise((resolve) => setTimeout(resolve)); // the page stays quick; the node waits
      pausedAt = performance.now();
    }
  }
}

/** Throws the error of a read. The browser's errors for a silent or broken connection become passing ones. */
async function failRead(error) {
  if (error.name === "TimeoutError") throw new RequestError(0, { message: "The node has not responded in time." });
  if (!(error instanceof TypeError)) throw error;
  await findNode();
  throw new RequestError(0, { message: "The connection to the node was lost." });
}

export const methodOf = (operation) => OPERATIONS[operation][0];

/** The address of an operation, for `curl` and links. */
export function addressOf(operation, parameters = {}) {
  const left = { ...parameters };
  const path = OPERATIONS[operation][1].replace(/^[^/]/, "/v3/clusters/-/$&").replace(/\{(\w+)\}/g, (_, name) => {
    const value = left[name];
    delete left[name];
    if (/^\.\.?$/.test(value)) throw new Error(`A browser cannot request the name "${value}": use the command line.`);
    return encodeURIComponent(value);
  });
  const query = new URLSearchParams(Object.entries(left).filter(([, value]) => value !== null && value !== undefined));
  return query.size ? `${path}?${query}` : path;
}

let firstContact = null;

/**
 * Throws if the page needs a login. Nodes list each denied request under "Recently denied", except for `LOGIN_PROBE`.
 * So a page without a login sends that one first, and nothing else while it shows the login form.
 */
async function checkNeedsNoLogin() {
  await (firstContact ??= call(LOGIN_PROBE).catch(() => null));
  const { refusal } = login.get();
  if (refusal) throw new DOMException(refusal, "AbortError");
}

async function send(operation, parameters, { body, signal, mayRepeat, accept = "application/json" }) {
  if (!login.get().authorization && operation !== LOGIN_PROBE) await checkNeedsNoLogin();
  const method = methodOf(operation);
  const address = addressOf(operation, parameters);
  const { authorization } = login.get();
  const headers = { Accept: accept, ...loginHeaders(authorization) };
  if (body !== undefined) headers["Content-Type"] = "application/json";
  const options = { method, headers, body: typeof body === "object" ? JSON.stringify(body) : body };
  const patientUntil = performance.now() + ELECTION_MS;
  for (let tries = knownNodes().length + 2; ; tries--) {
    const node = connection.get().node ?? (await findNode());
    if (node === null) throw new RequestError(0, { message: "No node of the cluster responds." });
    // A read does not wait for a node that hangs. A change does, because only that node can report its outcome.
    const ending = AbortSignal.any([signal, mayRepeat && whenNodeIsLeft()].filter(Boolean));
    try {
      return await checked(await fetchPatiently(node + address, { ...options, signal: ending }));
    } catch (error) {
      const isOfProxy = error.status >= 500 && error.body.error_code === undefined;
      if (isOfProxy && !mayRepeat)
        throw new RequestError(error.status, {
          message: `A proxy responded with ${error.status}, so the change may or may not have been made. Check before you retry.`,
        });
      if (mayRepeat && (isOfProxy || [502, 503].includes(error.status)) && performance.now() < patientUntil) {
        await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
        tries++;
        continue;
      }
      if (error.status === 401) {
        const refusal = refusalOf(authorization, error);
        const isOfThisLogin = authorization === login.get().authorization;
        if (isOfThisLogin) keepLogin({ user: null, refusal, takesTokens: error.takesTokens });
        throw new DOMException(refusal, "AbortError"); // the login stands in the place of the page
      }
      if (!(error instanceof TypeError)) throw error; // TypeError: there is no answer
      await findNode();
      if (!mayRepeat)
        throw new RequestError(0, {
          message: `${node} disconnected before it responded, so the change may or may not have been made. Check before you retry.`,
        });
      if (tries <= 0) throw new RequestError(0, { message: `${node} closed the connection without a response.` });
    }
  }
}

/** Why the page needs a login, after a response with 401. A password that this tab has kept was right when it was typed. */
function refusalOf(authorization, error) {
  if (!authorization) return login.get().refusal ?? "Log in to see this page.";
  return authorization.startsWith("Basic ") ? OUTDATED_PASSWORD : error.message;
}

/** `fetch` that waits for `Retry-After` after a 429, and retries. A 429 has changed nothing, so that is safe for any method. */
async function fetchPatiently(address, options) {
  const until = performance.now() + OVERLOAD_MS;
  for (;;) {
    const response = await fetch(address, options);
    if (response.status !== 429) return response;
    const pauseMs = retryAfterMs(response);
    if (performance.now() + pauseMs > until) return response;
    await response.text(); // frees the connection
    await new Promise((resolve) => setTimeout(resolve, pauseMs)); // the next `fetch` throws if the signal has aborted
  }
}

/** The jitter keeps the clients that a node has refused together from returning together. */
const retryAfterMs = (response) =>
  1000 * (Number(response.headers.get("Retry-After")) || 1) + JITTER_MS * Math.random();

/** Sends what the caller made itself, with the user's login, and returns whatever answer comes; a 429 at once only with `retry: false`. */
export async function fetchAsUser(address, { retry = true, ...options } = {}) {
  const node = connection.get().node ?? (await findNode()) ?? HOME;
  return (retry ? fetchPatiently : fetch)(node + address, {
    ...options,
    headers: { ...loginHeaders(login.get().authorization), ...options.headers },
  });
}

async function checked(response) {
  if (response.ok) return response;
  const text = await response.text();
  let body;
  try {
    body = JSON.parse(text);
  } catch {
    body = { message: `${response.status} ${response.statusText}: ${text.slice(0, 300)}` }; // a proxy's answer
  }
  const error = new RequestError(response.status, body);
  error.retryAfterMs = response.status === 429 ? retryAfterMs(response) : null;
  error.takesTokens = (response.headers.get("WWW-Authenticate") ?? "").includes("Bearer");
  throw error;
}

/** With this header a node's 401 does not make the browser ask for a password itself. */
function loginHeaders(authorization) {
  return { "X-Requested-With": "XMLHttpRequest", ...(authorization ? { Authorization: authorization } : {}) };
}

/** Authentication `{user, password}` or `{token}`; throws the refusal. */
export async function logIn({ user, password, token }) {
  const octets = new TextEncoder().encode(`${user}:${password}`);
  const authorization = token ? `Bearer ${token}` : `Basic ${btoa(String.fromCharCode(...octets))}`;
  const node = connection.get().node ?? (await findNode());
  if (node === null) throw new RequestError(0, { message: "No node of the cluster responds." });
  await fetchPatiently(node + addressOf(LOGIN_PROBE), { headers: loginHeaders(authorization) })
    .then(checked)
    .catch(failRead);
  keepLogin({ user: token ? "token" : user, refusal: null, authorization, takesTokens: login.get().takesTokens });
}

/** A cluster that needs no login shows its pages again. */
export async function logOut() {
  const loggedOut = { user: null, refusal: "You are logged out.", takesTokens: login.get().takesTokens };
  keepLogin(loggedOut);
  const response = await fetchAsUser(addressOf(LOGIN_PROBE)).catch(() => null);
  if (response?.ok && login.get() === loggedOut) keepLogin({ ...loggedOut, refusal: null });
}

/** Before the tab goes to another node's address. A logout there could not reach the login that is stored for this one. */
export function forgetLogin() {
  sessionStorage.removeItem(LOGIN);
}

/** Only this tab has the login, and only until it is closed. */
function keepLogin(next) {
  if (next.authorization)
    sessionStorage.setItem(LOGIN, JSON.stringify({ user: next.user, authorization: next.authorization }));
  else sessionStorage.removeItem(LOGIN);
  limitedBy.set(null);
  login.set(next);
}

/** Learns of the nodes where the page can go on. */
export async function learnNodes(signal) {
  knowNodes((await call("getKafkaCluster", {}, { signal })).http_servers);
}
