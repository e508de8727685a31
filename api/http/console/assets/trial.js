// A form that sends one operation of the API and shows the answer, and the same as a `curl` command.

import { HOME } from "./addresses.js";
import { element, field, select, show } from "./elements.js";
import { attempt } from "./notices.js";
import { prose } from "./prose.js";
import { fetchAsUser } from "./request.js";
import { plainType, resolve, sampleOf } from "./schema_text.js";

const SHOWN_MAX = 200_000;
const JSON_TYPE = "application/json";

export function createTrial(operation, document) {
  const parameters = (operation.parameters ?? [])
    .map((one) => resolve(one, document))
    .map((one) => ({ ...one, input: inputOf(one) }));
  const [mediaType, content] = bodyOf(operation);
  const example =
    content && (content.example ?? (mediaType.endsWith("json") ? sampleOf(content.schema, document) : ""));
  const text = typeof example === "string" ? example : JSON.stringify(example, null, 2);
  const body =
    content &&
    element("textarea", {
      rows: Math.min(14, text.split("\n").length + 1),
      spellcheck: "false",
      value: text,
      "aria-label": "Body",
    });
  const command = element("pre", { class: "command" });
  const answer = element("div", { role: "status" });
  const isWrite = operation.method !== "GET";
  const button = element(
    "button",
    { class: operation.method === "DELETE" ? "danger" : "primary" },
    isWrite ? "Send: this changes the cluster" : "Send",
  );

  function request() {
    const at = (place) => parameters.filter((one) => one.in === place && one.input.value !== "");
    const path = operation.path.replace(/\{(\w+)\}/g, (_, name) =>
      encodeURIComponent(parameters.find((one) => one.name === name)?.input.value ?? ""),
    );
    const query = new URLSearchParams(at("query").map((one) => [one.name, one.input.value]));
    const headers = Object.fromEntries(at("header").map((one) => [one.name, one.input.value]));
    if (body) headers["Content-Type"] = mediaType;
    return {
      address: query.size ? `${path}?${query}` : path,
      options: { method: operation.method, headers, body: body?.value },
    };
  }

  function showCommand() {
    const { address, options } = request();
    const headers = Object.entries(options.headers).filter(
      ([name, value]) => !(name === "Content-Type" && value === JSON_TYPE),
    );
    const parts = [
      "curl -s",
      !(options.method === "GET" || (options.method === "POST" && body)) && `-X ${options.method}`,
      quoted(HOME + address),
      ...headers.map(([name, value]) => `-H ${quoted(`${name}: ${value}`)}`),
      body && `-d ${quoted(compact(body.value))}`,
    ];
    show(command, parts.filter(Boolean).join(" "));
  }

  async function send(event) {
    event.preventDefault();
    const { address, options } = request();
    button.disabled = true;
    await attempt(answer, async () => {
      const began = performance.now();
      const response = await fetchAsUser(address, { ...options, retry: false });
      const received = await response.text();
      const took = `${response.status} ${response.statusText} · ${Math.round(performance.now() - began)} ms`;
      show(
        answer,
        element("p", { class: response.ok ? "good-text" : "bad-text" }, took),
        received && element("pre", { tabindex: "0", "aria-label": "Response" }, indented(received).slice(0, SHOWN_MAX)),
      );
    });
    button.disabled = false;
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
    content?.schema &&
      mediaType.endsWith("json") &&
      element(
        "details",
        {},
        element("summary", {}, "All fields of the body"),
        element("pre", { tabindex: "0" }, plainType(content.schema, document)),
      ),
    command,
    element("div", {}, button),
    answer,
  );
  showCommand();
  return form;
}

/** The media type and the content of the body; JSON if the operation takes it. */
function bodyOf(operation) {
  const contents = Object.entries(operation.requestBody?.content ?? {});
  return contents.find(([mediaType]) => mediaType === JSON_TYPE) ?? contents[0] ?? [null, null];
}

function inputOf({ name, schema = {}, required, example, in: place }) {
  const hint = schema.default === undefined ? "" : String(schema.default);
  if (schema.type === "boolean") return select({ name }, [["", hint && `default: ${hint}`], "true", "false"], "");
  if (schema.enum) return select({ name }, [["", hint && `default: ${hint}`], ...schema.enum], "");
  const value = place === "path" ? String(example ?? "") : "";
  return element("input", {
    name,
    value,
    required: Boolean(required),
    placeholder: hint,
    autocomplete: "off",
    spellcheck: "false",
  });
}

const quoted = (text) => (/^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`);

function compact(text) {
  try {
    return JSON.stringify(JSON.parse(text));
  } catch {
    return text;
  }
}

function indented(text) {
  try {
    return JSON.stringify(JSON.parse(text), null, 2);
  } catch {
    return text;
  }
}
