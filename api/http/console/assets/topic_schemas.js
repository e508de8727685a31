// The subjects of a topic T: `T-value`, `T-key`, and `T-` with the name of a record.

import { choice, element, emptyState, show } from "./elements.js";
import { attempt } from "./notices.js";
import { call } from "./request.js";
import { registerSchema } from "./schema_form.js";
import { createSubjectView } from "./subject_view.js";

export function createSchemaTab({ topic, route }) {
  const ending = new AbortController();
  const root = element("div", { class: "tab" });
  const place = element("div", { class: "tab" });
  const isOwn = (subject) => !subject.slice(topic.length + 1).includes("-"); // orders-eu-value belongs to orders-eu

  function showSubject(subject) {
    route.keep({ subject });
    show(place, createSubjectView(subject, route, ending.signal, { onDelete: () => load(null) }));
  }

  function load(wanted) {
    if (wanted !== route.query.get("subject")) route.keep({ subject: wanted, version: null, against: null });
    return attempt(root, async () => {
      const found = (await call("listSubjects", { subjectPrefix: `${topic}-` }, { signal: ending.signal })).filter(
        isOwn,
      );
      const subjects = found.sort((one, other) => other.endsWith("-value") - one.endsWith("-value"));
      const adding = ["value", "key"]
        .filter((part) => !subjects.includes(`${topic}-${part}`))
        .map((part) => registerButton(part, subjects.length ? "plain" : ""));
      if (subjects.length === 0)
        return show(
          root,
          emptyState(
            "This topic has no schema",
            `The registry of this cluster has no subject ${topic}-value or ${topic}-key.`,
            element("div", { class: "toolbar" }, adding),
          ),
        );
      const chosen = subjects.includes(wanted) ? wanted : subjects[0];
      const choose = (subject) => {
        route.keep({ version: null, against: null });
        showSubject(subject);
      };
      show(
        root,
        element(
          "div",
          { class: "toolbar" },
          choice(
            "Subject",
            subjects.map((one) => [one, one]),
            chosen,
            choose,
          ),
          element("div", { class: "actions" }, adding),
        ),
        place,
      );
      showSubject(chosen);
    });
  }

  function registerButton(part, kind) {
    async function onclick() {
      const made = await registerSchema({ subject: `${topic}-${part}` });
      if (made) load(made.subject);
    }
    return element("button", { type: "button", class: kind, onclick }, `Add a schema for ${part}s`);
  }

  load(route.query.get("subject"));
  return { root, end: () => ending.abort() };
}
