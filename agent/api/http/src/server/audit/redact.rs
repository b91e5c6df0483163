//! Redacts a request's path and query for the audit log. Pure.
//!
//! Redaction uses an allowlist, so a new parameter is hidden until it is listed here.

use serde_json::{Map, Value};

use crate::request::Params;
use crate::server::route::{PathMatch, ROUTES, match_path, with_single_slashes};
use agent_types::percent;

/// The placeholder for redacted text.
const HIDDEN: &str = "<hidden>";

/// The join route. Users may mistakenly pass cloud auto-join arguments as its address.
const JOIN: &str = "/v1/agent/join/";

/// Routes of Consul's legacy ACLs, to which old clients append a token's secret.
const LEGACY_ACL: [&str; 3] = ["/v1/acl/clone/", "/v1/acl/destroy/", "/v1/acl/info/"];

/// Maximum length of a path and of any other text, in characters.
const PATH_CHARS_MAX: usize = 1024;
const TEXT_CHARS_MAX: usize = 256;

/// Minimum length of a token that is redacted wherever it occurs. Redacting a common word would reveal that it is the token.
const TOKEN_BYTES_MIN: usize = 8;

/// Parameters whose values are shown, because they describe the operation.
const SHOWN_PARAMS: [&str; 41] = [
    "address",
    "authmethod",
    "cached",
    "cas",
    "consistent",
    "count",
    "datacenter",
    "dc",
    "deleted",
    "destination",
    "enable",
    "expanded",
    "format",
    "id",
    "index",
    "index-above",
    "keys",
    "linger",
    "local-only",
    "loglevel",
    "name",
    "near",
    "node",
    "node-meta",
    "passing",
    "policy",
    "pretty",
    "prune",
    "raw",
    "read-at",
    "recurse",
    "replace-existing-checks",
    "role",
    "separator",
    "service",
    "source",
    "stale",
    "time",
    "to",
    "wait",
    "wan",
];

/// Parameters whose names are shown but whose values are hidden, because they are secrets, data or free text.
const NAMED_PARAMS: [&str; 8] = [
    "acquire", "filter", "flags", "note", "reason", "release", "tag", "token",
];

/// The path of a request to the API, as the router sees it.
pub(super) struct Endpoint {
    /// The path with anything that may be a secret redacted.
    pub(super) safe: String,
    /// The unredacted path, which is recorded if the request succeeds. Set only if success proves that the path has no secret.
    pub(super) after_success: Option<String>,
}

/// Redacts a request path. Returns `None` for files of the web UI. `token` is the request's secret, or empty; it is never
/// replaced within the route's pattern.
pub(super) fn endpoint(raw_path: &str, token: &str) -> Option<Endpoint> {
    let raw_path = format!("/{}", raw_path.trim_start_matches('/'));
    let decoded = percent::decode(&raw_path);
    let path = decoded.as_deref().unwrap_or(&raw_path);
    let path = match match_path(path) {
        PathMatch::NotFound => with_single_slashes(path).unwrap_or_else(|| path.to_owned()),
        _ => path.to_owned(),
    };
    let mut after_success = None;
    let safe = match match_path(&path) {
        PathMatch::Route(_, "") | PathMatch::MissingSlash => path.clone(),
        PathMatch::Route(at, rest) => match (ROUTES[at].path, without(rest, token)) {
            // These paths take ACL identifiers, where users sometimes paste secrets by mistake.
            (pattern @ ("/v1/acl/token/" | "/v1/agent/token/"), rest) => {
                after_success = Some(shorten(format!("{pattern}{rest}"), PATH_CHARS_MAX));
                format!("{pattern}{HIDDEN}")
            }
            // Anyone who knows the ID of a prepared query can run it with the query's token.
            (
                pattern @ ("/v1/query/"
                | "/v1/session/destroy/"
                | "/v1/session/renew/"
                | "/v1/session/info/"),
                rest,
            ) => {
                format!("{pattern}{}", without_id(&rest))
            }
            // Also look for the escaped `=`, because a path with an invalid escape is left undecoded.
            (JOIN, rest) if rest.contains('=') || rest.to_ascii_uppercase().contains("%3D") => {
                format!("{JOIN}{HIDDEN}")
            }
            (pattern, rest) => format!("{pattern}{rest}"),
        },
        // Unknown paths include Consul's legacy routes, such as /v1/acl/info/SECRET.
        PathMatch::NotFound => {
            let family = path.strip_prefix("/v1/")?.split('/').next()?;
            let start = format!("/v1/{family}/");
            if ROUTES.iter().any(|known| known.path.starts_with(&start)) {
                format!("{start}{HIDDEN}")
            } else {
                format!("/v1/{HIDDEN}")
            }
        }
    };
    let safe = shorten(safe, PATH_CHARS_MAX);
    Some(Endpoint {
        safe,
        after_success,
    })
}

/// The path for the agent's log: as sent, but without tokens, prepared query IDs and cloud auto-join arguments.
pub(in crate::server) fn path_for_log(raw_path: &str) -> String {
    if let Some(route) = LEGACY_ACL
        .into_iter()
        .find(|route| raw_path.contains(*route))
    {
        return format!("{route}{HIDDEN}");
    }
    let safe = endpoint(raw_path, "").map_or_else(String::new, |endpoint| endpoint.safe);
    match safe.strip_suffix(HIDDEN) {
        Some(JOIN | "/v1/acl/" | "/v1/acl/token/" | "/v1/agent/token/") => safe,
        _ if safe.starts_with("/v1/query/") => without_id(&without_misplaced_tokens(raw_path)),
        _ => without_misplaced_tokens(raw_path),
    }
}

/// Keeps the first group of a UUID, which is enough to tell ids apart.
fn without_id(rest: &str) -> String {
    let segments = rest
        .split('/')
        .map(|segment| match uuid::Uuid::try_parse(segment) {
            Ok(id) => format!("{:08x}-{HIDDEN}", id.as_fields().0),
            Err(_) => segment.to_owned(),
        });
    segments.collect::<Vec<_>>().join("/")
}

/// The parameters by name, each with its first value.
pub(super) fn params(params: &Params, token: &str) -> Map<String, Value> {
    let mut shown = Map::new();
    for (name, value) in params.pairs() {
        let (name, value) = match name {
            name if SHOWN_PARAMS.contains(&name) => (name, text(value, token)),
            name if NAMED_PARAMS.contains(&name) => (name, HIDDEN.to_owned()),
            _ => (HIDDEN, HIDDEN.to_owned()),
        };
        shown.entry(name).or_insert(value.into());
    }
    shown
}

/// Redacts and truncates a header or other text from the client.
pub(super) fn text(text: &str, token: &str) -> String {
    shorten(without(text, token), TEXT_CHARS_MAX)
}

fn without(text: &str, token: &str) -> String {
    let text = without_misplaced_tokens(text);
    if token.len() >= TOKEN_BYTES_MIN {
        text.replace(token, HIDDEN)
    } else {
        text
    }
}

/// Hides the value of a `token=` that a mistyped URL has embedded in another component, as in `/key&token=` or `?dc=a?token=`.
pub(in crate::server) fn without_misplaced_tokens(text: &str) -> String {
    const NAME: &str = "token=";
    let parts = text
        .split('&')
        .map(|part| match part.to_ascii_lowercase().find(NAME) {
            Some(at) => format!("{}{HIDDEN}", &part[..at + NAME.len()]),
            None => part.to_owned(),
        });
    parts.collect::<Vec<_>>().join("&")
}

fn shorten(mut text: String, chars_max: usize) -> String {
    if let Some((end, _)) = text.char_indices().nth(chars_max) {
        text.truncate(end);
        text.push_str("...");
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ID: &str = "0123abcd-5ec7-4e75-8ec7-e75ec7e75ec7";

    #[test]
    fn secrets_in_paths_are_redacted() {
        for (path, wanted) in [
            ("/v1/kv/a%20b/ID", "/v1/kv/a b/ID"),
            ("/v1/kv/a/own-secret", "/v1/kv/a/<hidden>"),
            ("/v1/kv/%zz", "/v1/kv/%zz"),
            ("/v1/acl/token/self", "/v1/acl/token/self"),
            ("/v1/acl/token/ID", "/v1/acl/token/<hidden>"),
            ("//v1//acl/%74oken/ID", "/v1/acl/token/<hidden>"),
            ("/%761/agent/token/ID", "/v1/agent/token/<hidden>"),
            ("/v1/acl/info/ID", "/v1/acl/<hidden>"),
            ("/v1/ID", "/v1/<hidden>"),
            (
                "/v1/query/ID/execute",
                "/v1/query/0123abcd-<hidden>/execute",
            ),
            ("/v1/query/web/execute", "/v1/query/web/execute"),
            (
                "/v1/session/renew/ID",
                "/v1/session/renew/0123abcd-<hidden>",
            ),
            (
                "/v1/agent/join/provider=x%20key=ID",
                "/v1/agent/join/<hidden>",
            ),
            ("/debug/pprof/heap", "/debug/pprof/heap"),
        ] {
            let found = endpoint(&path.replace("ID", ID), "own-secret").unwrap();
            assert_eq!(found.safe, wanted.replace("ID", ID));
        }
        assert!(endpoint("/ui/app.js", "").is_none());
        let long = endpoint(&format!("/v1/kv/{}", "ä".repeat(5000)), "").unwrap();
        assert_eq!(long.safe.chars().count(), PATH_CHARS_MAX + 3);
    }

    #[test]
    fn only_allowlisted_parameters_show_their_values() {
        let query = "recurse&cas=5&cas=6&%74oken=a&acquire=b&note=c&Token=d&e&dc=own-secret";
        let wanted = json!({"recurse": "", "cas": "5", "token": HIDDEN, "acquire": HIDDEN, "note": HIDDEN, HIDDEN: HIDDEN, "dc": HIDDEN});
        assert_eq!(
            Value::from(params(&Params::parse(query), "own-secret")),
            wanted
        );
    }

    #[test]
    fn token_in_a_mistyped_url_is_hidden() {
        let path = "/v1/kv/a&Token=S&raw";
        let wanted = "/v1/kv/a&Token=<hidden>&raw";
        assert_eq!(endpoint(path, "").unwrap().safe, wanted);
        assert_eq!(path_for_log(path), wanted);
        let encoded = endpoint("/v1/kv/a%3Ftoken%3DS", "").unwrap();
        assert_eq!(encoded.safe, "/v1/kv/a?token=<hidden>");
        assert_eq!(
            params(&Params::parse("dc=a?token=S"), "")["dc"],
            "a?token=<hidden>"
        );
    }

    #[test]
    fn route_pattern_is_not_redacted_even_if_it_contains_the_token() {
        for (path, token) in [
            ("/v1/kv/prod", "/v1/kv/prod"),
            ("/v1/snapshot", "snapshot"),
            ("/v1/catalog/node/a", "/catalog/"),
        ] {
            assert_eq!(endpoint(path, token).unwrap().safe, path);
        }
    }

    #[test]
    fn audit_record_keeps_all_allowlisted_parameters_of_one_request() {
        let query = SHOWN_PARAMS.join("&");
        assert_eq!(params(&Params::parse(&query), "").len(), SHOWN_PARAMS.len());
    }

    #[test]
    fn log_hides_cloud_auto_join_arguments() {
        for path in [
            "/v1/agent/join/key=S",
            "//v1/agent//join/key%3dS",
            "/v1/agent/join/key%3DS%zz",
        ] {
            assert_eq!(path_for_log(path), "/v1/agent/join/<hidden>");
        }
        assert_eq!(path_for_log("/v1/kv/a%3Db"), "/v1/kv/a%3Db");
    }

    #[test]
    fn agent_log_hides_secrets_in_paths() {
        for (path, wanted) in [
            ("/v1/acl/token/S/clone", "/v1/acl/token/<hidden>"),
            ("/v1/acl/tokens/S", "/v1/acl/<hidden>"),
            ("/v1/agent/token/default/S", "/v1/agent/token/<hidden>"),
            (
                "/v1/query/11111111-2222-3333-4444-555555555555/execute",
                "/v1/query/11111111-<hidden>/execute",
            ),
            ("/v1/acl/token/self", "/v1/acl/token/self"),
        ] {
            assert_eq!(path_for_log(path), wanted);
        }
    }

    #[test]
    fn agent_log_hides_tokens_in_legacy_acl_paths() {
        assert_eq!(path_for_log("/v1/acl/info/S"), "/v1/acl/info/<hidden>");
    }

    #[test]
    fn index_above_parameter_is_not_redacted() {
        assert_eq!(
            params(&Params::parse("index-above=5"), "")["index-above"],
            "5"
        );
    }
}
