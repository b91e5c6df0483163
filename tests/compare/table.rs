//! The tables of requests, one file per group.
//!
//! Each block of lines describes a request: its method and path, its body indented by two spaces, and settings. Blocks are
//! separated by empty lines. In a path or body, `{NAME}` stands for a value that an earlier request stored with `keep`, `{ip}`
//! for the agent's address, and `{root}` for the management token.
//!
//! These words can replace the HTTP method:
//!
//! | word | meaning |
//! | --- | --- |
//! | `RUN WORDS...` | runs a CLI command; the body is its stdin, and `''` is an empty argument |
//! | `DNS NAME TYPE` | queries the DNS server |
//! | `VALIDATE` | checks whether the body is a valid configuration |
//! | `RELOAD`, `RESTART` | reloads, or restarts after `kill -9`, with the body as a second configuration file |
//!
//! | setting | meaning |
//! | --- | --- |
//! | `keep NAME POINTER` | stores the value at this JSON pointer of the response |
//! | `file NAME` | also writes the body of a command to this file |
//! | `until TEXT` | repeats the request until the response contains this text, for asynchronous changes |
//! | `only FIELD...` | compares only these fields |
//! | `own` | skips the command when the Consul CLI is run against both agents |
//! | `unordered` | ignores the order of lists |
//! | `differs FIELD: WORDS` | a known difference. The words are quoted from the compatibility page. |
//! | `since VERSION [FIELD]` | the field, or the whole endpoint, is new in this version of Consul |
//!
//! A block without a request applies to all requests of the file. `agents acl` starts the agents with ACLs, and `agents {...}`
//! starts them with these settings. `*` in a field matches any text.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Map, Value, json};

/// The management token of agents that have ACLs enabled.
pub(crate) const ROOT: &str = "b1f8a1c2-37f5-4c0e-9d0e-6d1a5a8dcafe";

/// The requests of a file.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Group {
    /// Additional configuration for the group's agents.
    pub(crate) settings: Map<String, Value>,
    /// Whether the group stops at the first difference, because later differences would be caused by it.
    pub(crate) ends_early: bool,
    pub(crate) known: Vec<Known>,
    pub(crate) requests: Vec<Request>,
}

/// A request, and the rules for comparing its responses.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Request {
    /// An HTTP method, or a keyword such as `RUN` or `DNS`.
    pub(crate) method: String,
    pub(crate) path: String,
    pub(crate) body: String,
    /// Names and JSON pointers of values for later requests.
    pub(crate) keep: Vec<(String, String)>,
    /// The file to which the body of a command is written.
    pub(crate) file: Option<String>,
    pub(crate) until: Option<String>,
    /// Whether the request is repeated while the two responses differ, for asynchronous changes.
    pub(crate) converges: bool,
    /// Patterns of the fields to compare. If empty, all fields are compared.
    pub(crate) only: Vec<String>,
    pub(crate) unordered: bool,
    /// Whether the request is compared only when each agent is used with its own CLI.
    pub(crate) needs_own_command_line: bool,
    /// Whether any two error responses count as equal, regardless of status and message.
    pub(crate) any_refusal: bool,
    /// The Consul version that introduced the request.
    pub(crate) since: Option<Version>,
    pub(crate) known: Vec<Known>,
}

/// A field that may differ.
#[derive(Debug, PartialEq)]
pub(crate) struct Known {
    /// Pattern of the field.
    pub(crate) field: String,
    pub(crate) reason: Reason,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Reason {
    /// A quotation from the compatibility page.
    Page(String),
    /// Older versions of Consul do not have the field.
    Since(Version),
}

/// Major and minor version.
pub(crate) type Version = (u32, u32);

/// The major and minor version in a text such as `1.16.4`.
pub(crate) fn version(text: &str) -> Option<Version> {
    let mut parts = text.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

/// Returns whether `text` matches `pattern`, in which `*` matches any text.
pub(crate) fn matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((start, rest)) => text.strip_prefix(start).is_some_and(|text| {
            let mut ends = (0..=text.len()).filter(|at| text.is_char_boundary(*at));
            ends.any(|at| matches(rest, &text[at..]))
        }),
    }
}

/// Returns the settings that enable ACLs with a default-deny policy.
pub(crate) fn with_acls() -> Map<String, Value> {
    let acl = json!({
        "enabled": true,
        "default_policy": "deny",
        "tokens": {"initial_management": ROOT, "agent": ROOT},
    });
    Map::from_iter([("acl".to_owned(), acl)])
}

/// Returns the source directory of this binary.
fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("compare")
}

/// Differences that every request may have.
pub(crate) fn known_everywhere() -> Result<Vec<Known>, String> {
    Ok(read(&folder().join("known.txt"))?.known)
}

/// All groups with their names, in alphabetic order.
pub(crate) fn groups() -> Result<Vec<(String, Group)>, String> {
    let folder = folder().join("requests");
    let entries = fs::read_dir(&folder).map_err(|e| format!("{}: {e}", folder.display()))?;
    let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    files.sort();
    let named = files.iter().map(|file| {
        let name = file.file_stem().unwrap_or_default().to_string_lossy();
        read(file).map(|group| (name.into_owned(), group))
    });
    named.collect()
}

fn read(file: &Path) -> Result<Group, String> {
    let text = fs::read_to_string(file).map_err(|e| format!("{}: {e}", file.display()))?;
    parse(&text).map_err(|why| format!("{}: {why}", file.display()))
}

fn parse(text: &str) -> Result<Group, String> {
    let mut group = Group::default();
    for block in text.split("\n\n") {
        let mut request = Request::default();
        for line in block.lines() {
            let wrong = || format!("{line:?} is neither a request nor a setting");
            if let Some(body) = line.strip_prefix("  ") {
                request.body.push_str(body);
                request.body.push('\n');
                continue;
            }
            let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
            match word {
                "" | "#" => {}
                "GET" | "PUT" | "POST" | "DELETE" | "PATCH" | "OPTIONS" | "RUN" | "DNS"
                | "VALIDATE" => {
                    (request.method, request.path) = (word.to_owned(), rest.to_owned());
                }
                "agents" if rest == "acl" => group.settings = with_acls(),
                "agents" => group.settings = serde_json::from_str(rest).map_err(|_| wrong())?,
                "keep" => {
                    let (name, pointer) = rest.split_once(' ').ok_or_else(wrong)?;
                    let kept = (name.to_owned(), pointer.to_owned());
                    request.keep.push(kept);
                }
                "file" => request.file = Some(rest.to_owned()),
                "until" => request.until = Some(rest.to_owned()),
                "only" => request.only = rest.split(' ').map(str::to_owned).collect(),
                "own" => request.needs_own_command_line = true,
                "unordered" => request.unordered = true,
                "differs" => {
                    let (field, words) = rest.split_once(": ").ok_or_else(wrong)?;
                    request.known.push(Known {
                        field: field.to_owned(),
                        reason: Reason::Page(words.to_owned()),
                    });
                }
                "since" => {
                    let (since, field) = rest.split_once(' ').unwrap_or((rest, ""));
                    let since = version(since).ok_or_else(wrong)?;
                    match field {
                        "" => request.since = Some(since),
                        field => request.known.push(Known {
                            field: field.to_owned(),
                            reason: Reason::Since(since),
                        }),
                    }
                }
                _ => return Err(wrong()),
            }
        }
        // Remove the trailing newline, because clients send bodies without one.
        request.body.truncate(request.body.trim_end().len());
        if request.method.is_empty() {
            group.known.append(&mut request.known)
        } else {
            group.requests.push(request)
        }
    }
    Ok(group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_tables_are_parsed_with_their_bodies_and_settings() {
        let text = "agents {\"encrypt\": \"x\"}\ndiffers /Hash: Another hash.\n\n# Why.\nPUT /v1/a?b=c d\n  {\"a\":\n   1}\nkeep id /ID\n\
                    since 1.17 /*/New\nuntil x y\n\nGET /v1/b\nunordered\nonly status /0*\nsince 1.18\n";
        let group = parse(text).expect("a valid table");
        let known = |field: &str, reason| Known {
            field: field.to_owned(),
            reason,
        };
        let first = Request {
            method: "PUT".into(),
            path: "/v1/a?b=c d".into(),
            body: "{\"a\":\n 1}".into(),
            keep: vec![("id".into(), "/ID".into())],
            until: Some("x y".into()),
            known: vec![known("/*/New", Reason::Since((1, 17)))],
            ..Request::default()
        };
        let second = Request {
            method: "GET".into(),
            path: "/v1/b".into(),
            only: vec!["status".into(), "/0*".into()],
            unordered: true,
            since: Some((1, 18)),
            ..Request::default()
        };
        let wanted = Group {
            settings: Map::from_iter([("encrypt".to_owned(), "x".into())]),
            ends_early: false,
            known: vec![known("/Hash", Reason::Page("Another hash.".into()))],
            requests: vec![first, second],
        };
        assert_eq!(group, wanted);
        assert!(parse("GET /v1/a\ndifers /a: b").is_err());
        assert!(parse("agents {").is_err());
    }

    #[test]
    fn a_star_matches_any_text() {
        for (pattern, text, wanted) in [
            ("/a", "/a", true),
            ("/a", "/a/b", false),
            ("/a*", "/a/b", true),
            ("*/Meta", "/0/Node/Meta", true),
            ("*/Meta", "/0/Node/Meta/x", false),
            ("/*/Proxy/*/Type", "/0/Proxy/Upstreams/1/Type", true),
            ("*", "status", true),
        ] {
            assert_eq!(matches(pattern, text), wanted, "{pattern} {text}");
        }
    }
}
