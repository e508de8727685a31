// Who may do what: users, their ACLs and their quotas.

import {
  addAcl,
  createUser,
  deleteUser,
  removeAcl,
  removeQuota,
  setControl,
  setPassword,
  setQuota,
} from "./access_changes.js";
import { badge, element, pageHead, show } from "./elements.js";
import { keepLoaded } from "./figures.js";
import { count } from "./format.js";
import { call } from "./request.js";
import { limitsText, quotaOwner, resourceText, userText, words } from "./rule_texts.js";
import { createTable } from "./table.js";

export const title = "Access";

const LOAD_MS = 10_000;
const MEANINGS = {
  off: "Every client may do everything: the ACLs below are not enforced.",
  report: "Every client may do everything. Requests that the ACLs would deny are listed below.",
  on: "Clients may do only what the ACLs below allow.",
};

export function open(root) {
  const modeButtons = Object.keys(MEANINGS).map((mode) => [
    mode,
    button(mode[0].toUpperCase() + mode.slice(1), setControl, mode, ""),
  ]);
  const modes = element(
    "div",
    { class: "choice", role: "group", "aria-label": "Access control" },
    modeButtons.map(([, made]) => made),
  );
  const meaning = element("span", { class: "muted" });
  const control = element("div", { class: "toolbar" }, modes, meaning);
  const refusals = createTable({
    label: "Denied",
    identity: ["principal", "host", "operation", "resource_type", "name"],
    columns: [
      ...rightColumns,
      { title: "Times", cell: (one) => count(one.count), isNumber: true, width: "80px", order: (one) => one.count },
    ],
  });
  const refusedTitle = element("h2");
  const refused = element("div", { class: "pane", hidden: true }, refusedTitle, refusals.root);
  const users = createTable({
    label: "Users",
    identity: ["user_name"],
    empty: "There are no users",
    columns: [
      { title: "User", cell: (one) => one.user_name, order: (one) => one.user_name },
      { title: "Authentication", cell: (one) => one.mechanisms.join(", "), isWide: true },
      {
        title: "",
        cell: (one) => [button("Password", setPassword, one.user_name), button("Delete", deleteUser, one.user_name)],
        width: "205px",
        class: "end",
      },
    ],
  });
  const rights = createTable({
    label: "ACLs",
    identity: ["principal", "host", "permission", "operation", "resource_type", "pattern_type", "resource_name"],
    empty: "There are no ACLs",
    columns: [
      ...rightColumns,
      { title: "", cell: (one) => button("Remove", removeAcl, one), width: "90px", class: "end" },
    ],
  });
  const quotas = createTable({
    label: "Quotas",
    identity: ["entity"],
    empty: "There are no quotas, so clients are not throttled",
    columns: [
      { title: "For", cell: (one) => marked(quotaOwner(one), one) },
      {
        title: "Limits",
        cell: (one) => limitsText(one.limits),
        width: "45%",
      },
      { title: "", cell: (one) => button("Remove", removeQuota, one), width: "90px", class: "end" },
    ],
  });

  /** `act` returns whether it has changed something. */
  function button(text, act, subject, kind = "plain") {
    const onclick = async () => (await act(subject)) && loading.now();
    return element("button", { type: "button", class: kind, onclick }, text);
  }

  // Each part loads by itself, because each may need another permission.
  const parts = [];
  const loading = { now: () => parts.forEach((part) => part.now()) };
  function loaded(operation, onLoad, ...content) {
    const problem = element("div");
    async function load(signal) {
      const answer = await call(operation, {}, { signal });
      onLoad(answer);
      return answer.unanswered;
    }
    parts.push(keepLoaded(problem, load, LOAD_MS));
    return element("div", { class: "pane" }, problem, content);
  }

  function showControl(state) {
    for (const [mode, made] of modeButtons) made.ariaPressed = String(mode === state.control);
    show(meaning, MEANINGS[state.control]);
    show(refusedTitle, state.control === "on" ? "Recently denied" : "Would be denied");
    refused.hidden = state.refusals.length === 0;
    refusals.setRows(state.refusals);
  }

  const section = (name, operation, table, ...more) =>
    element(
      "div",
      { class: "pane" },
      element("div", { class: "toolbar" }, element("h2", {}, name), element("span", { class: "spacer" }), more),
      loaded(operation, ({ data }) => table.setRows(data), table.root),
    );
  show(
    root,
    pageHead(title),
    loaded("getKraftAccessControl", showControl, control, refused),
    section("Users", "listKraftUsers", users, button("Create user", createUser, null, "")),
    section("ACLs", "getKafkaAcls", rights, button("Add ACL", addAcl, null, "")),
    section("Quotas", "listKraftQuotas", quotas, button("Set quota", setQuota, null, "")),
  );
  return () => parts.forEach((part) => part.end());
}

const rightColumns = [
  { title: "User", cell: (one) => marked(userText(one.principal), one), order: (one) => one.principal },
  {
    title: "",
    cell: (one) => (one.permission === "DENY" ? badge("may not", "bad") : one.permission ? badge("may", "good") : ""),
    width: "76px",
  },
  {
    title: "Operation",
    cell: (one) => words(one.operation),
    order: (one) => one.operation,
    width: "min(140px, 20vw)",
  },
  { title: "On", cell: resourceText, order: resourceText },
  { title: "From", cell: (one) => (one.host === "*" ? "anywhere" : one.host), width: "140px" },
];

/** The text, with a mark if the ACL or quota can never apply. */
function marked(text, rule) {
  return rule.never_applies ? element("span", { title: rule.never_applies }, `${text} (never applies)`) : text;
}
