// Asks the node what a change destroys, and shows its sentences. The console judges nothing itself.

import { element } from "./elements.js";
import { notice } from "./notices.js";
import { addressOf, methodOf } from "./request.js";

const CHANGES_AT_ONCE = 10_000;
const TOO_LARGE = 413; // the node asks for fewer changes at once

/** A request as `call` would send it, for the `changes` of a dialog. */
export function changeOf(operation, parameters = {}, body = undefined) {
  return { method: methodOf(operation), path: addressOf(operation, parameters), body };
}

/** A body that is JSON text already stays as it is, so that the node judges exactly what it will get. */
function textOf({ method, path, body = {} }) {
  const text = typeof body === "string" ? body : JSON.stringify(body);
  return `{"method":${JSON.stringify(method)},"path":${JSON.stringify(path)},"body":${text}}`;
}

/** Returns the node's `{consequences, invalid}` for these changes. `read` is that of a dialog. */
export async function judge(read, changes) {
  const verdict = { consequences: [], invalid: [] };
  let count = Math.min(changes.length, CHANGES_AT_ONCE);
  for (let start = 0; start < changes.length; ) {
    const some = changes.slice(start, start + count);
    try {
      const { consequences, invalid } = await read("previewKraftChanges", {}, `{"changes":[${some.map(textOf)}]}`);
      verdict.consequences.push(...consequences);
      verdict.invalid.push(...invalid);
      start += some.length;
    } catch (error) {
      if (error.status !== TOO_LARGE || some.length === 1) throw error;
      count = Math.ceil(some.length / 2);
    }
  }
  return verdict;
}

export const sentencesOf = (consequences) => consequences.map(({ sentence }) => sentence);
export const isDestructive = (consequences) => consequences.some((consequence) => consequence.is_destructive);

/** What stays the same in a list of consequences while only its counts move, without becoming 0 or unknown. */
export const gistOf = (consequences) => JSON.stringify(consequences.map(gistOfOne));

function gistOfOne({ kind, sentence, needs_confirmation, counts }) {
  const amounts = Object.entries(counts).map(([name, number]) => [name, number === null ? null : number > 0]);
  return amounts.length === 0 ? sentence : [kind, needs_confirmation, amounts, counts.dead_letters];
}

export function sentenceList(sentences) {
  const paragraphs = sentences.map((sentence) => [element("p", {}, sentence), " "]);
  return sentences.length > 0 && notice("warning", element("div", { class: "consequences" }, paragraphs));
}
