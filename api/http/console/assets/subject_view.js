// One subject: each of its versions, the differences between two, and its level of compatibility.

import { subjectAddress } from "./addresses.js";
import { copyButton } from "./clipboard.js";
import { changeOf } from "./consequences.js";
import { openForm, Question } from "./dialog.js";
import { createDifferences } from "./differences.js";
import { element, field, select, show } from "./elements.js";
import { tiles } from "./figures.js";
import { count, time } from "./format.js";
import { isJson } from "./json_text.js";
import { createJsonView } from "./json_view.js";
import { createLines } from "./lines.js";
import { attempt, notice } from "./notices.js";
import { call } from "./request.js";
import { comparedText, registerSchema, schemaText, TYPES } from "./schema_form.js";

const LEVELS = {
  BACKWARD: "Consumers with a new version can read what the version before wrote. Upgrade consumers first.",
  FORWARD: "Consumers with the version before can read what a new version writes. Upgrade producers first.",
  FULL: "Both backward and forward. Upgrade in any order.",
  NONE: "New versions are not checked.",
};
const PROTO_TOKEN =
  /(\/\/.*)|("(?:[^"\\]|\\.)*")|(\b\d+\b)|(^\s*(?:syntax|edition|package|import|option|message|enum|oneof|repeated|optional|required|reserved|service|rpc)\b)/g;
const PROTO_COLOURS = ["muted", "json-text", "json-word", "json-key"];

/** The address has the `version`, and the one that it is compared `against`. `onDelete` runs when no version is left. */
export function createSubjectView(subject, route, signal, { onDelete }) {
  const root = element("div", { class: "tab" });
  const ask = (operation, parameters) => call(operation, { subject, ...parameters }, { signal });
  let loads = 0;

  function load(changes = {}) {
    const mine = ++loads;
    route.keep(changes);
    return attempt(root, async () => {
      const [versions, { compatibilityLevel }] = await Promise.all([
        ask("listSubjectVersions"),
        ask("getSubjectConfig", { defaultToGlobal: true }),
      ]);
      const [version, against] = [route.query.get("version") ?? versions.at(-1), route.query.get("against")];
      const gone = [version, against].find((one) => /^\d+$/.test(one) && !versions.includes(Number(one)));
      if (gone) return mine === loads && showGone(gone, versions);
      const [shown, other] = await Promise.all([
        ask("getSubjectVersion", { version }),
        against && ask("getSubjectVersion", { version: against }),
      ]);
      if (mine !== loads || signal.aborted) return;
      const focused = root.contains(document.activeElement) && document.activeElement.name;
      const content = other ? createDifferences(comparedText(other), comparedText(shown)) : createSchemaView(shown);
      show(
        root,
        toolbarOf(versions, shown, other),
        figuresOf(shown, versions, compatibilityLevel),
        referencesOf(shown),
        element("div", { class: "content schema" }, content),
      );
      if (focused) root.querySelector(`[name=${focused}]`)?.focus();
    });
  }

  function showGone(version, versions) {
    const onchange = ({ target }) => load({ version: target.value, against: null });
    const options = [["", "Choose a version…"], ...versionOptions(versions, "Version")];
    show(
      root,
      element("div", { class: "toolbar" }, select({ name: "version", "aria-label": "Version", onchange }, options)),
      notice("warning", `${subject} has no version ${version}. It may have been deleted.`),
    );
  }

  function toolbarOf(versions, shown, other) {
    const options = (text) => versionOptions(versions, text);
    const button = (text, onclick, kind) => element("button", { type: "button", class: kind, onclick }, text);
    const onVersion = ({ target }) =>
      load({ version: target.value, against: other && versions[versions.indexOf(Number(target.value)) - 1] });

    async function register() {
      const made = await registerSchema({ subject, like: shown });
      if (made) load({ version: made.version, against: null });
    }

    async function remove() {
      const isDone = await openForm({
        title: `Delete version ${shown.version} of ${subject}`,
        action: "Delete version",
        nameToType: subject,
        changes: () => [changeOf("deleteSubjectVersion", { subject, version: shown.version })],
        async submit() {
          await call("deleteSubjectVersion", { subject, version: shown.version });
          return `Version ${shown.version} of ${subject} is deleted.`;
        },
      });
      if (!isDone) return;
      versions.length > 1 ? load({ version: null, against: null }) : onDelete();
    }

    return element(
      "div",
      { class: "toolbar" },
      select({ name: "version", "aria-label": "Version", onchange: onVersion }, options("Version"), shown.version),
      versions.length > 1 &&
        select(
          { name: "against", "aria-label": "Compare with", onchange: ({ target }) => load({ against: target.value }) },
          [["", "Compare with…"], ...options("Changes from").filter(([one]) => one !== shown.version)],
          other?.version ?? "",
        ),
      element(
        "div",
        { class: "actions" },
        copyButton("Copy", "Schema", () => schemaText(shown)),
        button("Delete version", remove),
        button("New version", register, "primary"),
      ),
    );
  }

  function figuresOf(shown, versions, level) {
    async function changeLevel() {
      const meaning = element("span");
      const explain = () =>
        show(
          meaning,
          LEVELS[chosen.value.split("_")[0]],
          chosen.value.includes("_") && " This holds for all earlier versions, not only the last.",
        );
      const chosen = select(
        { onchange: explain },
        Object.keys(LEVELS).flatMap((one) => (one === "NONE" ? one : [one, `${one}_TRANSITIVE`])),
        level,
      );
      explain();

      async function submit(_plan, { isAccepted }) {
        const { compatibilityLevel } = await call("getSubjectConfig", { subject, defaultToGlobal: true });
        if (compatibilityLevel !== level && !isAccepted)
          throw new Question(`Someone has changed the level to ${compatibilityLevel} meanwhile.`, {
            label: "Replace that level",
          });
        await call("updateSubjectConfig", { subject }, { body: { compatibility: chosen.value } });
        return `The compatibility of ${subject} is ${chosen.value}.`;
      }

      const fields = field("Level", chosen, meaning);
      const changes = () => [changeOf("updateSubjectConfig", { subject }, { compatibility: chosen.value })];
      const title = `Compatibility of ${subject}`;
      if (await openForm({ title, fields, action: "Save", watched: [chosen], changes, submit })) load();
    }

    return tiles([
      ["Type", TYPES.get(shown.schemaType)],
      ["Schema id", String(shown.id), "Records refer to their schema by this id"],
      ["Versions", count(versions.length)],
      ["Registered", time(shown.ts).slice(0, 16)],
      [
        "Compatibility",
        element("button", { type: "button", class: "link", onclick: changeLevel }, level),
        LEVELS[level.split("_")[0]],
      ],
    ]);
  }

  load();
  return root;
}

const versionOptions = (versions, text) =>
  versions.toReversed().map((one) => [one, `${text} ${one}${one === versions.at(-1) ? " (latest)" : ""}`]);

/** Shows the schema that a record names, which may be of a foreign registry. */
export function openSchemaOfRecord(topic, id) {
  const place = element("div", { class: "content is-tall" });
  attempt(place, async () => {
    const { schema, schema_type } = await call("getKraftRecordSchema", { topic, schema_id: id });
    show(place, createSchemaView({ schema, schemaType: schema_type }));
  });
  openForm({ title: `Schema ${id}`, fields: place, isWide: true });
}

function referencesOf({ references }) {
  const line = ({ name, subject, version }) => [
    element("dt", {}, "Refers to ", element("code", {}, name)),
    element("dd", {}, element("a", { href: subjectAddress(subject, version) }, `${subject}, version ${version}`)),
  ];
  return references?.length > 0 && element("dl", { class: "facts" }, references.map(line));
}

function createSchemaView({ schema, schemaType }) {
  if (schemaType !== "PROTOBUF" && isJson(schema)) return createJsonView(schema);
  const lines = schema.split(/\r?\n/);
  const view = createLines("Schema", (index) => {
    const parts = lines[index].split(PROTO_TOKEN); // the text between tokens, then each group
    const colourOf = (at) => PROTO_COLOURS[(at % (PROTO_COLOURS.length + 1)) - 1];
    return element(
      "div",
      {},
      parts.map((part, at) => (part && colourOf(at) ? element("span", { class: colourOf(at) }, part) : part)),
    );
  });
  view.setCount(lines.length);
  return view.root;
}
