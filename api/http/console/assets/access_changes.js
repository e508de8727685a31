// Dialogs that change users, rights and quotas.

import { openForm } from "./dialog.js";
import { element, field, select } from "./elements.js";
import { call } from "./request.js";

const OPERATIONS = {
  TOPIC: ["READ", "WRITE", "CREATE", "DESCRIBE", "DELETE", "ALTER", "DESCRIBE_CONFIGS", "ALTER_CONFIGS", "ALL"],
  GROUP: ["READ", "DESCRIBE", "DELETE", "ALL"],
  CLUSTER: [
    "DESCRIBE",
    "ALTER",
    "CREATE",
    "DESCRIBE_CONFIGS",
    "ALTER_CONFIGS",
    "IDEMPOTENT_WRITE",
    "CLUSTER_ACTION",
    "ALL",
  ],
  TRANSACTIONAL_ID: ["WRITE", "DESCRIBE", "ALL"],
};
const CLUSTER_NAME = "kafka-cluster";
const MB = 1_000_000;

const words = (name) => [name, name.toLowerCase().replaceAll("_", " ")];
const passwordInput = () => element("input", { type: "password", autocomplete: "new-password", required: true });
const checkbox = () => element("input", { type: "checkbox" });
const option = (input, text) => element("label", {}, input, ` ${text}`);
const LITERAL = "Match literally, even what looks like a pattern or a list";

export function createUser() {
  const name = element("input", { required: true, autofocus: true, autocomplete: "off", spellcheck: "false" });
  const password = passwordInput();
  return openForm({
    title: "Create user",
    action: "Create",
    fields: [field("Name", name), field("Password", password)],
    submit: () => call("createKraftUser", {}, { body: { user_name: name.value, password: password.value } }),
  });
}

export function setPassword(user) {
  const password = passwordInput();
  return openForm({
    title: `New password for ${user}`,
    action: "Set password",
    fields: [field("Password", password, "The old password stops working at once.")],
    submit: () => call("updateKraftUserPassword", { user }, { body: { password: password.value } }),
  });
}

export function deleteUser(user) {
  const keepsRules = checkbox();
  return openForm({
    title: `Delete ${user}`,
    action: "Delete user",
    isDangerous: true,
    fields: [
      element("p", {}, "The user can no longer log in, and loses its quotas and the ACLs that allow it something."),
      option(keepsRules, "Keep the ACLs and quotas, for a token or a certificate of that name"),
    ],
    submit: () => call("deleteKraftUser", { user, keep_rules: keepsRules.checked || null }),
  });
}

export function grantRight() {
  const user = element("input", { required: true, autofocus: true, autocomplete: "off", spellcheck: "false" });
  const permission = select(
    {},
    [
      ["ALLOW", "may"],
      ["DENY", "may not"],
    ],
    "ALLOW",
  );
  const operation = select({}, OPERATIONS.TOPIC.map(words), "READ");
  const kind = select({ onchange: onKind }, Object.keys(OPERATIONS).map(words), "TOPIC");
  const name = element("input", { required: true, autocomplete: "off", spellcheck: "false" });
  const host = element("input", { placeholder: "anywhere", autocomplete: "off" });
  const literal = checkbox();
  const nameField = field("Name", name, "“orders”, “orders-*” for a prefix, “*” for all");

  function onKind() {
    operation.replaceChildren(...select({}, OPERATIONS[kind.value].map(words), "").children);
    nameField.hidden = kind.value === "CLUSTER";
    name.required = !nameField.hidden;
  }

  function acl() {
    const isPrefix = name.value.endsWith("*") && name.value !== "*" && !literal.checked;
    return {
      resource_type: kind.value,
      resource_name: kind.value === "CLUSTER" ? CLUSTER_NAME : isPrefix ? name.value.slice(0, -1) : name.value,
      pattern_type: isPrefix && kind.value !== "CLUSTER" ? "PREFIXED" : "LITERAL",
      principal: user.value.startsWith("User:") ? user.value : `User:${user.value}`,
      host: host.value || "*",
      operation: operation.value,
      permission: permission.value,
    };
  }

  return openForm({
    title: "Add ACL",
    action: "Add",
    fields: [
      element(
        "div",
        { class: "columns" },
        field("User", user, "“*” is every user"),
        field("Permission", permission),
        field("Operation", operation),
      ),
      element("div", { class: "columns" }, field("On", kind), nameField),
      field("From address", host),
      option(literal, LITERAL),
    ],
    submit: () => call("createKafkaAcls", { literal: literal.checked || null }, { body: acl() }),
  });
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
  const name = element("input", {
    placeholder: "empty for the default quota",
    autofocus: true,
    autocomplete: "off",
    spellcheck: "false",
  });
  const megabytes = () => element("input", { type: "number", min: 0.001, step: "any", placeholder: "no limit" });
  const [write, read] = [megabytes(), megabytes()];
  const literal = checkbox();
  const limit = (input) => (input.value === "" ? null : Number(input.value) * MB);
  return openForm({
    title: "Set quota",
    action: "Set",
    fields: [
      element("div", { class: "columns" }, field("For", kind), field("Name", name)),
      element("div", { class: "columns" }, field("Write, MB/s", write), field("Read, MB/s", read)),
      option(literal, LITERAL),
      element("p", { class: "muted" }, "The limits apply to each node separately."),
    ],
    submit: () => {
      const limits = { producer_byte_rate: limit(write), consumer_byte_rate: limit(read) };
      const data = [{ entity: { [kind.value]: name.value || null }, limits }];
      return call("updateKraftQuotas", {}, { body: { data, literal: literal.checked } });
    },
  });
}

/** Whether nodes apply the rights: `off`, `report` or `on`. */
export function setControl(control) {
  const texts = {
    off: "Every client may then do everything.",
    report:
      "Nothing is denied. This page lists the requests that would be denied, so that you can add the missing ACLs.",
    on: "Clients may then do only what the ACLs allow, also on open connections. Use “Report” first to see what would be denied.",
  };
  return openForm({
    title: `Set access control to “${control}”`,
    action: "Change",
    isDangerous: control === "on",
    fields: [element("p", {}, texts[control])],
    submit: () => call("updateKraftAccessControl", {}, { body: { control } }),
  });
}
