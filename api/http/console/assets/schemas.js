// The subjects of the schema registry, or the one that the address names.

import { HOME, pageAddress, subjectAddress } from "./addresses.js";
import { element, emptyState, pageHead, searchBox, show, trail } from "./elements.js";
import { keepLoaded } from "./figures.js";
import { count, counted, time } from "./format.js";
import { createLazyCells } from "./lazy_cells.js";
import { showIfEmpty } from "./limited_lists.js";
import { call } from "./request.js";
import { registerSchema, TYPES } from "./schema_form.js";
import { debounce } from "./store.js";
import { createSubjectView } from "./subject_view.js";
import { createTable } from "./table.js";

export const title = "Schemas";

const NONE = "There is no schema yet";
const LOAD_MS = 15_000;

export function open(root, route, signal) {
  const subject = route.query.get("subject");
  return subject === null ? openList(root, route, signal) : openSubject(root, route, subject, signal);
}

function openSubject(root, route, subject, signal) {
  route.setTitle(subject);
  const view = createSubjectView(subject, route, signal, { onDelete: () => route.go(pageAddress("schemas")) });
  show(root, pageHead(trail(title, pageAddress("schemas"), subject)), view);
}

function openList(root, route, signal) {
  const problem = element("div");
  const total = element("small", { role: "status" });
  const search = searchBox(
    "Search subjects",
    route.query.get("search"),
    debounce(() => search.isConnected && showRows(), 60),
  );
  const readLatest = (subject) =>
    call("getSubjectVersion", { subject, version: "latest" }, { signal }).then((one) => ({ ...one, schema: null }));
  const lazyCell = createLazyCells({
    read: (subjects) => subjects.map(readLatest),
    together: 6,
    freshMs: LOAD_MS - 1000,
  });
  const latest = (draw) => (subject) => lazyCell(subject, draw);
  const table = createTable({
    label: "Subjects",
    empty: "No subject matches",
    onOpen: (subject) => route.go(subjectAddress(subject)),
    columns: [
      {
        title: "Subject",
        cell: (subject) => element("a", { href: subjectAddress(subject) }, subject),
        order: (subject) => subject,
      },
      { title: "Type", cell: latest((one) => TYPES.get(one.schemaType)), width: "min(130px, 28vw)" },
      {
        title: "Version",
        cell: latest((one) => count(one.version)),
        isNumber: true,
        width: "80px",
        hint: "The latest",
      },
      { title: "Id", cell: latest((one) => String(one.id)), isNumber: true, isWide: true, width: "80px" },
      {
        title: "Registered",
        cell: latest((one) => time(one.ts).slice(0, 16)),
        isNumber: true,
        isWide: true,
        width: "170px",
      },
    ],
  });
  const none = emptyState(NONE, `Register one here, or give your producers schema.registry.url=${HOME}`);
  let subjects = null;

  function showRows() {
    if (subjects === null) return;
    const wanted = search.value.trim().toLowerCase();
    const rows = subjects.filter((subject) => subject.toLowerCase().includes(wanted));
    route.keep({ search: search.value });
    show(total, wanted ? `${count(rows.length)} of ${count(subjects.length)}` : counted(subjects.length, "subject"));
    table.root.hidden = subjects.length === 0;
    showIfEmpty(none, NONE, subjects.length === 0);
    table.setRows(rows);
  }

  async function load(asked) {
    subjects = await call("listSubjects", {}, { signal: asked });
    showRows();
  }

  async function register() {
    const made = await registerSchema();
    if (made) route.go(subjectAddress(made.subject));
  }

  none.hidden = true;
  show(
    root,
    pageHead(
      title,
      total,
      search,
      element("button", { type: "button", class: "primary", onclick: register }, "Register schema"),
    ),
    problem,
    table.root,
    none,
  );
  return keepLoaded(problem, load, LOAD_MS).end;
}
