// The one dialog, through which the console makes every change. Its laws:
//
// - It sends what it has shown, once. Its button is off while the preview is out of date, and while a request is under way.
// - Until the user confirms, Cancel, Escape and leaving the page send nothing. After that it waits, and reports the outcome.
// - It shows the consequences that the node finds for its `changes`, and asks again if they have changed by then.
// - What can't be undone is confirmed by typing a name. No key and no click that has opened a dialog also confirms it.

import { gistOf, isDestructive, judge, sentenceList, sentencesOf } from "./consequences.js";
import { element, isPlainClick, show, visible } from "./elements.js";
import { checkbox, labelled, textInput } from "./form.js";
import { announce, errorNotice, notice } from "./notices.js";
import { call } from "./request.js";

const PREVIEW_AFTER_MS = 300;
const CONFLICT = 409;
const NO_RESPONSE = "The node has not responded, so the change may or may not have been made. Check before you retry.";

/** What `submit` throws to ask before it goes on. The user accepts by ticking `label`, or by typing `nameToType`. */
export class Question extends Error {
  constructor(message, { label, nameToType }) {
    super(message);
    this.label = label;
    this.nameToType = nameToType;
  }
}

/** Asks about consequences that the user has not seen yet. */
class ConsequenceQuestion extends Question {
  constructor(sentences, answer) {
    super(sentences.join(" "), answer);
    this.sentences = sentences;
  }
}

/** What `submit` throws if the preview no longer holds. The dialog then makes a new one, as after a response with 409. */
export class Outdated extends Error {
  status = CONFLICT;
}

const openDialogs = () => [...document.querySelectorAll("dialog[open]")];

/** Closes all dialogs, because the user leaves the page. A request under way reports its outcome in the corner. */
export function closeDialogs() {
  for (const dialog of openDialogs()) dialog.close();
}

/**
 * Shows a dialog. Returns a promise: true if it has made its change, and false if it was closed before that.
 *
 * `title` may be a link, and following a link closes the dialog.
 * `fields` are its contents, or an async function of `read` that returns them. `read(operation, parameters, body)` is a
 *   request that changes nothing, and ends when its result is no longer needed.
 * `preview(read)` returns `{content, plan, title?}`: what would happen, and what `submit` needs to do exactly that. A
 *   `plan` of null means that there is nothing to do. It runs again when one of the controls in `watched` is edited.
 * `changes(plan)` returns the requests that `submit` will send, each made by `changeOf`. Their consequences stand below the
 *   preview. With `asksOnSubmit`, they come as a question instead, for a form whose values decide whether there are any.
 *   The button is off for a change that the node would refuse, unless `sendsInvalid`.
 * `submit(plan, {isAccepted, onProgress})` makes the change, and returns the sentence that reports it. If it has changed
 *   nothing, it throws, and the dialog stays. `isAccepted` says that the user has accepted its `Question`.
 * `action` names the button. Without one, the dialog only shows something. `dismissal` is another word for Cancel.
 * `nameToType` is for a change that can't be undone. `nameIfDestructive` must be typed only if a consequence is destructive.
 * `buttons` stand before Cancel. So do `others`, each `[label, open]`, which lead to another dialog that ends this one too.
 */
export function openForm({
  title,
  fields,
  preview = null,
  watched = [],
  changes = null,
  asksOnSubmit = false,
  sendsInvalid = false,
  action,
  submit,
  nameToType = null,
  nameIfDestructive = null,
  isDangerous = nameToType !== null,
  buttons = [],
  others = [],
  isWide = false,
  dismissal = action ? "Cancel" : "Close",
}) {
  const name = title.textContent ?? title;
  if (openDialogs().some((dialog) => dialog.dataset.name === name)) return Promise.resolve(false);

  const heading = element("h1", {}, title);
  const contents = element("div", { class: "form", oninput: onEdit });
  const previewed = element("div", { class: "preview form", role: "status" });
  const question = element("div", { class: "form" });
  const controls = element("fieldset", {}, contents, previewed, nameToType !== null && nameField(nameToType), question);
  const problem = element("div", { role: "alert" });
  const progress = element("small", { role: "status" });
  const dismiss = element("button", { type: "button", onclick: () => dialog.close() }, dismissal);
  const button = element("button", {}, action);
  const actions = element("fieldset", {}, buttons, others.filter(Boolean).map(otherButton), dismiss, action && button);
  const form = element(
    "form",
    { onsubmit: onSubmit },
    heading,
    controls,
    problem,
    element("div", { class: "actions" }, progress, actions),
  );
  const dialog = element("dialog", { class: isWide && "is-wide", "aria-label": name, onclick: onClick }, form);

  const showsConsequences = changes !== null && !asksOnSubmit;
  const hasPreview = preview !== null || showsConsequences;
  let reading = new AbortController();
  let plan = null;
  let seen = []; // the consequences that the dialog has shown
  let hasAskedConsequences = false;
  let isOwnQuestion = false; // whether the question on display is one of `submit`
  let isSending = false;
  let isDone = false;
  let hasUnsavedText = false;

  function update() {
    controls.disabled = isSending;
    actions.disabled = isSending;
    button.disabled = plan === null;
    button.className = isDangerous || isDestructive(seen) || question.hasChildNodes() ? "danger" : "primary";
    show(progress, isSending && "Waiting for the cluster…");
  }

  /** Runs `load(read, signal)` in the place of any earlier one. Until it has succeeded, the button is off. */
  async function readInto(place, load, afterMs = 0) {
    reading.abort();
    reading = new AbortController();
    const { signal } = reading;
    plan = null;
    seen = [];
    withdrawQuestion();
    update();
    if (place.hasChildNodes()) place.classList.add("is-stale");
    else show(place, element("p", { class: "muted" }, "Loading…"));
    try {
      if (afterMs) await new Promise((resolve) => setTimeout(resolve, afterMs));
      signal.throwIfAborted();
      await load((operation, parameters, body) => call(operation, parameters, { body, signal, isRead: true }), signal);
    } catch (error) {
      if (signal.aborted) return;
      show(
        place,
        errorNotice(error, () => readInto(place, load)),
      );
    }
    place.classList.remove("is-stale");
    update();
  }

  async function loadFields(read, signal) {
    const loaded = await fields(read);
    signal.throwIfAborted();
    showFields(loaded);
  }

  function showFields(made) {
    show(contents, made);
    if (hasPreview) readInto(previewed, loadPreview);
    else plan = {};
    update();
    (
      form.querySelector("[autofocus]") ??
      controls.querySelector("input:not([type=checkbox]), select") ??
      dismiss
    ).focus();
  }

  async function loadPreview(read, signal) {
    const invalid = watched.find((control) => control.willValidate && !control.validity.valid);
    if (invalid) return show(previewed, invalidNote(invalid));
    const made = preview ? await preview(read) : { plan: {} };
    const { consequences, invalid: refusals } = await judge(
      read,
      showsConsequences && made.plan ? changes(made.plan) : [],
    );
    signal.throwIfAborted();
    seen = consequences;
    show(
      previewed,
      made.content,
      refusals.length > 0 && notice("bad", refusals[0].message),
      sentenceList(sentencesOf(seen)),
      nameIfDestructive !== null && isDestructive(seen) && nameField(nameIfDestructive),
    );
    show(heading, made.title ?? title);
    dialog.ariaLabel = heading.textContent;
    plan = refusals.length === 0 || sendsInvalid ? made.plan : null;
  }

  /** Throws a question unless the user has seen the present consequences. Counts that keep moving are asked about once. */
  async function confirmConsequences() {
    const read = (operation, parameters, body) => call(operation, parameters, { body, isRead: true });
    const { consequences } = await judge(read, changes(plan));
    const sentences = sentencesOf(consequences);
    const isSame = hasAskedConsequences
      ? gistOf(consequences) === gistOf(seen)
      : sentences.join() === sentencesOf(seen).join();
    if (isSame || consequences.length === 0) return;
    const isNews = showsConsequences || hasAskedConsequences;
    seen = consequences;
    hasAskedConsequences = true;
    throw new ConsequenceQuestion(isNews ? ["This has changed meanwhile.", ...sentences] : sentences, {
      label: isNews ? "Do it, even if the counts change again" : "Accept this",
      nameToType: asksOnSubmit && isDestructive(consequences) ? nameIfDestructive : null,
    });
  }

  function withdrawQuestion() {
    if (hasAskedConsequences) seen = [];
    hasAskedConsequences = false;
    isOwnQuestion = false;
    show(question);
  }

  /** An edit takes back the preview, the question and the error, which were about other values. */
  function onEdit({ target }) {
    hasUnsavedText ||= target.matches("textarea");
    show(problem);
    withdrawQuestion();
    if (watched.includes(target)) readInto(previewed, loadPreview, PREVIEW_AFTER_MS);
    update();
  }

  async function onSubmit(event) {
    event.preventDefault();
    if (isSending || plan === null || !action) return;
    const focused = document.activeElement;
    isSending = true;
    show(problem);
    update();
    try {
      const onProgress = (text) => show(progress, text);
      if (changes) await confirmConsequences();
      const outcome = await submit(plan, { isAccepted: isOwnQuestion, onProgress });
      if (outcome) announce(outcome);
      finish();
    } catch (error) {
      isSending = false;
      update();
      focused.focus();
      showFailure(error.name === "TimeoutError" ? new Error(NO_RESPONSE) : error);
    }
  }

  function showFailure(error) {
    const isQuestion = error instanceof Question;
    if (!dialog.open) return announce(`${name}: ${isQuestion ? "Nothing was changed. " : ""}${error.message}`, "bad");
    if (isQuestion) return ask(error);
    show(problem, notice("bad", error.message)).scrollIntoView({ block: "nearest" });
    if (hasPreview && error.status === CONFLICT) readInto(previewed, loadPreview);
  }

  function ask(asked) {
    const { message, sentences = [message], label, nameToType } = asked;
    isOwnQuestion = !(asked instanceof ConsequenceQuestion);
    const answer = nameToType ? nameField(nameToType) : labelled(checkbox({ required: true }), label);
    show(question, element("div", { role: "alert" }, sentenceList(sentences)), answer);
    update();
    answer.querySelector("input").focus();
  }

  function finish() {
    isDone = true;
    dialog.close();
  }

  function otherButton([label, open]) {
    return element("button", { type: "button", onclick: async () => (await open()) && finish() }, label);
  }

  function onClick(event) {
    const isLink = isPlainClick(event) && event.target.closest("a[href]:not([target], [download])");
    if (isLink) dialog.close();
  }

  /** This listens to the whole document, because the focus leaves a dialog whose controls are disabled. */
  function onKey(event) {
    if (dialog !== openDialogs().at(-1)) return;
    if (event.key === "Enter" && event.repeat && !event.target.matches("textarea")) event.preventDefault();
    if (event.key !== "Escape" || !(isSending || hasUnsavedText)) return;
    event.preventDefault();
    if (isSending) return;
    hasUnsavedText = false;
    show(problem, notice("warning", "Press Escape again to discard what you have typed."));
  }

  for (const own of buttons) own.addEventListener("click", () => show(problem));
  dialog.addEventListener("click", ignoreSecondClick, { capture: true });
  dialog.addEventListener("cancel", (event) => isSending && event.preventDefault());
  document.addEventListener("keydown", onKey);
  dialog.dataset.name = name; // a preview may change the title
  document.body.append(dialog);
  dialog.showModal();
  if (typeof fields === "function") readInto(contents, loadFields);
  else showFields(fields);
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      reading.abort();
      document.removeEventListener("keydown", onKey);
      dialog.remove();
      resolve(isDone);
    });
  });
}

/** The second half of a double click may land on a control that the first half has brought under the pointer. */
function ignoreSecondClick(event) {
  if (event.detail < 2 || !event.target.closest(".actions, a")) return;
  event.preventDefault();
  event.stopPropagation();
}

function nameField(name) {
  const typed = textInput({ required: true, name: "confirmation" });
  typed.addEventListener("input", () =>
    typed.setCustomValidity(visible(typed.value) === visible(name) ? "" : `Type ${visible(name)}`),
  );
  const label = element("span", {}, "Type ", element("code", {}, name), " to confirm");
  return element("label", { class: "field" }, label, typed);
}

function invalidNote(control) {
  if (control.validity.valueMissing && !control.validity.badInput)
    return element("p", { class: "muted" }, "Fill in the form to see what would happen.");
  return notice("warning", control.validationMessage);
}
