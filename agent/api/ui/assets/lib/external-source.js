/** Other programs that manage objects of the cluster, such as Kubernetes. */

/** Their names, by what they write into the metadata. */
const SOURCES = new Map([
  ["kubernetes", "Kubernetes"],
  ["nomad", "Nomad"],
  ["terraform", "Terraform"],
  ["consul-api-gateway", "API gateway"],
]);

/**
 * The program that manages an object; empty if it can be changed here.
 * @param {Record<string, string>} [meta]
 */
export function managedBy(meta) {
  return sourceName(meta?.["external-source"] ?? "");
}

/** @param {string} source A value of the metadata key `external-source`. */
export function sourceName(source) {
  return SOURCES.get(source) ?? source;
}
