//! A model of what each token may see and do, and of which team owns a row. It shares no code with the agent.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tests::Random;

/// The prefix of the first team's names and markers.
pub(crate) const FIRST_TEAM: &str = "ruby";
/// The prefix of the second team's names.
pub(crate) const SECOND_TEAM: &str = "jade";

/// A check status, in JSON, that serves as a marker because only checks of the first team's services have it.
pub(crate) const MARKED_STATUS: &str = r#""warning""#;

/// Resources whose rules have a name.
const NAMED: [&str; 7] = [
    "key", "node", "service", "session", "query", "event", "agent",
];
const GLOBAL: [&str; 5] = ["acl", "operator", "mesh", "keyring", "peering"];

/// Markers that a route discloses without the object's own permission, as in Consul. Each entry has a substring of the request,
/// the permission that suffices, and the marker name.
const DISCLOSURES: &[(&str, &str, &str)] = &[
    // Anyone who knows the name of a prepared query may execute it, which reveals its service and its DNS TTL.
    ("/execute", "any", "db"),
    ("/execute", "any", "dnstime"),
    ("/GetEnvoyBootstrapParams", "service:read", "nodeuuid"),
    // The counters of queries have the name of the service as a label.
    ("/v1/agent/metrics", "agent:read", "db"),
    ("/v1/agent/metrics", "agent:read", "web"),
    // Not in Consul: an operator needs the accessor ID to limit the rate of a busy token.
    ("/v1/operator/top", "operator:read", "accessoruuid"),
];

/// Routes that a client authorizes by its own ACL configuration. They return constants, or count only what the token may read.
pub(crate) const CHECKED_BY_CLIENT: [&str; 6] = [
    "/v1/internal/ui/syntax/",
    "/v1/internal/ui/catalog-overview",
    "/v1/internal/ui/exported-services",
    "/v1/imported-services",
    "/v1/operator/usage",
    "/v1/peering",
];

/// A token without write access to any object of the first team.
#[derive(Clone)]
pub(crate) struct Token {
    pub(crate) name: &'static str,
    pub(crate) secret: String,
    /// The resource types for which the token may read every object.
    pub(crate) reads: Vec<&'static str>,
}

impl Token {
    /// Generates the tokens of a run. Tokens whose name starts with "team" may write the second team's objects.
    pub(crate) fn draw(random: &mut Random) -> Vec<Self> {
        let all = [&NAMED[..], &GLOBAL].concat();
        let (some, others) = all.iter().partition(|_| random.below(2) == 0);
        let tokens = [
            ("none", vec![]),
            ("team", vec![]),
            ("team-operator", vec!["operator"]),
            ("team-some", some),
            ("team-others", others),
            ("denying", vec![]),
            ("read-only", all),
            ("unknown", vec![]),
            ("revoked", vec![]),
        ];
        let token = |(number, (name, reads))| {
            let secret = if name == "none" {
                String::new()
            } else {
                format!("70000000-0000-4000-8000-{number:012}")
            };
            Self {
                name,
                secret,
                reads,
            }
        };
        tokens.into_iter().enumerate().map(token).collect()
    }

    pub(crate) fn is_of_team(&self) -> bool {
        self.name.starts_with("team")
    }

    pub(crate) fn rules(&self) -> String {
        match self.name {
            "revoked" => owner_rules(),
            "denying" => {
                let denials =
                    [FIRST_TEAM, "server", "client"].map(|prefix| rules(&NAMED, prefix, "deny"));
                rules(&NAMED, "", "read") + &denials.concat()
            }
            _ => rules(&NAMED, SECOND_TEAM, "write") + &rules(&self.reads, "", "read"),
        }
    }

    /// Whether the token has a permission, as named in the tables, for the first team's objects.
    ///
    /// `public` ignores the token. `any` needs a valid token or none. `secret` needs a credential other than a token.
    /// Requests with `-` may be accepted or refused.
    pub(crate) fn has(&self, permission: &str) -> bool {
        match permission {
            "public" => true,
            "any" => !matches!(self.name, "unknown" | "revoked"),
            "mesh:read" | "peering:read" if self.has("operator:read") => true,
            // Every sidecar needs the JWT providers.
            "jwt:read" => self.is_of_team() || self.has("mesh:read"),
            _ => permission
                .strip_suffix(":read")
                .is_some_and(|resource| self.reads.contains(&resource)),
        }
    }

    pub(crate) fn may_see(&self, marker: &Marker, request: &str) -> bool {
        let is_disclosed = |(part, permission, name): &(&str, &str, &str)| {
            marker.name == *name && request.contains(part) && self.has(permission)
        };
        marker
            .permissions
            .iter()
            .any(|permission| self.has(permission))
            || DISCLOSURES.iter().any(is_disclosed)
    }
}

/// The rules of the first team, which also runs the cluster.
pub(crate) fn owner_rules() -> String {
    [FIRST_TEAM, "server", "client"]
        .map(|prefix| rules(&NAMED, prefix, "write"))
        .concat()
        + &rules(&GLOBAL, "", "write")
}

fn rules(resources: &[&str], prefix: &str, access: &str) -> String {
    let rule = |resource: &&str| match *resource {
        "service" => {
            format!("service_prefix {prefix:?} {{ policy = {access:?} intentions = {access:?} }}\n")
        }
        _ if NAMED.contains(resource) => {
            format!("{resource}_prefix {prefix:?} {{ policy = {access:?} }}\n")
        }
        _ => format!("{resource} = {access:?}\n"),
    };
    resources.iter().map(rule).collect()
}

/// Whether a row belongs to the second team. All other rows must not change.
pub(crate) fn is_of_second_team(row: &Value) -> bool {
    let text = |pointer: &str| {
        row.pointer(pointer)?
            .as_str()
            .filter(|text| !text.is_empty())
    };
    // A reserved check ID belongs to the node or service instance that it describes.
    let id = text("/CheckID").unwrap_or_default();
    let owner = match id.split_once(':') {
        _ if matches!(id, "serfHealth" | "_node_maintenance") => text("/Node"),
        Some(("_service_maintenance", instance)) if text("/ServiceID") != Some(instance) => {
            text("/Node")
        }
        _ => [
            "/Proxy/DestinationServiceName",
            "/Service",
            "/ServiceName",
            "/Node",
            "/Key",
            "/Name",
        ]
        .into_iter()
        .find_map(text),
    };
    owner.is_some_and(|name| name.to_lowercase().starts_with(SECOND_TEAM))
}

/// A value that only the first team's objects contain.
#[derive(Default)]
pub(crate) struct Marker {
    /// The marker's name in the tables; empty for `~` and `%`.
    pub(crate) name: String,
    /// The permissions for the objects that contain the marker. Any one of them allows a token to see it.
    pub(crate) permissions: BTreeSet<String>,
}

/// All markers, by their value.
pub(crate) struct Markers {
    pub(crate) all: BTreeMap<String, Marker>,
    /// The value for each spelling. No spelling is a prefix of another.
    spellings: BTreeMap<Vec<u8>, String>,
    /// Whether any spelling starts with two given bytes. This filter avoids most lookups.
    starts: Vec<[bool; 256]>,
}

impl Markers {
    pub(crate) fn new() -> Self {
        Self {
            all: BTreeMap::new(),
            spellings: BTreeMap::new(),
            starts: vec![[false; 256]; 256],
        }
    }

    pub(crate) fn add(&mut self, name: &str, value: &str, permission: &str) {
        use base64::Engine as _;

        let marker = self.all.entry(value.to_owned()).or_default();
        name.clone_into(&mut marker.name);
        // A secret is hidden from tokens that may only read the object.
        marker.permissions.insert(
            if name.starts_with("secret") {
                "acl:write"
            } else {
                permission
            }
            .to_owned(),
        );

        let after = |starts: &[&str]| -> Vec<String> {
            starts
                .iter()
                .map(|start| format!("{start}{value}"))
                .collect()
        };
        let in_field = |field: &str| after(&[&format!("{field}\":"), &format!("{field}\": ")]);
        let spellings = match name {
            // The same digits may occur by chance inside a longer number.
            "" if value.parse::<u32>().is_ok() => after(&[":", " ", "[", ",", "=", "\""]),
            "" => vec![
                value.to_owned(),
                base64::prelude::BASE64_STANDARD.encode(value),
            ],
            _ if name.ends_with("port") => in_field("Port"),
            _ if name.starts_with(char::is_uppercase) => in_field(name),
            _ => vec![value.to_owned(), value.to_uppercase()],
        };
        for spelling in spellings.into_iter().map(String::into_bytes) {
            self.starts[usize::from(spelling[0])][usize::from(spelling[1])] = true;
            self.spellings.insert(spelling, value.to_owned());
        }
    }

    /// The markers in a text, each with its last position.
    pub(crate) fn find(&self, text: &str) -> BTreeMap<String, usize> {
        use std::ops::Bound::{Included, Unbounded};

        let starts = &self.starts[..];
        let mut found = BTreeMap::new();
        let mut rest = text.as_bytes();
        while let [first, tail @ ..] = rest
            && let [second, ..] = tail
        {
            if starts[*first as usize][*second as usize]
                && let Some((spelling, value)) = self
                    .spellings
                    .range::<[u8], _>((Unbounded, Included(rest)))
                    .next_back()
                && rest.starts_with(spelling)
            {
                found.insert(value.clone(), text.len() - rest.len());
            }
            rest = tail;
        }
        found
    }
}
