// Who may do what: users, their ACLs and their quotas.

import {
  addAcl,
  createUser,
  deleteUser,
  offerLogin,
  removeAcl,
  removeQuota,
  setControl,
  setPassword,
  setQuota,
} from "./access_changes.js";
import { badge, element, pageHead, searchBox, show } from "./elements.js";
import { keepLoaded } from "./figures.js";
import { count } from "./format.js";
import { longName } from "./long_names.js";
import { call, login } from "./request.js";
import { aclText, limitsText, quotaOwner, resourceText, userText, words } from "./rule_texts.js";
import { createTable } from "./table.js";

export const title = "Access";

const LOAD_MS = 10_000;
const DENIED = "Super users are not shown: that needs DESCRIBE_CONFIGS on the cluster.";
const MEANINGS = {
  off: "Every client may do everything: the ACLs below are not enforced.",
  report: "Every client may do everything. Requests that the ACLs would deny are listed below.",
  on: "Clients may do only what the ACLs below allow.",
};

export function open(root, route) {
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
  let loginMethods = [];
  const loginButton = button("Log in", () => offerLogin(loginMethods), null, "");
  const superUsers = element("p", { class: "muted", hidden: true });
  const control = element("div", { class: "toolbar", hidden: true }, modes, meaning, loginButton);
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
      { title: "User", cell: (one) => longName(one.user_name), order: (one) => one.user_name },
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
  for (const table of [refusals, rights]) table.root.classList.add("has-second-lines");
  const search = searchBox("Search ACLs", route.query.get("search"), showAcls);
  const found = element("small", { role: "status" });
  const noMatch = element("p", { class: "muted", hidden: true }, "No ACL matches.");
  let acls = null;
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
    const { super_users, login_methods } = state;
    loginMethods = login_methods;
    loginButton.hidden = login.get().user !== null;
    control.hidden = false;
    show(superUsers, super_users ? `Super users, whom no ACL limits: ${super_users.map(userText).join("; ")}` : DENIED);
    superUsers.hidden = super_users?.length === 0;
    show(refusedTitle, state.control === "on" ? "Recently denied" : "Would be denied");
    refused.hidden = state.refusals.length === 0;
    refusals.setRows(state.refusals);
  }

  /** Shows the ACLs that have each word of the search, as the table words them or as they are stored. */
  function showAcls() {
    route.keep({ search: search.value });
    if (acls === null) return;
    const wanted = search.value.toLowerCase().split(/\s+/).filter(Boolean);
    const rows = acls.filter((acl) => {
      const text = `${aclText(acl)} ${acl.principal} ${acl.operation} ${acl.permission}`.toLowerCase();
      return wanted.every((word) => text.includes(word));
    });
    show(found, wanted.length > 0 && `${count(rows.length)} of ${count(acls.length)}`);
    rights.root.hidden = rows.length === 0 && acls.length > 0;
    noMatch.hidden = !rights.root.hidden;
    rights.setRows(rows);
  }

  const aclList = {
    root: [rights.root, noMatch],
    setRows(rows) {
      acls = rows;
      showAcls();
    },
  };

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
    loaded("getKraftAccessControl", showControl, control, superUsers, refused),
    section("Users", "listKraftUsers", users, button("Create user", createUser, null, "")),
    section("ACLs", "getKafkaAcls", aclList, found, search, button("Add ACL", addAcl, null, "")),
    section("Quotas", "listKraftQuotas", quotas, button("Set quota", setQuota, null, "")),
  );
  return () => parts.forEach((part) => part.end());
}

/** A phone has no room for the columns On and From, and shows them below the user. */
const userCell = (rule) => [
  marked(userText(rule.principal), rule),
  element("small", { class: "second-line" }, longName(resourceText(rule)), rule.host !== "*" && `from ${rule.host}`),
];

const rightColumns = [
  { title: "User", cell: userCell, order: (one) => one.principal },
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
  { title: "On", cell: (one) => longName(resourceText(one)), order: resourceText, isWide: true },
  { title: "From", cell: (one) => (one.host === "*" ? "anywhere" : one.host), width: "140px", isWide: true },
];

/** The text, with a mark if the ACL or quota can never apply. */
function marked(text, rule) {
  if (!rule.never_applies) return rule.principal === "User:ANONYMOUS" ? text : longName(text);
  return element("span", { title: `${text}: ${rule.never_applies}` }, `${text} (never applies)`);
}
