// The HTTP API, made from the node's own OpenAPI document: what each operation takes and answers, to be tried out here.

import { HOME } from "./addresses.js";
import { element, emptyState, pageHead, show } from "./elements.js";
import { attempt } from "./notices.js";
import { paragraphs, prose } from "./prose.js";
import { readDocument } from "./request.js";
import { plainType, resolve } from "./schema_text.js";
import { debounce } from "./store.js";
import { createTrial } from "./trial.js";

export const title = "API";

const DOCUMENT = "/openapi.json";

export function open(root, route) {
  const ending = new AbortController();
  show(root, pageHead(title), element("p", { class: "muted" }, "Loading the operations…"));
  attempt(root, async () => {
    showOperations(root, route, await readDocument(DOCUMENT, ending.signal), ending.signal);
  });
  return () => ending.abort();
}

function showOperations(root, route, document, signal) {
  const operations = Object.entries(document.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({ ...operation, path, method: method.toUpperCase() })),
  );
  const entries = operations.map((operation) => createEntry(operation, document, route, signal));
  const tags = new Set(operations.map((operation) => operation.tags[0])); // those that clients use most come first
  const sections = [...tags].map((name) => {
    const own = entries.filter(({ operation }) => operation.tags[0] === name);
    return {
      own,
      node: element(
        "section",
        {},
        element("h2", {}, name),
        own.map(({ node }) => node),
      ),
    };
  });
  const none = emptyState("No operation matches");
  const search = element("input", {
    type: "search",
    placeholder: "Search operations",
    "aria-label": "Search operations",
    oninput: debounce(filter, 60),
  });

  function filter() {
    const words = search.value.toLowerCase().split(/\s+/).filter(Boolean);
    for (const { operation, node } of entries) {
      const text = `${operation.method} ${operation.path} ${operation.operationId} ${operation.summary}`.toLowerCase();
      node.hidden = !words.every((word) => text.includes(word));
    }
    for (const { own, node } of sections) node.hidden = own.every((one) => one.node.hidden);
    none.hidden = sections.some(({ node }) => !node.hidden);
  }

  const intro = element(
    "p",
    { class: "muted" },
    prose(document.info.description),
    " Generate a client for any language from ",
    element("a", { href: HOME + DOCUMENT }, "openapi.json"),
    ".",
  );
  show(
    root,
    pageHead(document.info.title, search),
    intro,
    element(
      "div",
      { class: "operations" },
      sections.map(({ node }) => node),
      none,
    ),
  );
  filter();
  const wanted = entries.find(({ operation }) => operation.operationId === route.query.get("operation"));
  if (wanted) {
    wanted.node.open = true;
    wanted.node.scrollIntoView();
  }
}

/** An operation's line, which makes its contents when it is opened first. */
function createEntry(operation, document, route, signal) {
  const body = element("div", { class: "operation" });
  const line = element(
    "summary",
    {},
    element("span", { class: `method ${operation.method.toLowerCase()}` }, operation.method),
    element("code", {}, operation.path.replace("/v3/clusters/{cluster_id}", "…")),
    element("span", { class: "muted" }, prose(operation.summary)),
  );
  const node = element("details", { id: operation.operationId, ontoggle: onToggle }, line, body);

  function onToggle() {
    if (!node.open) return;
    route.keep({ operation: operation.operationId });
    if (!body.hasChildNodes()) show(body, contents(operation, document, signal));
  }

  return { operation, node };
}

function contents(operation, document, signal) {
  const answers = Object.entries(operation.responses).map(([status, response]) => {
    const { description, content } = resolve(response, document);
    const [mediaType, { schema } = {}] = Object.entries(content ?? {})[0] ?? [];
    const isError = Number(status) >= 400;
    const text = schema && !isError && plainType(schema, document);
    return element(
      "details",
      { open: !isError && Boolean(text) },
      element(
        "summary",
        {},
        element("b", {}, status),
        " ",
        prose(description),
        mediaType && element("small", {}, ` ${mediaType}`),
      ),
      text && element("pre", { tabindex: "0" }, text),
    );
  });
  return [
    operation.description && element("div", { class: "prose" }, paragraphs(operation.description)),
    createTrial(operation, document, signal),
    element("h3", {}, "Responses"),
    answers,
  ];
}
