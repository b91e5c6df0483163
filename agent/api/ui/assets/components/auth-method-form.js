/** Creates and changes auth methods: with fields for Kubernetes, and with JSON for the many settings of the others. */

import { request } from "../lib/http.js";
import { callbackPath } from "../lib/routes.js";
import { DraftForm } from "./draft-form.js";
import { checkbox, choice, FieldError } from "./form.js";
import { field } from "./parts.js";

/** @typedef {import("../lib/page.js").Context} Context */
/** @typedef {import("./acl-objects.js").AclObjects} AclObjects */
/** @typedef {import("../lib/acls.js").AuthMethod} AuthMethod */
/** @typedef {import("./form.js").FormState} FormState */

/** What most need to set. */
const START = {
  kubernetes: {},
  jwt: { OIDCDiscoveryURL: "", BoundAudiences: [], ClaimMappings: { sub: "name" } },
  oidc: {
    OIDCDiscoveryURL: "",
    OIDCClientID: "",
    OIDCClientSecret: "",
    // Of this interface, and of the command line.
    AllowedRedirectURIs: [location.origin + callbackPath, "http://localhost:8550/oidc/callback"],
    ClaimMappings: { sub: "name" },
  },
};

/** What the form for a new auth method starts with. @type {AuthMethod} */
export const NEW_METHOD = {
  Name: "",
  Type: "kubernetes",
  DisplayName: "",
  Description: "",
  MaxTokenTTL: "",
  TokenLocality: "local",
  Config: {},
  ModifyIndex: 0,
};

/**
 * @param {Context} context
 * @param {AclObjects} methods
 */
export function createMethodForm(context, methods) {
  let base = NEW_METHOD;
  const types = (/** @type {AuthMethod["Type"]} */ type) => {
    base = { ...NEW_METHOD, Type: type, Config: START[type] };
    context.update();
  };
  /** @type {DraftForm<AuthMethod>} */
  const form = new DraftForm(context.update, {
    label: "Create auth method",
    fields: (_, state) => [
      choice("Type", {
        name: "type",
        choices: [
          ["kubernetes", "Kubernetes: service accounts"],
          ["jwt", "JWT: applications with a token from an identity provider"],
          ["oidc", "OIDC: single sign-on for people"],
        ],
        value: base.Type,
        choose: types,
      }),
      field("Name", {
        hint: "Letters, digits, dashes and underscores. It cannot be changed later.",
        error: state.errorAt("method-name"),
        input: { id: "method-name", name: "name", required: true, autocomplete: "off", spellcheck: "false" },
      }),
      common(base, state),
    ],
    place: (message) => place(base.Type, message),
    save: async (data) => {
      const body = { Name: data.get("name"), Type: base.Type, ...bodyOf(data, base) };
      // The API would replace a method of that name.
      const { data: all } = await request("GET", "/v1/acl/auth-methods", { query: { dc: context.dc } });
      if (all.some((/** @type {AuthMethod} */ one) => one.Name.toLowerCase() === String(body.Name).toLowerCase())) {
        throw new FieldError("method-name", "An auth method with this name already exists. Edit it instead.");
      }
      return methods.create(body);
    },
  });
  return form;
}

/**
 * @param {Context} context
 * @param {AclObjects} methods
 * @param {string} name
 */
export function editMethodForm(context, methods, name) {
  /** @type {AuthMethod["Type"]} */
  let type = "jwt";
  /** @type {DraftForm<AuthMethod>} */
  const form = new DraftForm(context.update, {
    fields: (base, state) => {
      type = base.Type;
      return common(base, state);
    },
    place: (message) => place(type, message),
    save: async (data, base) => methods.save(name, { Name: name, Type: base.Type, ...bodyOf(data, base) }),
  });
  return form;
}

/**
 * The fields that can be changed.
 * @param {AuthMethod} base
 * @param {FormState} state
 */
function common(base, state) {
  return [
    field("Display name", { input: { id: "method-display", name: "display", value: base.DisplayName } }),
    field("Description", { input: { id: "method-description", name: "description", value: base.Description } }),
    base.Type === "kubernetes" ? kubernetes(base, state) : settings(base, state),
    field("Maximum token TTL", {
      hint: base.Type === "oidc" ? "Such as 90m or 8h." : "Such as 90m or 8h. Leave empty for no expiration.",
      error: state.errorAt("method-ttl"),
      input: { id: "method-ttl", name: "ttl", value: base.MaxTokenTTL === "0s" ? "" : base.MaxTokenTTL },
    }),
    field("Token name format", {
      hint: `With variables, such as \${auth_method_name}. Empty for the type and the name of the auth method.`,
      error: state.errorAt("method-names"),
      input: { id: "method-names", name: "names", value: base.TokenNameFormat ?? "", spellcheck: "false" },
    }),
    checkbox("Global tokens (valid in all datacenters)", {
      input: { id: "method-global", name: "global", checked: base.TokenLocality === "global" },
    }),
  ];
}

/**
 * @param {AuthMethod} base
 * @param {FormState} state
 */
function kubernetes({ Config = {} }, state) {
  return [
    field("Kubernetes API server", {
      hint: "Such as https://10.0.0.1:6443.",
      error: state.errorAt("method-Host"),
      input: { id: "method-Host", name: "Host", value: Config.Host ?? "", required: true, spellcheck: "false" },
    }),
    field("CA certificate", {
      tag: "textarea",
      hint: "The CA certificate of the API server, in PEM format.",
      error: state.errorAt("method-CACert"),
      input: { id: "method-CACert", name: "CACert", value: Config.CACert ?? "", required: true, spellcheck: "false" },
    }),
    field("Service account token", {
      hint: "The JWT of a service account that can create TokenReviews.",
      error: state.errorAt("method-ServiceAccountJWT"),
      input: {
        id: "method-ServiceAccountJWT",
        name: "ServiceAccountJWT",
        type: "password",
        autocomplete: "off",
        value: Config.ServiceAccountJWT ?? "",
        required: true,
      },
    }),
  ];
}

/**
 * @param {AuthMethod} base
 * @param {FormState} state
 */
function settings({ Type, Config }, state) {
  const needed =
    Type === "oidc"
      ? "AllowedRedirectURIs must also be registered with the provider."
      : "The keys come from OIDCDiscoveryURL, JWKSURL or JWTValidationPubKeys.";
  return field("Settings", {
    tag: "textarea",
    hint: `As JSON. ${needed} ClaimMappings names the claims that binding rules can use.`,
    error: state.errorAt("method-config"),
    input: {
      id: "method-config",
      name: "config",
      value: JSON.stringify(Config ?? {}, undefined, 2),
      rows: 14,
      spellcheck: "false",
    },
  });
}

/**
 * @param {FormData} data
 * @param {AuthMethod} base
 */
function bodyOf(data, { Type, Config }) {
  const text = (/** @type {string} */ name) => String(data.get(name) ?? "").trim();
  return {
    DisplayName: text("display"),
    Description: text("description"),
    MaxTokenTTL: text("ttl") || "0s",
    TokenLocality: data.has("global") ? "global" : "local",
    TokenNameFormat: text("names"),
    Config:
      Type === "kubernetes"
        ? { ...Config, Host: text("Host"), CACert: text("CACert"), ServiceAccountJWT: text("ServiceAccountJWT") }
        : parse(text("config")),
  };
}

/** @param {string} text */
function parse(text) {
  try {
    return JSON.parse(text);
  } catch (error) {
    throw new FieldError("method-config", `Invalid JSON: ${error instanceof Error ? error.message : error}`);
  }
}

/**
 * Finds the field that an error of the API is about.
 * @param {AuthMethod["Type"]} type
 * @param {string} message
 */
function place(type, message) {
  if (message.includes("invalid Name")) {
    return "method-name";
  }
  if (/MaxTokenTTL|duration/.test(message) && !message.includes("Config.")) {
    return "method-ttl";
  }
  if (message.includes("TokenNameFormat")) {
    return "method-names";
  }
  return type !== "kubernetes" ? "method-config" : `method-${/Config\.(\w+)/.exec(message)?.[1] ?? "Host"}`;
}
