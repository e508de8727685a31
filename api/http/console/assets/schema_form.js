// Registers a schema. Check says beforehand whether the registry would take it, and what changes.

import { openForm } from "./dialog.js";
import { createDifferences } from "./differences.js";
import { element, field, select, show } from "./elements.js";
import { columns, nameInput, watchEdits } from "./form.js";
import { indented, isJson } from "./json_text.js";
import { errorNotice, notice } from "./notices.js";
import { call } from "./request.js";
import { typeOfJson } from "./schema_shapes.js";

export const TYPES = new Map([
  ["AVRO", "Avro"],
  ["PROTOBUF", "Protobuf"],
  ["JSON", "JSON Schema"],
]);
const ENDINGS = { avsc: "AVRO", proto: "PROTOBUF" };

/** A version's schema as people read it: clients register JSON in one line. */
export function schemaText({ schema, schemaType }) {
  return schemaType !== "PROTOBUF" && isJson(schema) ? indented(schema) : schema;
}

/** The same with all else in which two versions can differ. */
export function comparedText(one) {
  const metadata = one.metadata ? [`metadata: ${indented(JSON.stringify(one.metadata))}`] : [];
  return [
    schemaText(one).trimEnd(),
    ...(one.references ?? []).map((reference) => `reference: ${lineOf(reference)}`),
    ...metadata,
  ].join("\n");
}

/** A user may register a schema without the permission to read the subject. */
const ifReadable = (request) =>
  request.catch((error) => ([403, 404].includes(error.status) ? null : Promise.reject(error)));

const lineOf = ({ name, subject, version }) => `${name} ${subject} ${version}`;

function referenceOf(line) {
  const [, name, subject, version] = /^(\S+)\s+(.+?)\s+(-?\d+)$/.exec(line.trim()) ?? [];
  if (!name)
    throw new Error(`A reference is a name, a subject and a version, such as "money.proto money 1", not "${line}".`);
  return { name, subject, version: Number(version) };
}

/** Asks for a schema, beginning with the version `like`. Returns `{subject, version}`, or null. */
export async function registerSchema({ subject = "", like = null } = {}) {
  const name = nameInput({
    value: subject,
    required: true,
    readOnly: like !== null,
    autofocus: subject === "",
    placeholder: "orders-value",
  });
  const type = select({}, [...TYPES], like?.schemaType ?? "AVRO");
  const text = element("textarea", {
    rows: 14,
    required: true,
    autofocus: subject !== "",
    spellcheck: "false",
    wrap: "off",
    value: like ? schemaText(like) : "",
  });
  const references = element("textarea", {
    rows: 2,
    spellcheck: "false",
    placeholder: "name subject version",
    value: (like?.references ?? []).map(lineOf).join("\n"),
  });
  const file = element("input", { type: "file", hidden: true, accept: ".avsc,.proto,.json", onchange: readFile });
  const verdict = element("div", { class: "content", role: "status" });
  let made = null;

  const isSchemaEdited = watchEdits(text);
  const areReferencesEdited = watchEdits(references);
  const typedReferences = () =>
    references.value
      .split("\n")
      .filter((line) => line.trim())
      .map(referenceOf);
  const body = () => ({
    schema: like && !isSchemaEdited() ? like.schema : text.value,
    schemaType: type.value,
    references: areReferencesEdited() ? typedReferences() : (like?.references ?? []),
    metadata: like?.metadata,
  });

  async function readFile() {
    const [chosen] = file.files;
    text.value = await chosen.text();
    const ending = chosen.name.split(".").at(-1);
    type.value = (ending === "json" ? typeOfJson(text.value) : ENDINGS[ending]) ?? type.value;
    file.value = "";
    show(verdict);
  }

  async function check() {
    if (!text.form.reportValidity()) return;
    try {
      const wanted = body();
      const { is_compatible, messages } = await call(
        "checkCompatibility",
        { subject: name.value, verbose: true },
        { body: wanted, isRead: true },
      );
      const latest = await ifReadable(call("getSubjectVersion", { subject: name.value, version: "latest" }));
      if (JSON.stringify(wanted) !== JSON.stringify(body())) return; // it was changed meanwhile
      const reasons = element(
        "ul",
        {},
        (messages ?? []).map((one) => element("li", {}, one)),
      );
      const answer = is_compatible
        ? notice("good", "The schema is valid and compatible.")
        : notice("bad", element("div", {}, element("b", {}, "The registry would reject this schema:"), reasons));
      show(verdict, answer, latest && createDifferences(comparedText(latest), comparedText(wanted)));
    } catch (error) {
      show(verdict, errorNotice(error));
    }
    verdict.scrollIntoView({ block: "nearest" });
  }

  async function submit() {
    show(verdict);
    const before = await ifReadable(call("listSubjectVersions", { subject: name.value }));
    const { version, id } = await call("registerSchema", { subject: name.value }, { body: body() });
    if (before?.includes(version)) throw new Error(`Nothing was registered: this is version ${version} already.`);
    made = { subject: name.value, version };
    return `Registered as version ${version}, with the id ${id}.`;
  }

  const fields = element(
    "div",
    { class: "form", oninput: () => show(verdict) },
    columns(
      field("Subject", name, like === null && "TOPIC-value for the values of a topic, TOPIC-key for its keys."),
      field("Type", type),
    ),
    field("Schema", text),
    element(
      "details",
      { open: references.value !== "" },
      element("summary", {}, "References"),
      field(
        "One per line",
        references,
        "The name of the type or file in this schema, and the subject and version that have it.",
      ),
    ),
    verdict,
    file,
  );
  const buttons = [
    ["Open a file", () => file.click()],
    ["Check", check],
  ].map(([label, onclick]) => element("button", { type: "button", onclick }, label));
  const isDone = await openForm({
    title: like ? `New version of ${subject}` : "Register schema",
    fields,
    buttons,
    action: "Register",
    submit,
    isWide: true,
  });
  return isDone ? made : null;
}
