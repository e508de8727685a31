// Dialogs that change users, ACLs and quotas, and the login that such a change may need.

import { changeOf } from "./consequences.js";
import { openForm, Outdated, Question } from "./dialog.js";
import { element, field, select, show, withCode } from "./elements.js";
import {
  checkbox,
  columns,
  labelled,
  nameInput,
  replaceOptions,
  requiredSelect,
  showField,
  textInput,
} from "./form.js";
import { ACL_OPERATIONS } from "../operations.js"; // made by the node
import { call, ifDenied, login, logIn } from "./request.js";
import { aclText, limitsText, limitText, quotaOwner, userText, words } from "./rule_texts.js";

const CLUSTER_NAME = "kafka-cluster";
const MB = 1_000_000;
const LOCKED_OUT = 40903;
const LOCKS_OUT =
  "You would be locked out: afterwards you could no longer administer the cluster. " +
  "Let another administrator make this change, or confirm it below.";
const NO_WAY_BACK =
  "You could not switch access control off again, since no ACL lets you alter the cluster. " +
  "Make a user an administrator (Add ACL: “all” on “cluster”), and log in as that user.";
const ADMIN_FILE =
  "If `kraft up` has made this cluster, write the new password to `kraft-data/security/admin-password` too. " +
  "The `kraft` commands on that machine log in with it.";
const LITERAL = "Match literally, even what looks like a pattern or a list";

const optionsOf = (names) => names.map((name) => [name, words(name)]);
const passwordInput = () => element("input", { type: "password", autocomplete: "new-password", required: true });

/** Sends a change that the cluster refuses if it would lock the user out, and turns that refusal into a question. */
async function callUnlessLockedOut(operation, parameters, { body, isAccepted }) {
  try {
    return await call(operation, { ...parameters, force: isAccepted || null }, { body });
  } catch (error) {
    if (error.body?.error_code !== LOCKED_OUT) throw error;
    throw new Question(LOCKS_OUT, { label: "Do it, although it locks me out" });
  }
}

/** A login that the cluster does not demand. `methods` are those of `getKraftAccessControl`. */
export function offerLogin(methods) {
  if (methods.length === 0)
    return openForm({ title: "Log in", fields: element("p", {}, "The cluster has no users yet. Create one first.") });
  const user = textInput({ autocomplete: "username", required: true });
  const password = element("input", { type: "password", autocomplete: "current-password", required: true });
  const token = textInput({ oninput: () => (user.required = password.required = !token.value) });
  return openForm({
    title: "Log in",
    action: "Log in",
    fields: [field("User", user), field("Password", password), methods.includes("token") && field("Or a token", token)],
    submit: () => logIn({ user: user.value, password: password.value, token: token.value }),
  });
}

export function createUser() {
  const name = nameInput({ required: true });
  const password = passwordInput();
  return openForm({
    title: "Create user",
    action: "Create",
    fields: [field("Name", name), field("Password", password)],
    async submit() {
      await call("createKraftUser", {}, { body: { user_name: name.value, password: password.value } });
      return `User ${name.value} is created.`;
    },
  });
}

export function setPassword(user) {
  const password = passwordInput();
  return openForm({
    title: `New password for ${user}`,
    action: "Set password",
    fields: [field("Password", password), user === "admin" && element("p", { class: "muted" }, withCode(ADMIN_FILE))],
    changes: () => [changeOf("updateKraftUserPassword", { user }, { password: "" })],
    async submit() {
      const isOwn = login.get().user === user && login.get().authorization.startsWith("Basic ");
      await call("updateKraftUserPassword", { user }, { body: { password: password.value } });
      // The password is changed even if this fails. The next request then brings up the login form.
      if (isOwn) await logIn({ user, password: password.value }).catch(() => null);
      return `${user} has a new password.`;
    },
  });
}

export function deleteUser(user) {
  const keepsRules = checkbox();

  return openForm({
    title: `Delete ${user}`,
    action: "Delete user",
    nameToType: user,
    fields: labelled(keepsRules, "Keep the ACLs and quotas, for a token or a certificate of that name"),
    watched: [keepsRules],
    preview: () => ({ plan: { user, keep_rules: keepsRules.checked || null } }),
    changes: (plan) => [changeOf("deleteKraftUser", plan)],
    async submit(plan, { isAccepted }) {
      await callUnlessLockedOut("deleteKraftUser", plan, { isAccepted });
      return `User ${user} is deleted.`;
    },
  });
}

export function addAcl() {
  const user = textInput({ required: true });
  const permission = select(
    {},
    [
      ["ALLOW", "may"],
      ["DENY", "may not"],
    ],
    "ALLOW",
  );
  const operation = requiredSelect({}, optionsOf(ACL_OPERATIONS.TOPIC), "READ");
  const kind = select({ onchange: onKind }, optionsOf(Object.keys(ACL_OPERATIONS)), "TOPIC");
  const name = textInput({ required: true });
  const host = textInput();
  const literal = checkbox();
  const stranger = element("small", { class: "warning-text", role: "status" });
  const nameField = field("Name", name, "“orders”, “orders-*” for a prefix, “*” for all");

  function onKind() {
    replaceOptions(operation, optionsOf(ACL_OPERATIONS[kind.value]));
    showField(nameField, kind.value !== "CLUSTER");
  }

  /** A user with a token or a certificate is in no list, so an unknown name is no error. */
  function showStranger(users) {
    const typed = user.value.replace(/^User:/, "");
    const isKnown = ["", "*", "ANONYMOUS"].includes(typed) || users.some((one) => one.user_name === typed);
    show(
      stranger,
      !isKnown &&
        `There is no user ${typed}. The ACL applies only to a token, a certificate or a later user with this name.`,
    );
  }

  call("listKraftUsers").then(
    ({ data }) => {
      user.addEventListener("input", () => showStranger(data));
      showStranger(data);
    },
    () => null, // the dialog works without this hint
  );

  function resource() {
    if (kind.value === "CLUSTER") return { resource_name: CLUSTER_NAME, pattern_type: "LITERAL" };
    const isPrefix = name.value.endsWith("*") && name.value !== "*" && !literal.checked;
    if (isPrefix) return { resource_name: name.value.slice(0, -1), pattern_type: "PREFIXED" };
    return { resource_name: name.value, pattern_type: "LITERAL" };
  }

  function typedAcl() {
    return {
      resource_type: kind.value,
      ...resource(),
      principal: user.value.startsWith("User:") ? user.value : `User:${user.value}`,
      host: host.value || "*",
      operation: operation.value,
      permission: permission.value,
    };
  }

  async function submit(_plan, { isAccepted }) {
    const body = typedAcl();
    const { data: same } = await call("getKafkaAcls", body).catch(ifDenied({ data: [] }));
    if (same.length > 0) return `Nothing was added, because this ACL exists already: ${aclText(body)}.`;
    await callUnlessLockedOut("createKafkaAcls", { literal: literal.checked || null }, { body, isAccepted });
    return `Added the ACL: ${aclText(body)}.`;
  }

  return openForm({
    title: "Add ACL",
    action: "Add",
    fields: [
      columns(field("User", user, "“*” is every user"), field("Permission", permission), field("Operation", operation)),
      stranger,
      columns(field("On", kind), nameField),
      field("From address", host, "One IP address. Leave it empty for all addresses."),
      labelled(literal, LITERAL),
    ],
    changes: () => [changeOf("createKafkaAcls", {}, typedAcl())],
    asksOnSubmit: true,
    submit,
  });
}

export function removeAcl({ resource_type, resource_name, pattern_type, principal, host, operation, permission }) {
  const acl = { resource_type, resource_name, pattern_type, principal, host, operation, permission };
  return openForm({
    title: `Remove an ACL of ${userText(principal)}`,
    action: "Remove ACL",
    nameToType: principal.replace(/^User:/, ""),
    fields: element("p", {}, element("b", {}, aclText(acl))),
    changes: () => [changeOf("deleteKafkaAcls", acl)],
    async submit(_plan, { isAccepted }) {
      const { data } = await callUnlessLockedOut("deleteKafkaAcls", acl, { isAccepted });
      if (data.length === 0) throw new Error("Nothing was removed: this ACL no longer exists.");
      return `Removed the ACL: ${aclText(acl)}.`;
    },
  });
}

/** The limits that this user, application or address has now. */
async function readLimits(read, entity) {
  const { data } = await read("listKraftQuotas");
  return data.find((quota) => JSON.stringify(quota.entity) === JSON.stringify(entity))?.limits ?? {};
}

const quotaChanges = ({ entity, limits }) => [changeOf("updateKraftQuotas", {}, { data: [{ entity, limits }] })];

/** Changes the limits of an entity, unless they are no longer those that the user has seen `before`. */
async function changeLimits({ entity, before, limits, literal = false }) {
  if (limitsText(await readLimits(call, entity)) !== limitsText(before))
    throw new Outdated("Nothing was changed, because someone has changed this quota meanwhile. Check it again.");
  await call("updateKraftQuotas", {}, { body: { data: [{ entity, limits }], literal } });
}

export function setQuota() {
  const kind = select(
    {},
    [
      ["user", "A user"],
      ["client_id", "An application, by its client id"],
    ],
    "user",
  );
  const name = textInput({ placeholder: "empty for the default quota", autofocus: true });
  const edited = new Set();
  const megabytes = () =>
    element("input", {
      type: "number",
      min: 1 / MB,
      step: "any",
      placeholder: "no limit",
      oninput: ({ target }) => edited.add(target),
    });
  const inputs = { producer_byte_rate: megabytes(), consumer_byte_rate: megabytes() };
  const literal = checkbox();

  /** The fields that the user has not edited show the present limits, and are not sent. */
  async function preview(read) {
    const entity = { [kind.value]: name.value || null };
    const before = await readLimits(read, entity);
    const limits = {};
    for (const [key, input] of Object.entries(inputs)) {
      const present = before[key] ?? null;
      const typed = input.value === "" ? null : Math.round(input.valueAsNumber * MB);
      if (!edited.has(input)) input.value = present === null ? "" : present / MB;
      else if (typed !== present) limits[key] = typed;
    }
    const lines = Object.entries(limits).map(([key, value]) =>
      element("p", {}, `${limitText(key, before[key] ?? null)} → ${limitText(key, value)}`),
    );
    if (lines.length === 0) return { content: element("p", { class: "muted" }, "Nothing would change."), plan: null };
    return { content: lines, plan: { entity, before, limits } };
  }

  async function submit(plan, { isAccepted }) {
    const owner = quotaOwner(plan);
    if (!isAccepted && Object.keys(plan.limits).some((key) => key in plan.before))
      throw new Question(`There is a quota for ${owner}: ${limitsText(plan.before)}.`, { label: "Change this quota" });
    await changeLimits({ ...plan, literal: literal.checked });
    return `The quota for ${owner} is changed: ${limitsText(plan.limits)}.`;
  }

  return openForm({
    title: "Set quota",
    action: "Set",
    fields: [
      columns(field("For", kind), field("Name", name)),
      columns(field("Write, MB/s", inputs.producer_byte_rate), field("Read, MB/s", inputs.consumer_byte_rate)),
      labelled(literal, LITERAL),
      element("p", { class: "muted" }, "The limits apply to each node separately."),
    ],
    watched: [kind, name, ...Object.values(inputs)],
    preview,
    changes: quotaChanges,
    submit,
  });
}

export function removeQuota({ entity }) {
  const owner = quotaOwner({ entity });
  return openForm({
    title: `Remove the quota for ${owner}`,
    action: "Remove quota",
    isDangerous: true,
    async preview(read) {
      const before = await readLimits(read, entity);
      const limits = Object.fromEntries(Object.keys(before).map((key) => [key, null]));
      if (Object.keys(before).length === 0) return { content: "This quota no longer exists.", plan: null };
      return { content: `These limits end: ${limitsText(before)}.`, plan: { entity, before, limits } };
    },
    changes: quotaChanges,
    async submit(plan) {
      await changeLimits(plan);
      return `Removed the quota for ${owner}.`;
    },
  });
}

/** Whether nodes apply the ACLs: `off`, `report` or `on`. */
export function setControl(control) {
  const texts = {
    off: "Nodes ignore the ACLs.",
    report:
      "Nothing is denied. This page lists the requests that would be denied, so that you can add the missing ACLs.",
    on: "Nodes enforce the ACLs. Use “Report” first to see what would be denied.",
  };
  return openForm({
    title: `Set access control to “${control}”`,
    action: "Change",
    isDangerous: true,
    fields: element("p", {}, texts[control]),
    changes: () => [changeOf("updateKraftAccessControl", {}, { control })],
    async submit() {
      await call("updateKraftAccessControl", {}, { body: { control } }).catch((error) => {
        throw error.body?.error_code === LOCKED_OUT ? new Error(NO_WAY_BACK) : error;
      });
      return `Access control is set to “${control}”.`;
    },
  });
}
