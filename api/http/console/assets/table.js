// A table that draws only the rows in view, so that 100,000 rows scroll like ten.

import { element, show } from "./elements.js";

const ROWS_AROUND = 16;
const ROWS_AHEAD = 4;
let tables = 0;

/**
 * `columns`: `{title, cell(row), width?, isNumber?, isWide?, order?(row), hint?}`. `cell` returns a text or a node;
 * `width` is CSS, and columns without one share the rest; `isWide` ones are left out on narrow screens; columns with
 * `order` sort by what it returns. `onOpen(row)` runs on a click and on Enter, `onMove(row)` when the arrow keys choose a row. Returns `{root, setRows, choose}`.
 */
export function createTable({ label, columns, onOpen = null, onMove = null, empty = "Nothing to show" }) {
  const id = `table-${++tables}`;
  const above = element("td");
  const below = element("td");
  const body = element("tbody");
  const heads = columns.map((column) =>
    element(
      "th",
      {
        class: classOf({ ...column, class: null }),
        title: column.hint,
        scope: "col",
        style: { width: column.width ?? "" },
      },
      column.order ? element("button", { type: "button", onclick: () => sortBy(column) }, column.title) : column.title,
    ),
  );
  const table = element(
    "table",
    { role: "grid", "aria-label": label, tabindex: "0", onkeydown: onKey },
    element("thead", {}, element("tr", {}, heads)),
    body,
  );
  table.style.setProperty("--least", `calc(${columns.map((column) => column.width ?? "90px").join(" + ")})`);
  const root = element("div", { class: "table", onscroll: () => schedule() }, table);

  let given = null;
  let rows = [];
  let sorted = null; // {column, isDescending}
  let chosen = null;
  let drawn = new Map();
  let frame = 0;

  const rowHeight = () => parseFloat(getComputedStyle(root).getPropertyValue("--row")) || 30;

  /** Shows these rows; null: they are not known yet. `addedAbove`: how many of them are new at the top, so that a reader's place stays. */
  function setRows(next, addedAbove = 0) {
    given = next;
    rows = sorted ? [...(next ?? [])].sort(compare) : (next ?? []);
    if (addedAbove && !sorted && root.scrollTop > 0) root.scrollTop += addedAbove * rowHeight();
    table.setAttribute("aria-rowcount", rows.length + 1);
    drawn.clear();
    schedule();
  }

  function compare(one, other) {
    const [a, b] = [one, other].map(sorted.column.order);
    const difference = a === b ? 0 : (a ?? -Infinity) < (b ?? -Infinity) ? -1 : 1;
    return sorted.isDescending ? -difference : difference;
  }

  function sortBy(column) {
    const isDescending = sorted?.column === column ? !sorted.isDescending : Boolean(column.isNumber);
    sorted = { column, isDescending };
    heads.forEach((head, index) =>
      columns[index] === column
        ? head.setAttribute("aria-sort", isDescending ? "descending" : "ascending")
        : head.removeAttribute("aria-sort"),
    );
    setRows(given);
  }

  function schedule() {
    frame ||= requestAnimationFrame(draw);
  }

  function draw() {
    frame = 0;
    const height = rowHeight();
    const top = Math.min(root.scrollTop, Math.max(0, rows.length * height - root.clientHeight)); // there may be fewer rows now
    const rowsInView = (around) => [
      Math.max(0, Math.floor(top / height) - around),
      Math.min(rows.length, Math.ceil((top + root.clientHeight) / height) + around),
    ];
    const [nearest, farthest] = rowsInView(ROWS_AHEAD);
    if (drawn.has(nearest) && drawn.has(farthest - 1)) return; // as in most steps of a scroll
    const [first, last] = rowsInView(ROWS_AROUND);
    const before = drawn;
    drawn = new Map();
    for (let index = first; index < last; index++) drawn.set(index, before.get(index) ?? drawRow(rows[index], index));
    above.style.height = `${first * height}px`;
    below.style.height = `${(rows.length - last) * height}px`;
    if (rows.length === 0)
      return show(
        body,
        element(
          "tr",
          {},
          element(
            "td",
            { colspan: heads.filter((head) => head.offsetWidth > 0).length, class: "muted" },
            given === null ? "Not known yet" : empty,
          ),
        ),
      );
    show(
      body,
      first > 0 && element("tr", { class: "space", "aria-hidden": "true" }, above),
      [...drawn.values()],
      last < rows.length && element("tr", { class: "space", "aria-hidden": "true" }, below),
    );
  }

  function drawRow(row, index) {
    const cells = columns.map((column) => element("td", { class: classOf(column) }, column.cell(row)));
    const open = onOpen && ((event) => !event.target.closest("a, button, input") && choose(row, true));
    const properties = { id: `${id}-${index}`, class: onOpen && "can-open", "aria-rowindex": index + 2, onclick: open };
    return element("tr", { ...properties, "aria-selected": row === chosen && "true" }, cells);
  }

  /** Marks a row; `opens`: as a click on it does. */
  function choose(row, opens = false) {
    chosen = row;
    const index = rows.indexOf(row);
    for (const [at, node] of drawn)
      at === index ? node.setAttribute("aria-selected", "true") : node.removeAttribute("aria-selected");
    if (index >= 0) table.setAttribute("aria-activedescendant", `${id}-${index}`);
    if (opens) onOpen?.(row);
  }

  function onKey(event) {
    if (event.target !== table || rows.length === 0) return;
    const index = rows.indexOf(chosen);
    const page = Math.max(1, Math.floor(root.clientHeight / rowHeight()) - 2);
    const targets = {
      ArrowDown: index + 1,
      ArrowUp: index - 1,
      PageDown: index + page,
      PageUp: index - page,
      Home: 0,
      End: rows.length - 1,
    };
    if (event.key === "Enter" && index >= 0) onOpen?.(chosen);
    else if (event.key in targets) {
      const next = Math.min(rows.length - 1, Math.max(0, targets[event.key]));
      reveal(next);
      choose(rows[next]);
      onMove?.(rows[next]);
    } else return;
    event.preventDefault();
  }

  function reveal(index) {
    const height = rowHeight();
    const top = index * height;
    if (top < root.scrollTop) root.scrollTop = top;
    else if (top + 2 * height > root.scrollTop + root.clientHeight)
      root.scrollTop = top + 2 * height - root.clientHeight;
    draw();
  }

  new ResizeObserver(schedule).observe(root);
  return { root, setRows, choose };
}

function classOf(column) {
  return [column.isNumber && "end", column.isWide && "wide", column.class].filter(Boolean).join(" ") || null;
}

/** A short table. `heads`: `[text, class?, width?]`; `rows`: lists of cells, which get the classes of their heads. */
export function plainTable(label, heads, rows) {
  const head = heads.map(([text, kind, width]) =>
    element("th", { class: kind, scope: "col", style: { width: width ?? "" } }, text),
  );
  const body = rows.map((cells) =>
    element(
      "tr",
      {},
      cells.map((cell, index) =>
        element("td", { class: heads[index][1], title: typeof cell === "string" && cell }, cell),
      ),
    ),
  );
  return element(
    "div",
    { class: "table short" },
    element(
      "table",
      { "aria-label": label },
      element("thead", {}, element("tr", {}, head)),
      element("tbody", {}, body),
    ),
  );
}
