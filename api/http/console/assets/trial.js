// A form that sends one operation of the API and shows the answer, and the same as a `curl` command.

import { HOME } from "./addresses.js";
import { copyButton } from "./clipboard.js";
import { authorityField, authorityFile, curlAccess, quoted } from "./commands.js";
import { connection } from "./connection.js";
import { openForm } from "./dialog.js";
import { element, field, select, show } from "./elements.js";
import { textInput } from "./form.js";
import { indented, isJson } from "./json_text.js";
import { errorNotice, notice } from "./notices.js";
import { prose } from "./prose.js";
import { fetchAsUser } from "./request.js";
import { plainType, resolve, sampleOf } from "./schema_text.js";

const SHOWN_MAX = 200_000;
const JSON_TYPE = "application/json";
const TEXT_BODIES = /\/(lines|webhook)$/; // these take any bytes, and so also text
/** The fields of a body that name a topic, group, user or node, or hold a secret. */
const NAMING =
  /topic|group|subject|path|^refs?$|resource_name|user|principal|owner|replicas$|broker|node|leader|password|verifiers/;

/** For `JSON.stringify`: empties those fields of an example, because its names may be real. */
function withoutNames(key, value) {
  if (!NAMING.test(key) || typeof value === "boolean") return value;
  if (typeof value === "string") return "";
  if (Array.isArray(value)) return [];
  return typeof value === "object" ? {} : null;
}

/** `signal` aborts when the user leaves the page. */
export function createTrial(operation, document, signal) {
  const isWrite = operation["x-changes-state"] === true;
  const parameters = (operation.parameters ?? [])
    .map((one) => resolve(one, document))
    .map((one) => ({ ...one, input: inputOf(one) }));
  const [mediaType, content] = bodyOf(operation);
  const example =
    content && (content.example ?? (mediaType.endsWith("json") ? sampleOf(content.schema, document) : ""));
  const text = typeof example === "string" ? example : JSON.stringify(example, withoutNames, 2);
  const isBinary = Boolean(content) && !mediaType.endsWith("json") && !TEXT_BODIES.test(operation.path);
  const obstacle = obstacleOf(operation, content, isBinary);
  const file = isBinary && textInput({ value: "body.bin", required: true });
  const body =
    content &&
    !isBinary &&
    element("textarea", {
      rows: Math.min(14, text.split("\n").length + 1),
      spellcheck: "false",
      value: text,
      "aria-label": "Body",
    });
  const command = element("pre", { class: "command" });
  const answer = element("div", { role: "status" });
  const button = element(
    "button",
    { class: "primary", onclick: (event) => event.detail > 1 && event.preventDefault() },
    isWrite ? "Send: this changes the cluster" : "Send",
  );
  let receiving = null;
  const stop = element("button", { type: "button", hidden: true, onclick: () => receiving.abort() }, "Stop");

  function request() {
    const at = (place) => parameters.filter((one) => one.in === place && one.input.value !== "");
    const path = operation.path.replace(/\{(\w+)\}/g, (_, name) =>
      encodeURIComponent(parameters.find((one) => one.name === name)?.input.value ?? ""),
    );
    const query = new URLSearchParams(at("query").map((one) => [one.name, one.input.value]));
    const headers = Object.fromEntries(at("header").map((one) => [one.name, one.input.value]));
    if (content) headers["Content-Type"] = mediaType;
    return {
      address: query.size ? `${path}?${query}` : path,
      options: { method: operation.method, headers, body: body ? body.value : undefined },
    };
  }

  /** An empty part of the path would name another operation. So would a dot, which curl and browsers drop. */
  const unusableParts = () => asked.filter((one) => one.in === "path" && !one.input.validity.valid);

  function copiedText() {
    const [unusable] = unusableParts();
    if (!unusable) return commandText();
    unusable.input.reportValidity();
    throw new Error(`enter a name for ${unusable.name} first`);
  }

  /** Until the path is complete, the text is only a comment for the shell, because it can be copied by hand too. */
  function commandText() {
    const missing = unusableParts().map((one) => one.name);
    if (missing.length > 0) return `# Enter ${missing.join(" and ")} to get the command.`;
    const { address, options } = request();
    const parts = [
      "curl -sS",
      operation.path.endsWith(":stream") && "-N",
      ...curlAccess(),
      options.method !== (content ? "POST" : "GET") && `-X ${options.method}`,
      quoted((connection.get().node ?? HOME) + address),
      ...Object.entries(options.headers).map(([name, value]) => `-H ${quoted(`${name}: ${value}`)}`),
      body && `--data-raw ${quoted(options.body)}`,
      file && `--data-binary ${quoted(`@${file.value}`)}`,
    ];
    return parts.filter(Boolean).join(" ");
  }

  function showCommand() {
    show(command, commandText());
  }

  /** Shows the response as it comes, because a stream has no end. Returns its status and text. */
  async function exchange({ address, options }) {
    receiving = new AbortController();
    const began = performance.now();
    // A change is never abandoned, because its outcome would then be unknown.
    const ending = isWrite ? receiving.signal : AbortSignal.any([signal, receiving.signal]);
    const shown = element("pre", { tabindex: "0", "aria-label": "Response", hidden: true });
    let received = "";
    button.disabled = true;
    stop.hidden = isWrite;
    show(answer);
    try {
      const response = await fetchAsUser(address, { ...options, signal: ending, retry: false });
      const status = `${response.status} ${response.statusText}`;
      const took = `${status} · ${Math.round(performance.now() - began)} ms`;
      show(answer, element("p", { class: response.ok ? "good-text" : "bad-text" }, took), shown);
      const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
      while (reader && received.length <= SHOWN_MAX) {
        const { value, done } = await reader.read();
        if (done) break;
        received += value;
        show(shown, received.slice(0, SHOWN_MAX)).hidden = false;
      }
      if (received.length > SHOWN_MAX)
        answer.append(element("small", {}, "This is only the beginning of the response."));
      else if (isJson(received)) show(shown, indented(received));
      return { isOk: response.ok, status, received };
    } finally {
      receiving.abort();
      button.disabled = false;
      stop.hidden = true;
    }
  }

  /** For a destructive request, the user types the name of its first object, such as its topic. */
  function confirmAndSend(sent) {
    const { method, body } = sent.options;
    const change = { method, path: sent.address, body: body && isJson(body) ? body : undefined };
    return openForm({
      title: operation.summary,
      action: "Send",
      nameIfDestructive: asked.find((one) => one.in === "path")?.input.value ?? operation.operationId,
      fields: [
        element("p", {}, "This request goes to the real cluster, and the console cannot undo it."),
        element("pre", { class: "wrapped" }, `${method} ${sent.address}\n${body ?? ""}`.trim()),
      ],
      changes: () => [change],
      sendsInvalid: true,
      async submit() {
        const { isOk, status, received } = await exchange(sent);
        if (!isOk) throw new Error(`${status}: ${received}`);
        return `${operation.method} ${sent.address}: ${status}`;
      },
    });
  }

  function send(event) {
    event.preventDefault();
    if (obstacle) return;
    if (isWrite) return confirmAndSend(request());
    exchange(request()).catch((error) => error.name === "AbortError" || answer.append(errorNotice(error)));
  }

  const asked = parameters.filter((one) => one.name !== "cluster_id"); // always this one
  const inputs = asked.map((one) =>
    field([one.name, one.required && element("small", {}, " needed")], one.input, prose(one.description)),
  );
  const form = element(
    "form",
    { class: "trial", onsubmit: send, oninput: showCommand },
    inputs.length > 0 && element("div", { class: "columns" }, inputs),
    body && field(["Body ", element("small", {}, mediaType)], body),
    file && field(["File with the body ", element("small", {}, mediaType)], file),
    content?.schema &&
      mediaType.endsWith("json") &&
      element(
        "details",
        {},
        element("summary", {}, "All fields of the body"),
        element("pre", { tabindex: "0" }, plainType(content.schema, document)),
      ),
    authorityField(signal),
    command,
    obstacle && notice("", `${obstacle} Copy the command, and run it in a shell.`),
    element("div", { class: "toolbar" }, !obstacle && button, stop, copyButton("Copy command", "Command", copiedText)),
    answer,
  );
  for (const store of [connection, authorityFile]) signal.addEventListener("abort", store.subscribe(showCommand));
  return form;
}

/** Why the form can't send this operation, or null. */
function obstacleOf(operation, content, isBinary) {
  if (content && operation.method === "GET") return "A browser can't send a GET request with a body.";
  return isBinary ? "This form can't send a binary body." : null;
}

/** The media type and the content of the body; JSON if the operation takes it. */
function bodyOf(operation) {
  const contents = Object.entries(operation.requestBody?.content ?? {});
  return contents.find(([mediaType]) => mediaType === JSON_TYPE) ?? contents[0] ?? [null, null];
}

/** A name in the path starts empty, because that of the example may be real. */
function inputOf({ name, schema = {}, required, example, in: place }) {
  const hint = schema.default === undefined ? "" : String(schema.default);
  if (schema.type === "boolean") return select({ name }, [["", hint && `default: ${hint}`], "true", "false"], "");
  if (schema.enum)
    return select({ name, required: place === "path" }, [["", hint && `default: ${hint}`], ...schema.enum], "");
  if (place !== "path") return textInput({ name, required: Boolean(required), placeholder: hint });
  return textInput({
    name,
    value: name === "cluster_id" ? "-" : "",
    placeholder: String(example ?? ""),
    required: true,
    pattern: "(?!\\.\\.?$).*", // a browser drops these from the path, which then names something else
    title: "Any name but . and ..",
  });
}
