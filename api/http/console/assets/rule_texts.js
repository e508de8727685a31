// ACLs and quotas in words.

const exact = new Intl.NumberFormat("en", { maximumFractionDigits: 6 });
const byteRate = (value) =>
  value < 100_000 ? `${exact.format(value / 1e3)} kB/s` : `${exact.format(value / 1e6)} MB/s`;
const LIMITS = {
  producer_byte_rate: ["write", byteRate],
  consumer_byte_rate: ["read", byteRate],
  request_percentage: ["request time", (value) => `${exact.format(value)} %`],
  controller_mutation_rate: ["partitions", (value) => `${exact.format(value)}/s`],
  connection_creation_rate: ["connections", (value) => `${exact.format(value)}/s`],
};

/** `describe configs` for `DESCRIBE_CONFIGS`. */
export const words = (name) => name.toLowerCase().replaceAll("_", " ");

export function userText(principal) {
  if (principal === "User:*") return "every user";
  return principal === "User:ANONYMOUS" ? "anonymous clients" : principal.replace(/^User:/, "");
}

export function resourceText(rule) {
  if (rule.resource_type === "CLUSTER") return "the cluster";
  const name = rule.resource_name ?? rule.name;
  const kind = words(rule.resource_type);
  if (rule.pattern_type === "PREFIXED") return `${kind} ${name}*`;
  return name.endsWith("*") && name !== "*" ? `${kind} ${name} (literal)` : `${kind} ${name}`;
}

/** `bob may not write topic orders, from anywhere`. */
export function aclText(acl) {
  const permission = acl.permission === "DENY" ? "may not" : "may";
  const operation = acl.operation === "ALL" ? "do anything with" : words(acl.operation);
  const host = acl.host === "*" ? "anywhere" : acl.host;
  return `${userText(acl.principal)} ${permission} ${operation} ${resourceText(acl)}, from ${host}`;
}

export function quotaOwner({ entity }) {
  const nouns = { user: "user", client_id: "application", ip: "address" };
  return Object.entries(entity)
    .map(([kind, name]) => (name === null ? `each other ${nouns[kind]}` : `${nouns[kind]} ${name}`))
    .join(", ");
}

/** `write 1.25 MB/s`. A `value` of null is no limit. */
export function limitText(key, value) {
  const [name, format] = LIMITS[key];
  return `${name} ${value === null ? "not set" : format(value)}`;
}

export function limitsText(limits) {
  return Object.entries(limits)
    .map(([key, value]) => limitText(key, value))
    .join(", ");
}
