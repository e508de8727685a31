// Draws values over time as lines.

import { drawing, element, show } from "./elements.js";
import { atLeast, time, timeZone } from "./format.js";

const HEIGHT = 130;
const LEFT = 58;
const TOP = 8;
const BOTTOM = 18;
export const COLOURS = 6;
const FILLED_MAX = 2; // lines
const HOUR_MS = 3_600_000;
const SHORTEST_MS = 300_000;
const STEPS_MS = [10_000, 60_000, 300_000, 900_000, 3_600_000];

/**
 * `format(value)` gives the texts; `isWhole`: values have no fractions. Returns `{root, setSeries}`: `setSeries([{name, points, colour?, isLowerBound?}],
 * [from, to], remark?)` takes points `[ms, value]` in order; a null value is a gap. `colour` is a class.
 */
export function createChart({ title, format, isWhole = false }) {
  const plot = drawing("svg", {
    role: "img",
    "aria-label": title,
    height: HEIGHT,
    onpointermove: onMove,
    onpointerleave: () => showValues(null),
  });
  const note = element("small");
  const values = element("span", { class: "values" });
  const root = element(
    "figure",
    { class: "chart" },
    element("figcaption", {}, element("h2", {}, title), note, values),
    plot,
  );
  let series = [];
  let [from, to] = [0, 1];
  let width = 0;
  let highest = 1;

  const x = (ms) => LEFT + ((ms - from) / (to - from)) * (width - LEFT - 4);
  const y = (value) => HEIGHT - BOTTOM - (value / highest) * (HEIGHT - BOTTOM - TOP);

  function setSeries(next, span, remark) {
    show(note, [remark, timeZone.get()].filter(Boolean).join(", "));
    series = next;
    [from, to] = span;
    highest = roundUp(
      Math.max(0, ...series.map(({ points }) => points.reduce((most, [, value]) => Math.max(most, value ?? 0), 0))),
    );
    draw();
    showValues(null);
  }

  function draw() {
    width = plot.clientWidth;
    if (!width) return;
    plot.setAttribute("viewBox", `0 0 ${width} ${HEIGHT}`);
    const levels = [0, highest / 2, highest]
      .filter((value) => !isWhole || Number.isInteger(value))
      .map((value) => [
        drawing("line", { class: "grid", x1: LEFT, x2: width, y1: y(value), y2: y(value) }),
        drawing("text", { x: LEFT - 6, y: y(value) + 4, "text-anchor": "end" }, format(value)),
      ]);
    const lines = series.map(({ points, colour }, index) => {
      const shown = points.filter(([ms]) => ms >= from);
      const [ms, value] = shown.at(-1) ?? [0, null];
      return drawing(
        "g",
        { class: colour ?? `colour-${index % COLOURS}` },
        series.length <= FILLED_MAX && drawing("path", { class: "area", d: pathOf(shown, x, y, y(0)) }),
        drawing("path", { class: "line", d: pathOf(shown, x, y) }),
        value !== null && drawing("circle", { cx: x(ms), cy: y(value), r: 2.5 }),
      );
    });
    show(plot, levels, timesOf(from, to).map(drawTime), lines);
  }

  function drawTime(ms) {
    const text = time(ms).slice(11, 16);
    return drawing("text", { x: x(ms), y: HEIGHT - 3, "text-anchor": "middle" }, text);
  }

  function onMove(event) {
    const ms = from + ((event.offsetX - LEFT) / (width - LEFT - 4)) * (to - from);
    showValues(ms);
  }

  /** Shows each line's value at a time, or its last one. */
  function showValues(ms) {
    plot.querySelector(".cursor")?.remove();
    const found = series.map(({ points }) => (ms === null ? points.at(-1) : nearest(points, ms)));
    const at = ms !== null && found.find(Boolean)?.[0];
    if (at) plot.append(drawing("line", { class: "cursor", x1: x(at), x2: x(at), y1: TOP, y2: HEIGHT - BOTTOM }));
    const texts = series.map(({ name, colour, isLowerBound }, index) =>
      element(
        "span",
        {},
        element("i", { class: colour ?? `colour-${index % COLOURS}` }),
        name && `${name} `,
        element("b", {}, found[index] ? atLeast(format(found[index][1]), isLowerBound) : "–"),
      ),
    );
    show(values, at && time(at).slice(11, 19), texts);
    if (ms === null) plot.setAttribute("aria-label", `${title}: ${values.textContent}`);
  }

  new ResizeObserver(draw).observe(root);
  return { root, setSeries };
}

function nearest(points, ms) {
  return points.reduce(
    (best, point) => (!best || Math.abs(point[0] - ms) < Math.abs(best[0] - ms) ? point : best),
    null,
  );
}

/** The last hour, or as much of it as there are values for, so that a new node's first minutes are not a spike. */
export function lastHour(series) {
  const now = Date.now();
  const first = Math.min(...series.map(({ points }) => points[0]?.[0] ?? now));
  return [Math.max(now - HOUR_MS, Math.min(first, now - SHORTEST_MS)), now];
}

/** The next 1, 2 or 5 times a power of ten. */
function roundUp(value) {
  if (value <= 1) return 1;
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((digit) => digit * power).find((one) => one >= value);
}

function timesOf(from, to) {
  const step = STEPS_MS.find((one) => (to - from) / one <= 6) ?? STEPS_MS.at(-1);
  const times = [];
  for (let ms = Math.ceil((from + step / 4) / step) * step; ms < to - step / 4; ms += step) times.push(ms);
  return times;
}

/** A line without axes, for a cell of a table. */
export function sparkline(points) {
  const [width, height] = [80, 18];
  const [from, to] = [points[0][0], points.at(-1)[0]];
  const highest = Math.max(1, ...points.map(([, value]) => value ?? 0));
  const path = pathOf(
    points,
    (ms) => ((ms - from) / (to - from || 1)) * width,
    (value) => height - 1 - (value / highest) * (height - 2),
  );
  return drawing(
    "svg",
    { class: "sparkline", width, height, "aria-hidden": "true" },
    drawing("path", { class: "line", d: path }),
  );
}

/** With `floor`, each piece of the line is closed down to that height. */
function pathOf(points, x, y, floor = null) {
  const pieces = [[]];
  for (const [ms, value] of points)
    value === null ? pieces.push([]) : pieces.at(-1).push([x(ms).toFixed(1), y(value).toFixed(1)]);
  const close = (piece) => (floor === null ? "" : `V${floor}H${piece[0][0]}Z`);
  return pieces
    .filter((piece) => piece.length)
    .map((piece) => `M${piece.join("L")}${close(piece)}`)
    .join("");
}
