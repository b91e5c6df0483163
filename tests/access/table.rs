//! The tables `objects.txt` and `requests.txt`.
//!
//! A line is `PERMISSION [OPTION] METHOD PATH [BODY]`, and an indented line continues it. `model.rs` explains the permissions.
//! Besides those of HTTP, the methods are `TXN OPERATIONS`, `DNS NAME TYPE`, `XDS PROXY [NODE]` and `GRPC PATH FIELDS`.
//!
//! | notation | meaning |
//! | --- | --- |
//! | `@name` | a marker that names an object; an ID, address or port if it ends in `uuid`, `ip` or `port` |
//! | `@NAME` | the same in upper case |
//! | `^name` | the corresponding name of the second team |
//! | `~` | a marker that appears nowhere else |
//! | `%`, `%time` | the same as a number or, if the name ends in `time`, a duration |
//! | `%Field` | the same as a 16-bit number, which counts only in a field whose name ends in `Field` |
//! | `$name` | a constant of the run; a line with `$kind` is repeated for each kind of config entry |
//! | option `>name` | the ID in the response becomes `@name` |
//! | option `once` | only the first set of objects has this object |
//! | option `both` | the second team has such an object from the start |
//! | option `=404`, `=any` | the status that the owner gets, if it is not 200 |
//! | line `= <name> TEXT` | the text that replaces `<name>` in the following lines |
//! | line `? a b=1` | parameters that a seed may add to the following requests, besides those in the row of their endpoint |

use std::sync::LazyLock;

use agent_entries::Kind as EntryKind;
use agent_http::{Endpoint, Permission, endpoint_of, endpoints};

pub(crate) static OBJECTS: LazyLock<Vec<Line>> =
    LazyLock::new(|| parse(include_str!("objects.txt")));
pub(crate) static REQUESTS: LazyLock<Vec<Line>> =
    LazyLock::new(|| parse(include_str!("requests.txt")));

/// Parameters that every route accepts.
const COMMON_PARAMETERS: &str = "stale consistent cached pretty index=1&wait=1ms ns=default";

/// A line of a table.
#[derive(Clone)]
pub(crate) struct Line {
    pub(crate) permission: String,
    pub(crate) option: String,
    pub(crate) method: String,
    /// The path and the body.
    pub(crate) template: String,
    pub(crate) parameters: Vec<String>,
}

impl Line {
    pub(crate) fn is_read(&self) -> bool {
        matches!(self.method.as_str(), "GET" | "DNS" | "XDS" | "GRPC")
    }

    /// Whether the request concerns the agent that receives it, rather than the cluster.
    pub(crate) fn is_local(&self) -> bool {
        let has_prefix = |prefix: &str| self.template.starts_with(prefix);
        (has_prefix("/v1/agent/") && !has_prefix("/v1/agent/connect/")) || has_prefix("/debug/")
    }

    /// Whether only servers serve the request.
    pub(crate) fn needs_server(&self) -> bool {
        self.method == "GRPC" || (self.method == "XDS" && self.template.contains(' '))
    }

    /// The names after `@`, in lower case.
    pub(crate) fn names(&self) -> impl Iterator<Item = String> {
        let parts = self.template.split('@').skip(1);
        parts.map(|part| split_name(part).0.to_lowercase())
    }

    /// The HTTP endpoint of the request.
    fn endpoint(&self) -> Option<&'static Endpoint> {
        match self.method.as_str() {
            "TXN" => endpoint_of("PUT", "/v1/txn"),
            method => endpoint_of(method, self.path()),
        }
    }

    fn path(&self) -> &str {
        self.template.split([' ', '?']).next().expect("a path")
    }

    /// Adds the parameters of the endpoint for which the table has no value.
    fn add_parameters_of_endpoint(&mut self) {
        for name in self.endpoint().map_or(&[][..], |endpoint| endpoint.params) {
            let has_name = |known: &String| known.split('=').next() == Some(name);
            if !self.parameters.iter().any(has_name) {
                self.parameters.push(format!("{name}=1"));
            }
        }
    }

    pub(crate) fn with_parameter(&self, parameter: &str) -> Self {
        let mut line = self.clone();
        if self.template.starts_with("/v1/") {
            let end = self.template.find(' ').unwrap_or(self.template.len());
            let sign = if self.template[..end].contains('?') {
                '&'
            } else {
                '?'
            };
            line.template.insert_str(end, &format!("{sign}{parameter}"));
        }
        line
    }

    /// The template, with each placeholder replaced by the value for its sign and name.
    pub(crate) fn expand(&self, mut value: impl FnMut(char, &str) -> String) -> String {
        let mut text = String::new();
        let mut rest = self.template.as_str();
        while let Some(at) = rest
            .bytes()
            .position(|byte| matches!(byte, b'@' | b'^' | b'~' | b'%' | b'$'))
        {
            let (name, after) = split_name(&rest[at + 1..]);
            text += &rest[..at];
            text += &value(rest.as_bytes()[at].into(), name);
            rest = after;
        }
        text + rest
    }
}

fn split_name(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_alphabetic).count())
}

fn parse(table: &str) -> Vec<Line> {
    let table = table.replace("\n    ", "");
    let mut parameters = Vec::new();
    let mut fragments: Vec<(String, String)> = Vec::new();
    let mut lines = Vec::new();
    for text in table
        .lines()
        .filter(|text| !text.is_empty() && !text.starts_with('#'))
    {
        let text = fragments
            .iter()
            .fold(text.to_owned(), |text, (name, fragment)| {
                text.replace(name, fragment)
            });
        if let Some((name, fragment)) = text
            .strip_prefix("= ")
            .and_then(|rest| rest.split_once(' '))
        {
            fragments.push((name.to_owned(), fragment.to_owned()));
            continue;
        }

        let mut words = text.split(' ').map(str::to_owned).peekable();
        let permission = words.next().expect("a first word");
        if permission == "?" {
            parameters = words
                .chain(COMMON_PARAMETERS.split(' ').map(str::to_owned))
                .collect();
            continue;
        }
        let mut line = Line {
            permission,
            option: words
                .next_if(|word| !word.starts_with(char::is_uppercase))
                .unwrap_or_default(),
            method: words.next().expect("a method"),
            template: words.collect::<Vec<_>>().join(" "),
            parameters: parameters.clone(),
        };
        line.add_parameters_of_endpoint();
        if line.template.contains("$kind") {
            lines.extend(
                EntryKind::ALL
                    .iter()
                    .map(|kind| kind.as_str())
                    .map(|kind| Line {
                        template: line.template.replace("$kind", kind),
                        ..line.clone()
                    }),
            );
        } else {
            lines.push(line);
        }
    }
    lines
}

#[test]
fn every_api_route_has_a_request_in_the_access_test() {
    let routes: Vec<_> = REQUESTS
        .iter()
        .filter_map(|line| match line.method.as_str() {
            "DNS" => Some(("GRPC", crate::wire::DNS_QUERY)),
            "GRPC" => Some(("GRPC", line.path())),
            _ => line.endpoint().map(|row| (row.method, row.path)),
        })
        .collect();

    // The routing table of gRPC is a `match` on string literals.
    let literals = include_str!("../../agent/api/grpc/src/route.rs").split('"');
    let mut wanted: Vec<_> = literals
        .filter(|text| text.starts_with('/') && !text.contains(' '))
        .map(|path| ("GRPC", path))
        .collect();
    assert!(wanted.len() > 5, "the routing table of gRPC has moved");
    wanted.extend(endpoints().map(|row| (row.method, row.path)));

    wanted.retain(|route| !routes.contains(route));
    assert!(wanted.is_empty(), "add to requests.txt: {wanted:?}");
}

#[test]
fn requests_need_the_permission_in_the_row_of_their_endpoint() {
    for line in REQUESTS.iter().filter(|line| line.permission != "-") {
        let Some(endpoint) = line.endpoint() else {
            continue;
        };
        let needed = line.permission.as_str();
        let is_same = match endpoint.permission {
            Permission::Public => ["public", "secret"].contains(&needed),
            Permission::Agent(resource, access) | Permission::Host(resource, access) => {
                needed == format!("{}:{access:?}", resource.name()).to_lowercase()
            }
            Permission::Diagnosis => needed == "operator:read",
            Permission::CheckedByServer | Permission::CheckedByHandler | Permission::Report => {
                needed != "public"
            }
        };
        assert!(
            is_same,
            "{} {} needs {needed}, but its row has {:?}",
            line.method, line.template, endpoint.permission
        );
    }
}

#[test]
fn every_config_entry_kind_has_an_object_in_the_access_test() {
    // Skip `bound-api-gateway`, which only the leader writes.
    for kind in EntryKind::ALL
        .iter()
        .map(|kind| kind.as_str())
        .filter(|kind| *kind != "bound-api-gateway")
    {
        let start = format!(r#"/v1/config {{"Kind":"{kind}""#);
        assert!(
            OBJECTS.iter().any(|line| line.template.starts_with(&start)),
            "add to objects.txt: {kind}"
        );
    }
}
