// Takes contents out of the page: as a file, or to the clipboard, also without TLS, where there is no `navigator.clipboard`.

import { element } from "./elements.js";
import { announce } from "./notices.js";

const KEPT_MS = 60_000;

/** Saves texts or bytes as a file. */
export function download(name, parts) {
  const link = element("a", {
    href: URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" })),
    download: name,
  });
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), KEPT_MS);
}

export async function copyText(text, what) {
  if (navigator.clipboard) await navigator.clipboard.writeText(text);
  else copySelected(text);
  announce(`${what} copied`);
}

function copySelected(text) {
  const place = element("textarea", { value: text });
  (document.querySelector("dialog[open]") ?? document.body).append(place);
  place.select();
  document.execCommand("copy");
  place.remove();
}

/** A button that copies what `text()` returns, which may take a request. */
export function copyButton(label, what, text) {
  async function onclick() {
    try {
      await copyText(await text(), what);
    } catch (error) {
      announce(`${what} not copied: ${error.message}`, "bad");
    }
  }
  return element("button", { type: "button", onclick }, label);
}
