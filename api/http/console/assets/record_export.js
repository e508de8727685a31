// Saves records as lines of JSON, in the format of `kraft consume --format ndjson`.

import { HOME } from "./addresses.js";
import { copyButton, download } from "./clipboard.js";
import { openForm } from "./dialog.js";
import { element } from "./elements.js";
import { count } from "./format.js";
import { fromBase64, textOf } from "./octets.js";
import { filterOf } from "./record_query.js";
import { formatOf, readStored } from "./record_reader.js";
import { addressOf, login } from "./request.js";

const asWritten = (one, other) => one.partition_id - other.partition_id || one.offset - other.offset;

/** Asks whether to save the records of the list, and says how to get all of the topic. */
export function openExport(topic, query, records, signal) {
  const command = query.text === "" ? consumeCommand(topic, query) : searchCommand(topic, query);

  async function submit() {
    const stored = await readStored(topic, records.toSorted(asWritten), { signal });
    download(
      `${topic}.jsonl`,
      stored.map((record) => `${JSON.stringify(lineOf(topic, record))}\n`),
    );
  }

  const fields = [
    element(
      "p",
      {},
      `Save the ${count(records.length)} records of the list as lines of JSON, with their keys and values as they are stored.`,
    ),
    element(
      "p",
      {},
      query.text === ""
        ? "To export the whole topic, use the command line:"
        : "To export all matches, use the command line:",
    ),
    element("pre", { class: "wrapped", tabindex: "0" }, command),
    element(
      "div",
      {},
      copyButton("Copy command", "Command", () => command),
    ),
  ];
  return openForm({ title: "Export", fields, action: "Save", submit, isWide: true });
}

function lineOf(topic, { partition_id, offset, timestamp, key, value, headers }) {
  const plain = (part) => part && (part.type === "BINARY" ? { base64: part.data } : part.data);
  const named = headers.map((header) => ({
    name: header.name,
    value: header.value && (textOf(fromBase64(header.value)) ?? { base64: header.value }),
  }));
  return { topic_name: topic, partition_id, offset, timestamp, key: plain(key), value: plain(value), headers: named };
}

function consumeCommand(topic, { partition }) {
  const user = login.get().user;
  const options = [partition === null ? "" : ` -p ${partition}`, user === null ? "" : ` --user ${quoted(user)}`].join(
    "",
  );
  return `kraft consume ${topic} --from-beginning${options} -b ${HOME} --format ndjson > ${topic}.jsonl`;
}

function searchCommand(topic, { partition, ...query }) {
  const parameters = { topic, offset: "earliest", timeout: 0, format: formatOf(topic), ...filterOf(query) };
  const address =
    partition === null
      ? addressOf("streamRecords", parameters)
      : addressOf("streamPartitionRecords", { ...parameters, partition });
  const user = login.get().user;
  return `curl -N${user === null ? "" : ` -u ${quoted(user)}`} ${quoted(HOME + address)} -H 'Accept: application/x-ndjson'`;
}

function quoted(text) {
  return `'${text.replaceAll("'", "'\\''")}'`;
}
