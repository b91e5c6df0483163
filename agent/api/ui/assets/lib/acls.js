/** Tokens, policies and roles as the API shows them, and what they grant. */

/** @typedef {{ID?: string, Name: string}} Link */

/**
 * @typedef {object} Holder What a token or a role has. Only tokens have roles.
 * @property {Link[]} [Policies]
 * @property {Link[]} [Roles]
 * @property {{ServiceName: string, Datacenters?: string[]}[]} [ServiceIdentities]
 * @property {{NodeName: string, Datacenter: string}[]} [NodeIdentities]
 * @property {{TemplateName: string, TemplateVariables?: {name: string}, Datacenters?: string[]}[]} [TemplatedPolicies]
 */

/** @typedef {{Name?: string, AccessorID: string, SecretID: string, Description: string}} TokenTexts */
/** @typedef {TokenTexts & {Local: boolean, AuthMethod?: string}} TokenParts */
/** @typedef {Holder & TokenParts & {CreateTime: string, ExpirationTime?: string, ModifyIndex: number}} Token */
/** @typedef {Holder & {ID: string, Name: string, Description: string, ModifyIndex: number}} Role */
/** @typedef {{ID: string, Name: string, Description: string, Datacenters?: string[], ModifyIndex: number}} Policy */

/**
 * @typedef {object} AuthMethod
 * @property {string} Name
 * @property {"jwt" | "kubernetes" | "oidc"} Type
 * @property {string} DisplayName
 * @property {string} Description
 * @property {string} MaxTokenTTL Such as "8h0m0s"; "0s" for tokens that do not expire.
 * @property {"local" | "global"} TokenLocality
 * @property {string} [TokenNameFormat]
 * @property {Record<string, unknown>} [Config] Not in lists.
 * @property {number} ModifyIndex
 */

/**
 * What the tokens get that an auth method creates.
 * @typedef {object} BindingRule
 * @property {string} ID
 * @property {string} Description
 * @property {string} AuthMethod
 * @property {string} Selector
 * @property {"service" | "node" | "role" | "policy" | "templated-policy"} BindType
 * @property {string} BindName
 * @property {{name: string}} [BindVars]
 */

/** @typedef {"policy" | "role" | "service" | "node" | "template"} GrantKind */

/**
 * One thing that a holder has.
 * @typedef {object} Grant
 * @property {GrantKind} kind
 * @property {string} name Of the policy, role, service or node; what a template is for, if it takes a name.
 * @property {string} [id] Of a policy or role that exists.
 * @property {string} [template] The name of a templated policy.
 * @property {string[]} datacenters Where it holds; everywhere if there is none.
 */

export const ANONYMOUS = "00000000-0000-0000-0000-000000000002";

/** The ids of the policies that nobody can change. */
const BUILT_IN = new Set(["00000000-0000-0000-0000-000000000001", "00000000-0000-0000-0000-000000000002"]);

/** @param {{ID: string}} policy */
export function isBuiltIn({ ID }) {
  return BUILT_IN.has(ID);
}

/**
 * What people call a token.
 * @param {{Name?: string, Description: string, AccessorID: string}} token
 */
export function tokenName({ Name, Description, AccessorID }) {
  return Name || Description || AccessorID;
}

/**
 * The names in a text with commas.
 * @param {unknown} text
 */
export function splitNames(text) {
  return String(text ?? "")
    .split(",")
    .map((name) => name.trim())
    .filter(Boolean);
}

/**
 * @param {Holder} holder
 * @returns {Grant[]}
 */
export function grantsOf(holder) {
  const link =
    (/** @type {"policy" | "role"} */ kind) =>
    (/** @type {Link} */ { ID, Name }) => ({
      kind,
      name: Name,
      id: ID,
      datacenters: [],
    });
  return [
    ...(holder.Policies ?? []).map(link("policy")),
    ...(holder.Roles ?? []).map(link("role")),
    ...(holder.ServiceIdentities ?? []).map((one) => ({
      kind: /** @type {const} */ ("service"),
      name: one.ServiceName,
      datacenters: one.Datacenters ?? [],
    })),
    ...(holder.NodeIdentities ?? []).map((one) => ({
      kind: /** @type {const} */ ("node"),
      name: one.NodeName,
      datacenters: [one.Datacenter],
    })),
    ...(holder.TemplatedPolicies ?? []).map((one) => ({
      kind: /** @type {const} */ ("template"),
      template: one.TemplateName,
      name: one.TemplateVariables?.name ?? "",
      datacenters: one.Datacenters ?? [],
    })),
  ];
}

/**
 * The reverse of `grantsOf`.
 * @param {Grant[]} grants
 * @returns {Holder}
 */
export function holderOf(grants) {
  const of = (/** @type {GrantKind} */ kind) => grants.filter((one) => one.kind === kind);
  const link = (/** @type {Grant} */ { id, name }) => ({ ID: id, Name: name });
  return {
    Policies: of("policy").map(link),
    Roles: of("role").map(link),
    ServiceIdentities: of("service").map(({ name, datacenters }) => ({ ServiceName: name, Datacenters: datacenters })),
    NodeIdentities: of("node").map(({ name, datacenters }) => ({ NodeName: name, Datacenter: datacenters[0] ?? "" })),
    TemplatedPolicies: of("template").map(({ template = "", name, datacenters }) => ({
      TemplateName: template,
      TemplateVariables: { name },
      Datacenters: datacenters,
    })),
  };
}
