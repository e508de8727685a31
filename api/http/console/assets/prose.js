// The Markdown of the API's descriptions: paragraphs, lists, tables and `code`. All else stays text.

import { element } from "./elements.js";

/** Text in which `code` stands between backticks. */
export function prose(text) {
  return (text ?? "").split("`").map((part, index) => (index % 2 ? element("code", {}, part) : part));
}

export function paragraphs(text) {
  return text
    .trim()
    .split(/\n\s*\n/)
    .map((block) => {
      if (/^\|.*\n\|[-:| ]+\n/.test(block)) return tableOf(block.split("\n"));
      if (block.startsWith("- "))
        return element(
          "ul",
          {},
          block
            .slice(2)
            .split("\n- ")
            .map((item) => element("li", {}, prose(item))),
        );
      return element("p", {}, prose(block));
    });
}

function tableOf([head, , ...lines]) {
  const cellsOf = (line) =>
    line
      .trim()
      .split(/(?<!\\)\|/)
      .slice(1, -1)
      .map((cell) => prose(cell.trim().replaceAll("\\|", "|")));
  const rowOf = (line, name) =>
    element(
      "tr",
      {},
      cellsOf(line).map((cell) => element(name, {}, cell)),
    );
  return element(
    "table",
    {},
    element("thead", {}, rowOf(head, "th")),
    element(
      "tbody",
      {},
      lines.map((line) => rowOf(line, "td")),
    ),
  );
}
