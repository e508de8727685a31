// Puts the node's messages into the console's words: they name fields of the API and options of the command.
//
// Each pattern is bound to the beginning or the end of a message, so it never changes a name that the message quotes.

const LABELS = new Map([
  ["topic_name", "Name"],
  ["partitions_count", "Partitions"],
  ["replication_factor", "Replicas"],
  ["partition_id", "Partition"],
  ["password", "Password"],
  ["every_s", "Interval"],
]);
const COUNTS = { replayed_count: "Reads again", skipped_count: "Skips", dead_count: "Dead letters" };
const LITERAL = /add --literal \(literal=true over HTTP\)$/;
const ENDINGS = [
  [/run kraft acl enforce report first$/, "choose “Report” at the top of this page first"],
  [/\(kraft quota set --default, or a name of null\)$/, "by leaving Name empty"],
  [/write '([^']*)' with the pattern type PREFIXED$/, "write '$1*'"],
  [/such as 'pay-' with the pattern type PREFIXED, and \* for all names$/, "such as 'pay-*', and * for all names"],
  [/write (\* with the pattern type LITERAL|the LITERAL \*)$/, "write *"],
  [/use kraft with --force \(force=true over HTTP\)$/, "confirm it below"],
  [/\(`kraft acl grant NAME admin`\)(, and log in as that user)$/, "(Add ACL: “all” on “cluster”)$1"],
  [/set it for the default broker \(--entity-default\), not for broker \d+ alone$/, "choose “All nodes”"],
  [/write every_s=\d+ \(--every (\d+s)\)\.$/, "choose “At an interval”, with $1."],
  [
    /so that (\w+) would be (\d+ instead of \d+): nothing was changed; repeat the dry run$/,
    (_, name, counts) => `so that “${COUNTS[name] ?? name}” would be ${counts}: nothing was changed; check it again`,
  ],
];

export function inConsoleWords(message) {
  const labelled = message.replace(/^(\w+):? /, (start, name) => (LABELS.has(name) ? `${LABELS.get(name)}: ` : start));
  const [advice, literal] = labelled.split(/(; if you mean exactly that name, [^;]*)$/);
  const worded = ENDINGS.reduce((text, [pattern, words]) => text.replace(pattern, words), advice);
  return worded + (literal ?? "").replace(LITERAL, "tick “Match literally”");
}
