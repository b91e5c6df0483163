//! Intentions as rules of Envoy's RBAC filters.
//!
//! The rules are always an allow list, regardless of the default policy. So anything that is omitted or cannot be enforced is
//! denied.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::route::{header_matchers, regex};
use super::{mistakes, patterns};
use crate::config::Builder;
use crate::facts::Need;
use crate::values::non_empty;
use agent_entries::intentions::ANY;
use agent_entries::model::{Extension, HttpPermission, Permission, ServiceIntentions, Source};
use agent_types::percent::{SEGMENT, encode};

/// Maximum number of permissions for one source. The rules grow quadratically, because each allow permission repeats the deny
/// permissions before it.
const PERMISSIONS_MAX: usize = 256;

/// The methods of HTTP and its common extensions. Any other method is taken for a typo.
pub(crate) const METHODS: &str = "\
    GET HEAD POST PUT PATCH DELETE CONNECT OPTIONS TRACE QUERY PURGE PROPFIND PROPPATCH MKCOL COPY MOVE LOCK UNLOCK REPORT SEARCH";

/// The extension of Consul that authorizes requests.
const EXTERNAL_AUTHORIZATION: &str = "builtin/ext-authz";

/// The sources that may connect to a service.
pub(crate) struct Intentions<'a> {
    /// Sources with an intention of their own.
    named: Vec<(&'a str, Access<'a>)>,
    others: Access<'a>,
    /// Whether a request that matches no permission is allowed.
    allows_by_default: bool,
    trust_domain: &'a str,
}

#[derive(Clone, Copy)]
enum Access<'a> {
    Allow,
    Deny,
    /// The first of these permissions that matches a request decides.
    Requests(&'a [Permission]),
}

/// The layer at which an RBAC filter enforces intentions.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Layer {
    /// Layer 4. Sources with HTTP permissions are denied.
    Connections,
    Requests,
}

impl<'a> Builder<'a> {
    /// The intentions of a service that has these `EnvoyExtensions`.
    pub(crate) fn intentions(&self, service: &str, extensions: &[Extension]) -> Intentions<'a> {
        let mut intentions = Intentions {
            named: Vec::new(),
            others: Access::Deny,
            allows_by_default: self.agent.allows_by_default,
            trust_domain: self.trust_domain,
        };
        let entries = self.view.intentions(Need::IntentionsTo(service.to_owned()));
        let Some(entries) = entries else {
            return intentions;
        };
        if !self.can_skip(service, extensions) {
            return intentions;
        }

        // Precedence: the service's own entry comes before the entry for all destinations, and a named source before the wildcard
        // source.
        let (wild, own): (Vec<_>, Vec<_>) = entries.into_iter().partition(|(to, _)| *to == ANY);
        let mut seen = BTreeSet::new();
        for (to, entry) in own.into_iter().chain(wild) {
            if entry.jwt.is_required() && entry.sources.is_empty() {
                self.warn_of_jwt(service);
                return intentions;
            }
            let mut wildcard = None;
            for source in entry.sources.iter().filter(|source| source.is_local()) {
                match (source.name.as_str(), self.access(to, entry, source)) {
                    (ANY, access) => wildcard = Some(access),
                    (name, access) if seen.insert(name) => intentions.named.push((name, access)),
                    _ => {}
                }
            }
            if let Some(access) = wildcard {
                intentions.others = access;
                return intentions;
            }
        }
        if intentions.allows_by_default {
            intentions.others = Access::Allow;
        }
        intentions
    }

    /// Whether a service may accept connections although its `EnvoyExtensions` are not applied. Warns about each extension.
    pub(crate) fn can_skip(&self, service: &str, extensions: &[Extension]) -> bool {
        let mut can_skip = true;
        for extension in extensions {
            let name = &extension.name;
            let is_needed = is_needed(extension);
            let effect = if is_needed {
                format!("all connections to {service:?} are denied")
            } else {
                "it is skipped".to_owned()
            };
            self.view.warn(format!(
                "the Envoy extension {name:?} is not supported, so {effect}: remove it from EnvoyExtensions"
            ));
            can_skip &= !is_needed;
        }
        can_skip
    }

    fn warn_of_jwt(&self, to: &str) {
        self.view.warn(format!(
                "JWT providers are not supported, so requests to {to:?} that need a JWT are denied: remove JWT from its service-intentions"
            ));
    }

    fn access(&self, to: &str, entry: &ServiceIntentions, source: &'a Source) -> Access<'a> {
        let from = &source.name;
        let permissions = source.permissions.as_slice();
        if entry.jwt.is_required()
            || permissions
                .iter()
                .any(|permission| permission.jwt.is_required())
        {
            self.warn_of_jwt(to);
        }
        if permissions.len() > PERMISSIONS_MAX {
            self.view.warn(format!(
                "the intention from {from:?} to {to:?} has more than {PERMISSIONS_MAX} permissions, so it denies all requests: combine them with PathRegex"
            ));
            return Access::Deny;
        }
        if let Some(why) = permissions
            .iter()
            .find_map(|permission| mistakes::in_permission(&permission.http))
        {
            self.view.warn(format!(
                "the intention from {from:?} to {to:?} denies all requests, because {why}"
            ));
            return Access::Deny;
        }
        match (source.action.as_str(), permissions) {
            _ if entry.jwt.is_required() => Access::Deny,
            ("allow", []) => Access::Allow,
            (_, []) => Access::Deny,
            (_, permissions) => Access::Requests(permissions),
        }
    }
}

impl Intentions<'_> {
    /// The `rules` of an RBAC filter.
    pub(crate) fn rules(&self, layer: Layer) -> Value {
        let named = self.named.iter();
        let named = named.map(|(name, access)| (self.principal(Some(name)), *access));
        let mut sources: Vec<_> = named.collect();
        let restricted = sources
            .iter()
            .filter(|(_, access)| !matches!(access, Access::Allow));
        let restricted: Vec<_> = restricted.map(|(principal, _)| principal).collect();
        let others = if restricted.is_empty() {
            self.principal(None)
        } else {
            let not_restricted = json!({"not_id": {"or_ids": {"ids": restricted}}});
            json!({"and_ids": {"ids": [self.principal(None), not_restricted]}})
        };
        sources.push((others, self.others));

        let mut policies = Map::new();
        let mut allowed = Vec::new();
        for (principal, access) in sources {
            match access {
                Access::Allow => allowed.push(principal),
                Access::Requests(permissions) if layer == Layer::Requests => {
                    let permissions = self.allowed_requests(permissions);
                    if !permissions.is_empty() {
                        let name = format!("consul-intentions-layer7-{}", policies.len());
                        let policy = json!({"principals": [principal], "permissions": permissions});
                        policies.insert(name, policy);
                    }
                }
                Access::Requests(_) | Access::Deny => {}
            }
        }
        if !allowed.is_empty() {
            let policy = json!({"principals": allowed, "permissions": [{"any": true}]});
            policies.insert("consul-intentions-layer4".to_owned(), policy);
        }
        json!({"action": "ALLOW", "policies": policies})
    }

    /// Matchers for the certificates of the services that may open a TCP connection; `None` if every service may.
    pub(crate) fn allowed_identities(&self) -> Option<Vec<Value>> {
        let names = |allowed: bool| -> BTreeSet<String> {
            let named = self.named.iter();
            named
                .filter(|(_, access)| matches!(access, Access::Allow) == allowed)
                .map(|(name, _)| encode(name, SEGMENT).into_owned())
                .collect()
        };
        let denied = names(false);
        let mut services = match self.others {
            Access::Allow if denied.is_empty() => return None,
            Access::Allow => patterns::names_except(&denied),
            _ => names(true)
                .iter()
                .map(|name| regex_lite::escape(name))
                .collect(),
        };
        // An empty list would accept every certificate. No service has an empty name.
        if services.is_empty() {
            services.push(String::new());
        }
        let matcher =
            |service: &String| json!({"san_type": "URI", "matcher": self.identity(service)});
        Some(services.iter().map(matcher).collect())
    }

    /// Whether a source has permissions for HTTP requests.
    pub(crate) fn has_permissions(&self) -> bool {
        let mut all = self
            .named
            .iter()
            .map(|(_, access)| access)
            .chain([&self.others]);
        all.any(|access| matches!(access, Access::Requests(_)))
    }

    /// The RBAC principal that matches this service in any datacenter. `None` matches all services.
    fn principal(&self, service: Option<&str>) -> Value {
        let service = service.map(|name| regex_lite::escape(&encode(name, SEGMENT)));
        let service = service.as_deref().unwrap_or("[^/]+");
        json!({"authenticated": {"principal_name": self.identity(service)}})
    }

    /// Matches the SPIFFE IDs, in any datacenter, of the services whose percent-encoded names match a pattern.
    fn identity(&self, service: &str) -> Value {
        let domain = regex_lite::escape(self.trust_domain);
        let id = format!("^spiffe://{domain}/ns/default/dc/[^/]+/svc/{service}$");
        json!({"safe_regex": regex(&id)})
    }

    /// Converts ordered permissions to allow rules. Envoy's rules have no order, so each allow rule excludes the deny permissions
    /// before it.
    fn allowed_requests(&self, permissions: &[Permission]) -> Vec<Value> {
        let mut allowed = Vec::new();
        let mut denied = Vec::new();
        // The application may resolve `/public/..%2Fadmin` to another path than the one that the permissions were matched with.
        if permissions
            .iter()
            .any(|permission| depends_on_path(&permission.http))
        {
            denied.push(path_pattern(&patterns::hidden_dot_segment()));
        }
        let mut allow = |rule: Value, denied: &[Value]| {
            let not_denied = json!({"not_rule": {"or_rules": {"rules": denied}}});
            allowed.push(match denied {
                [] => rule,
                _ => json!({"and_rules": {"rules": [rule, not_denied]}}),
            });
        };
        for permission in permissions {
            let allows = permission.action == "allow" && !permission.jwt.is_required();
            let rule = request_rule(&permission.http, allows);
            if allows {
                allow(rule, &denied)
            } else {
                denied.push(rule)
            }
        }
        if self.allows_by_default {
            allow(json!({"any": true}), &denied);
        }
        allowed
    }
}

/// Whether an extension is mandatory, so that the service must not accept connections without it.
pub(crate) fn is_needed(extension: &Extension) -> bool {
    extension.required || extension.name == EXTERNAL_AUTHORIZATION
}

/// Matches the requests of the `HTTP` block of a permission.
fn request_rule(http: &HttpPermission, allows: bool) -> Value {
    let exact = non_empty(&http.path_exact);
    let prefix = non_empty(&http.path_prefix);
    let path = exact
        .map(|path| json!({"exact": path}))
        .or_else(|| Some(json!({"prefix": prefix?})))
        .or_else(|| Some(json!({"safe_regex": regex(non_empty(&http.path_regex)?)})));
    let mut path = path.map(|path| json!({"url_path": {"path": path}}));
    let mut methods = http.methods.as_slice();
    if !allows {
        // Many applications serve `//admin` and `/%2Fadmin` as `/admin`.
        let spellings = exact
            .map(patterns::any_slashes)
            .or_else(|| Some(patterns::any_slashes(prefix?) + ".*"));
        if let Some(spellings) = spellings {
            // Keep the literal matcher too, because a pattern matches no path with invalid UTF-8.
            path = Some(json!({"or_rules": {"rules": [path, path_pattern(&spellings)]}}));
        }
        // A misspelt method must not let the intended one through, so deny all methods.
        let is_known = |method: &String| {
            METHODS
                .split(' ')
                .any(|known| known.eq_ignore_ascii_case(method))
        };
        if !methods.iter().all(is_known) {
            methods = &[];
        }
    }

    let headers = header_matchers(&http.header, methods)
        .into_iter()
        .map(|mut header| {
            // Otherwise a request could bypass "deny unless the header has this value" by omitting the header.
            if !allows && header["invert_match"] == true && header.get("string_match").is_some() {
                header["treat_missing_header_as_empty"] = true.into();
            }
            header
        });
    let rules = path
        .into_iter()
        .chain(headers.map(|header| json!({"header": header})));
    let mut rules: Vec<Value> = rules.collect();
    match rules.len() {
        0 => json!({"any": true}),
        1 => rules.remove(0),
        _ => json!({"and_rules": {"rules": rules}}),
    }
}

fn path_pattern(pattern: &str) -> Value {
    json!({"url_path": {"path": {"safe_regex": regex(pattern)}}})
}

fn depends_on_path(http: &HttpPermission) -> bool {
    let has_prefix = !matches!(http.path_prefix.as_str(), "" | "/");
    has_prefix || !http.path_exact.is_empty() || !http.path_regex.is_empty()
}
