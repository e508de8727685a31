// JSON schemas as types that people read: `{ topic_name: string, partitions_count?: integer }`.

const DEPTH_MAX = 6;

/** Follows a `$ref` of the document. */
export function resolve(value, document) {
  if (!value?.$ref) return value;
  const steps = value.$ref.slice(2).split("/");
  return steps.reduce((found, step) => found[step.replaceAll("~1", "/").replaceAll("~0", "~")], document);
}

/** The type as lines; what a field means stands after it. */
export function plainType(schema, document, indent = "", seen = []) {
  if (schema.$ref) {
    const name = schema.$ref.split("/").at(-1);
    if (seen.includes(name) || seen.length > DEPTH_MAX) return name;
    return plainType(resolve(schema, document), document, indent, [...seen, name]);
  }
  const choices = schema.anyOf ?? schema.oneOf;
  if (choices) return choices.map((one) => plainType(one, document, indent, seen)).join(" | ");
  if (schema.const !== undefined) return JSON.stringify(schema.const);
  if (schema.enum) return schema.enum.map((one) => JSON.stringify(one)).join(" | ");
  if (schema.type === "array") return `[${schema.items ? plainType(schema.items, document, indent, seen) : "any"}]`;
  if (schema.type !== "object") return schema.type ?? "any";
  const values = schema.additionalProperties;
  if (!schema.properties) return values ? `{ [name]: ${plainType(values, document, indent, seen)} }` : "{}";
  const lines = Object.entries(schema.properties).map(([name, one]) => {
    const mark = schema.required?.includes(name) ? "" : "?";
    const meaning = one.description ? `  // ${one.description}` : "";
    return `${indent}  ${name}${mark}: ${plainType(one, document, `${indent}  `, seen)}${meaning}`;
  });
  return `{\n${lines.join("\n")}\n${indent}}`;
}

/** A value of the schema, to begin with. */
export function sampleOf(schema, document, depth = 0) {
  const one = resolve(schema, document);
  if (one.example !== undefined) return one.example;
  if (one.default !== undefined) return one.default;
  if (one.const !== undefined) return one.const;
  if (one.enum) return one.enum[0];
  if (one.anyOf ?? one.oneOf) return sampleOf((one.anyOf ?? one.oneOf)[0], document, depth);
  if (one.type === "array") return depth > DEPTH_MAX ? [] : [sampleOf(one.items ?? {}, document, depth + 1)];
  if (one.type === "object") {
    const needed = Object.entries(one.properties ?? {}).filter(([name]) => one.required?.includes(name));
    return Object.fromEntries(needed.map(([name, value]) => [name, sampleOf(value, document, depth + 1)]));
  }
  return { string: "", integer: 0, number: 0, boolean: false }[one.type] ?? null;
}
