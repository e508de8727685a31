// The frame around all pages: navigation, theme, login, and which node answers.
//
// A page is a link in the navigation, and a module of the same name that exports `title` and `open(root, route, signal)`:
// it builds into `root`, and may return a function that ends what it started; `signal` aborts when the user leaves.
// `route.query` has the parameters of the address; `route.keep({topic})` writes them into the address, without opening
// the page again, and `route.advance` does so in a new entry of the browser's history.
// Links are plain `<a>` with an address of `addresses.js`; `route.go` does the same as a click on one.

import { HOME, pageAddress } from "./addresses.js";
import { atPresentNode, connection, findNode, nameOf, staleness, watchNodes } from "./connection.js";
import { closeDialogs } from "./dialog.js";
import { element, emptyState, isPlainClick, show, visible } from "./elements.js";
import { health, showHealthIn, watchHealth } from "./health.js";
import { limitedBy } from "./limited_lists.js";
import { errorNotice, notice } from "./notices.js";
import { forgetLogin, learnNodes, login, logIn, logOut } from "./request.js";
import { repeat } from "./store.js";

const LEARN_EVERY_MS = 30_000;

const root = document.getElementById("page");
const navigation = [...document.querySelectorAll("#pages a")];
const links = navigation.filter((link) => link.id !== "manual");
let opening = new AbortController();

/** The page that a link or the location names; null if it leads out of the console. */
function nameIn({ origin, pathname }) {
  const address = `${origin}${pathname}/`;
  if (!address.startsWith(pageAddress(""))) return null;
  const name = address.slice(pageAddress("").length).replace(/\/+$/, "");
  return name || "overview";
}

const route = {
  get query() {
    return new URLSearchParams(location.search);
  },
  go,
  setTitle(title) {
    document.title = `${visible(title)} · Kraft`;
  },
  keep(changes) {
    const query = this.query;
    for (const [name, value] of Object.entries(changes)) {
      query.delete(name);
      for (const one of [value ?? []].flat()) if (one !== "") query.append(name, one);
    }
    history.replaceState(null, "", `${pageAddress(nameIn(location))}${query.size ? `?${query}` : ""}`);
  },
  advance(changes) {
    history.pushState(null, "", location.href);
    this.keep(changes);
  },
};

/** Shows another page, as a link to it does. After a redirect, the browser's Back skips the page that is left. */
function go(address, { isRedirect = false } = {}) {
  history[isRedirect ? "replaceState" : "pushState"](null, "", address);
  openPage();
  root.focus({ preventScroll: true });
}

async function openPage() {
  opening.abort();
  closeDialogs();
  const { signal } = (opening = new AbortController());
  const name = nameIn(location);
  const link = links.find((one) => nameIn(one) === name);
  for (const one of links)
    one === link ? one.setAttribute("aria-current", "page") : one.removeAttribute("aria-current");
  if (login.get().refusal) return showLogin();
  if (!link) return showNoPage();
  if (health.get()?.error?.status === 403) watchAsUser(); // the user may have got the permission since
  show(root); // the page that is left must take no click or key while the next one loads
  try {
    const module = await import(`./${name}.js`);
    if (signal.aborted) return;
    route.setTitle(module.title);
    root.dataset.page = name;
    const end = await module.open(root, route, signal);
    signal.aborted ? end?.() : signal.addEventListener("abort", () => end?.());
  } catch (error) {
    const node = await findNode();
    if (signal.aborted) return;
    if (node !== HOME && node !== null) {
      forgetLogin();
      return location.assign(atPresentNode(location.href)); // it has the files that are missing
    }
    show(
      root,
      errorNotice({ message: `This page cannot be shown: ${error.message}` }, () => location.reload()),
    );
    throw error;
  }
}

function showNoPage() {
  document.title = "No such page · Kraft";
  const pages = navigation.map(({ href, textContent }) => element("a", { class: "button", href }, textContent));
  show(
    root,
    emptyState(
      "There is no such page",
      `The console has nothing at ${decodedPath()}. It has these pages:`,
      element("div", { class: "toolbar" }, pages),
    ),
  );
}

function decodedPath() {
  try {
    return decodeURIComponent(location.pathname);
  } catch {
    return location.pathname;
  }
}

// -- login ----------------------------------------------------------------------------------------------------------

function showLogin() {
  const { refusal, takesTokens } = login.get();
  document.title = "Log in · Kraft";
  delete root.dataset.page;
  const user = element("input", { name: "user", autocomplete: "username", required: true });
  const password = element("input", {
    name: "password",
    type: "password",
    autocomplete: "current-password",
    required: true,
  });
  const token = takesTokens ? element("input", { name: "token", autocomplete: "off" }) : null;
  const problem = element("div", { role: "alert" });
  const button = element("button", { class: "primary" }, "Log in");
  token?.addEventListener("input", () => (user.required = password.required = !token.value));

  async function submit(event) {
    event.preventDefault();
    button.disabled = true;
    show(problem);
    try {
      await logIn({ user: user.value, password: password.value, token: token?.value });
    } catch (error) {
      show(problem, notice("bad", error.message));
      password.select();
    } finally {
      button.disabled = false;
    }
  }

  const labelled = (text, control) => element("label", { class: "field" }, element("span", {}, text), control);
  show(
    root,
    element(
      "form",
      { class: "login", onsubmit: submit },
      element("h1", {}, "Log in"),
      element("p", { class: "muted" }, refusal),
      labelled("User", user),
      labelled("Password", password),
      token && labelled("Or a token", token),
      problem,
      button,
    ),
  );
  user.focus();
}

let learning = null;
let watching = null;
let shownLogin = login.get();
login.subscribe(({ user, refusal, takesTokens }) => {
  const dark = () => matchMedia("(prefers-color-scheme: dark)").matches;
  const changeTheme = () => {
    const now = document.documentElement.dataset.theme ?? (dark() ? "dark" : "light");
    localStorage.setItem("kraft.theme", (document.documentElement.dataset.theme = now === "dark" ? "light" : "dark"));
  };
  show(
    document.getElementById("session"),
    user && element("span", { class: "user" }, user),
    user && element("button", { type: "button", class: "plain", onclick: logOut }, "Log out"),
    element(
      "button",
      {
        type: "button",
        class: "plain theme",
        title: "Light or dark",
        "aria-label": "Light or dark",
        onclick: changeTheme,
      },
      "◐",
    ),
  );
  if (refusal === shownLogin.refusal && takesTokens === shownLogin.takesTokens) return;
  shownLogin = login.get();
  learning?.now();
  watchAsUser();
  openPage();
});

limitedBy.subscribe((operation) => {
  document.getElementById("limits").hidden = operation === null;
});

// A page that the browser restores from its history has a login in memory, which the user may have ended since.
addEventListener("pageshow", ({ persisted }) => {
  if (!persisted || login.get().user === null) return;
  show(document.body);
  location.reload();
});

/** Each user may see other things. */
function watchAsUser() {
  watching?.end();
  health.set(null);
  watching = login.get().refusal ? null : watchHealth();
}

// -- nodes ----------------------------------------------------------------------------------------------------------

/**
 * A link that the browser follows itself leads to the node that responds: the manual, or a page in a new tab. It has
 * that address only for the moment, because the history of this tab takes only addresses of the page's own node.
 * It opens in a new tab, because Back would lead to the node that does not respond.
 */
function followNode(event) {
  const link = event.target.closest("a[href]");
  if (!link || event.defaultPrevented || atPresentNode(link.href) === link.href) return;
  const { href, target } = link;
  Object.assign(link, { href: atPresentNode(href), target: "_blank" });
  setTimeout(() => Object.assign(link, { href, target }));
}

for (const name of ["click", "auxclick", "contextmenu"]) addEventListener(name, followNode);

connection.subscribe(({ home, node }) => {
  const line = document.getElementById("connection");
  if (node === home) return show(line);
  if (node === null)
    return show(line, notice("bad", "No node of the cluster responds. The page resumes as soon as a node does."));
  const there = element("a", { href: atPresentNode(location.href), onclick: forgetLogin }, nameOf(node));
  show(line, notice("warning", element("span", {}, `${nameOf(home)} does not respond. Switched to `, there, ".")));
});

staleness.subscribe((reason) => {
  root.classList.toggle("is-old", reason !== null);
  show(document.getElementById("staleness"), reason && notice("warning", `The figures may be old: ${reason}.`));
});

// -- the start ------------------------------------------------------------------------------------------------------

document.addEventListener("click", (event) => {
  const link = event.target.closest("a[href]");
  if (!link || !isPlainClick(event) || event.defaultPrevented || link.target || link.hasAttribute("download")) return;
  if (!links.some((one) => nameIn(one) === nameIn(link))) return;
  event.preventDefault();
  go(link.href);
});

document.addEventListener("keydown", (event) => {
  if (event.key === "ArrowDown" && event.target.type === "search") return goToList(event);
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.target.closest("input, textarea, select, dialog"))
    return;
  const search = root.querySelector("input[type=search]");
  if (!search) return;
  event.preventDefault();
  search.select();
});

/** From what was typed into a search to the first row that it has found. */
function goToList(event) {
  const list = root.querySelector("table[role=grid]");
  if (!list) return;
  event.preventDefault();
  list.focus();
  list.dispatchEvent(new KeyboardEvent("keydown", { key: "Home" }));
}

/** Takes the other pages from the node while it is there, once a user has touched this one. */
function takeAll() {
  if (connection.get().node !== HOME) return;
  const pages = links.map((link) => import(`./${nameIn(link)}.js`));
  Promise.all([...pages, import("./topic_page.js")]).catch(() => null);
}

for (const name of ["pointermove", "pointerdown", "keydown"]) addEventListener(name, takeAll, { once: true });
for (const link of document.querySelectorAll("a, link[rel=icon]")) link.href = link.href; // they are relative to the first address
addEventListener("popstate", openPage);
showHealthIn(document.getElementById("health"));
watchAsUser();
openPage();
learning = repeat((signal) => learnNodes(signal).catch(() => null), LEARN_EVERY_MS);
watchNodes();
