// Lines of code. Long documents are drawn only where they are in view.

import { element, show } from "./elements.js";

const ALL_MAX = 1500;
const LINES_AROUND = 20;

/** `draw(index)` returns the node of a line. Returns `{root, setCount, reveal(index)}`. */
export function createLines(label, draw) {
  const above = element("div", { class: "space" });
  const below = element("div", { class: "space" });
  const root = element("div", {
    class: "lines mono",
    tabindex: "0",
    role: "group",
    "aria-label": label,
    onscroll: () => schedule(),
  });
  let count = 0;
  let frame = 0;

  function schedule() {
    frame ||= requestAnimationFrame(() => {
      frame = 0;
      drawAll();
    });
  }

  function drawAll() {
    const height = parseFloat(getComputedStyle(root).lineHeight) || 18;
    const isWhole = count <= ALL_MAX;
    const first = isWhole ? 0 : Math.max(0, Math.floor(root.scrollTop / height) - LINES_AROUND);
    const last = isWhole
      ? count
      : Math.min(count, Math.ceil((root.scrollTop + root.clientHeight) / height) + LINES_AROUND);
    above.style.height = `${first * height}px`;
    below.style.height = `${(count - last) * height}px`;
    const lines = [];
    for (let index = first; index < last; index++) lines.push(draw(index));
    show(root, above, lines, below);
  }

  new ResizeObserver(() => count > ALL_MAX && schedule()).observe(root);
  return {
    root,
    setCount(next) {
      count = next;
      drawAll();
    },
    reveal(index) {
      requestAnimationFrame(
        () =>
          (root.scrollTop = Math.max(
            0,
            (index + 2) * parseFloat(getComputedStyle(root).lineHeight) - root.clientHeight,
          )),
      );
    },
  };
}
