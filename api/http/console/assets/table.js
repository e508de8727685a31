// A table that draws only the rows in view, so that 100,000 rows scroll like ten.
//
// A row keeps its elements for as long as it is in view, so a refresh disturbs no click, focus or selection.

import { element, update } from "./elements.js";

const ROWS_AROUND = 16;
const ROWS_AHEAD = 4;
const DOUBLE_CLICK_MS = 600;
let idsCount = 0;

/**
 * `columns`: `{title, cell(row), width?, isNumber?, isWide?, order?(row), hint?}`. `cell` returns a text or new nodes;
 * `width` is CSS, and columns without one share the rest; `isWide` ones are left out on narrow screens; columns with
 * `order` sort by what it returns.
 *
 * `identity` names the fields by which a row is recognized after a refresh. Without it, a changed row is another row.
 * `empty` is the text of a table without rows, or a function that returns it.
 * `onOpen(row)` runs on a click and on Enter, and `onMove(row)` when the arrow keys choose a row.
 * `sort` is `{title, isDescending}` or null, and `onSort` gets each new one. Returns `{root, setRows, chooseRow(row)}`.
 */
export function createTable({
  label,
  columns,
  identity = null,
  onOpen = null,
  onMove = null,
  sort = null,
  onSort = null,
  empty = "Nothing to show",
}) {
  const spaceRow = () => element("tr", { class: "space", "aria-hidden": "true" }, element("td"));
  const above = spaceRow();
  const below = spaceRow();
  const body = element("tbody", { onpointerdown: hold });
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
  let isChanged = true; // whether `rows` is behind `given`
  let rows = [];
  let keys = []; // of `rows`
  let chosenKey = null;
  let drawn = new Map(); // the elements of the rows, by key
  let frame = 0;
  let isHeld = false;
  let holdTimer = 0;

  const rowHeight = () => parseFloat(getComputedStyle(root).getPropertyValue("--row")) || 30;

  /** Shows these rows; null: they are not known yet. */
  function setRows(next) {
    given = next;
    isChanged = true;
    schedule();
  }

  /** The rows stay as they are from a press until a second click is no longer to be expected. */
  function hold() {
    isHeld = true;
    clearTimeout(holdTimer);
    const pressed = new AbortController();
    const release = () => {
      isHeld = false;
      schedule();
    };
    const onEnd = () => {
      pressed.abort();
      holdTimer = setTimeout(release, DOUBLE_CLICK_MS);
    };
    for (const type of ["pointerup", "pointercancel", "contextmenu", "blur"])
      addEventListener(type, onEnd, { signal: pressed.signal });
  }

  /** The third click on a column brings back the order of the page. */
  function sortBy({ title, isNumber = false }) {
    if (sort?.title !== title) sort = { title, isDescending: isNumber };
    else sort = sort.isDescending === isNumber ? { title, isDescending: !isNumber } : null;
    onSort?.(sort);
    isHeld = false;
    keys = []; // no row keeps its place
    setRows(given);
  }

  /** Takes over the given rows. Returns by how many places the row at `index` and its neighbour have both moved. */
  function takeRows(index) {
    const sorted = columns.find((column) => column.order && column.title === sort?.title);
    const direction = sort?.isDescending ? "descending" : "ascending";
    heads.forEach((head, at) => (head.ariaSort = columns[at] === sorted ? direction : null));
    const [key, nextKey] = keys.slice(index, index + 2);
    rows = sorted ? sortedBy(given ?? [], sorted.order, sort.isDescending) : [...(given ?? [])];
    keys = keysOf(rows, identity);
    isChanged = false;
    table.ariaRowCount = rows.length + 1;
    const found = keys.indexOf(key);
    return found >= 0 && keys[found + 1] === nextKey ? found - index : 0;
  }

  function schedule() {
    frame ||= requestAnimationFrame(draw);
  }

  function draw() {
    frame = 0;
    const height = rowHeight();
    const isRefresh = isChanged && !isHeld;
    const moved = isRefresh ? takeRows(Math.floor(root.scrollTop / height)) : 0;
    const place = root.scrollTop > 0 ? root.scrollTop + moved * height : 0; // a reader's rows stay in view
    const top = Math.min(place, Math.max(0, rows.length * height - root.clientHeight)); // there may be fewer rows now
    const rowsInView = (around) => [
      Math.max(0, Math.floor(top / height) - around),
      Math.min(rows.length, Math.ceil((top + root.clientHeight) / height) + around),
    ];
    const [nearest, farthest] = rowsInView(ROWS_AHEAD);
    if (!isRefresh && drawn.has(keys[nearest]) && drawn.has(keys[farthest - 1])) return; // as in most steps of a scroll
    const [first, last] = rowsInView(ROWS_AROUND);
    const before = drawn;
    drawn = new Map();
    for (let index = first; index < last; index++) {
      const node = before.get(keys[index]) ?? createRow(keys[index]);
      if (isRefresh || !before.has(keys[index])) fillRow(node, index);
      drawn.set(keys[index], node);
    }
    above.firstChild.style.height = `${first * height}px`;
    below.firstChild.style.height = `${(rows.length - last) * height}px`;
    if (rows.length === 0) arrange([emptyRow()]);
    else arrange([first > 0 && above, ...drawn.values(), last < rows.length && below].filter(Boolean));
    if (moved !== 0) root.scrollTop = place;
    markChosen();
  }

  function emptyText() {
    return typeof empty === "function" ? empty() : empty;
  }

  function emptyRow() {
    const colspan = heads.filter((head) => head.offsetWidth > 0).length;
    return element(
      "tr",
      {},
      element("td", { colspan, class: "muted" }, given === null ? "Not known yet" : emptyText()),
    );
  }

  /** Makes these the body's rows, and moves only those that are out of order. The focus of a row that goes stays in the table. */
  function arrange(nodes) {
    const focused = body.contains(document.activeElement) && document.activeElement;
    for (const old of [...body.children]) if (!nodes.includes(old)) old.remove();
    nodes.forEach((node, index) => body.children[index] !== node && body.insertBefore(node, body.children[index]));
    if (focused) (focused.isConnected ? focused : table).focus({ preventScroll: true });
  }

  function createRow(key) {
    function onClick({ target }) {
      if (target.closest("a, button, input")) return;
      choose(key);
      onOpen(rows[keys.indexOf(key)]);
    }
    const cells = columns.map((column) => element("td", { class: classOf(column) }));
    return element("tr", { id: `row-${++idsCount}`, class: onOpen && "can-open", onclick: onOpen && onClick }, cells);
  }

  function fillRow(node, index) {
    node.ariaRowIndex = index + 2;
    columns.forEach((column, at) => update(node.children[at], column.cell(rows[index])));
  }

  function choose(key) {
    chosenKey = key;
    markChosen();
  }

  function markChosen() {
    for (const [key, node] of drawn) node.ariaSelected = key === chosenKey ? "true" : null;
    if (drawn.has(chosenKey)) table.setAttribute("aria-activedescendant", drawn.get(chosenKey).id);
    else table.removeAttribute("aria-activedescendant");
  }

  function onKey(event) {
    if (event.target !== table) return;
    draw(); // the key may come before the frame that shows what was typed into a search
    if (rows.length === 0) return;
    const index = keys.indexOf(chosenKey);
    const page = Math.max(1, Math.floor(root.clientHeight / rowHeight()) - 2);
    const targets = {
      ArrowDown: index + 1,
      ArrowUp: index - 1,
      PageDown: index + page,
      PageUp: index - page,
      Home: 0,
      End: rows.length - 1,
    };
    if (event.key === "Enter" && index >= 0) onOpen?.(rows[index]);
    else if (event.key in targets) {
      const next = Math.min(rows.length - 1, Math.max(0, targets[event.key]));
      reveal(next);
      choose(keys[next]);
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
  return { root, setRows, chooseRow: (row) => choose(keysOf([row], identity)[0]) };
}

/** A different text for each row. Rows with the same identity are numbered. */
function keysOf(rows, identity) {
  const counts = new Map();
  return rows.map((row) => {
    const key = JSON.stringify(identity ? identity.map((name) => row[name]) : row);
    counts.set(key, (counts.get(key) ?? 0) + 1);
    return `${key} ${counts.get(key)}`;
  });
}

/** In ascending order, what is missing comes first, then numbers, then texts. */
function sortedBy(rows, order, isDescending) {
  const kindOf = (value) => (value === null || value === undefined ? 0 : typeof value === "string" ? 2 : 1);
  const compare = (one, other) => kindOf(one) - kindOf(other) || (one > other) - (one < other);
  return rows
    .map((row) => ({ row, value: order(row) }))
    .sort((one, other) => (isDescending ? -1 : 1) * compare(one.value, other.value))
    .map(({ row }) => row);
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
