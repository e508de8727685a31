// The parts of the shell commands that pages offer for copying. No command contains a secret.

import { HOME } from "./addresses.js";
import { field } from "./elements.js";
import { textInput } from "./form.js";
import { login } from "./request.js";
import { createStore } from "./store.js";

const IS_SECURE = HOME.startsWith("https:");
const AUTHORITY = `kraft.authority ${HOME}`;

/** The file with the certificate of the cluster's CA, as the user has last typed it. Empty: the command needs none. */
export const authorityFile = createStore(IS_SECURE ? (localStorage.getItem(AUTHORITY) ?? "ca.pem") : "");
authorityFile.subscribe((file) => IS_SECURE && localStorage.setItem(AUTHORITY, file));

/** The field that changes `authorityFile`, if the cluster has TLS. It shows the changes by other fields until `signal`. */
export function authorityField(signal) {
  if (!IS_SECURE) return null;
  const input = textInput({ oninput: () => authorityFile.set(input.value) });
  signal.addEventListener(
    "abort",
    authorityFile.subscribe((file) => (input.value = file)),
  );
  return field("CA file for the command", input, "Leave it empty if your system trusts the cluster's certificates.");
}

export const quoted = (text) => (/^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`);

/** The options with which curl trusts the node and logs in. It asks for a password, and takes a token from the shell. */
export function curlAccess() {
  const { user, authorization } = login.get();
  const token = '-H "Authorization: Bearer ${token:?set this variable to your token}"';
  return [
    authorityFile.get() && `--cacert ${quoted(authorityFile.get())}`,
    authorization && (isToken(authorization) ? token : `-u ${quoted(user)}`),
  ];
}

/** The beginning of a `kraft` command, with which it trusts the node and logs in. */
export function kraftCommand(name) {
  const { user, authorization } = login.get();
  return [
    authorityFile.get() && `SSL_CERT_FILE=${quoted(authorityFile.get())}`,
    `kraft ${name}`,
    authorization && (isToken(authorization) ? "--token-file token.txt" : `--user ${quoted(user)}`),
  ];
}

const isToken = (authorization) => authorization.startsWith("Bearer ");
