//! Checks that clients written against the last release keep working, by running the tables against the released binary and the
//! current one.
//!
//! A request that succeeded must still succeed, with the same status and at least the same fields. The values of the fields may
//! change.

use std::collections::BTreeSet;

use hickory_proto::op::ResponseCode;
use serde_json::{Value, json};
use tests::{AddressBlock, LAST_RELEASE, binary, released_agent};

use crate::answer::Answer;
use crate::peer::Peer;
use crate::table::{self, Group, Request};

/// Permitted breaking changes, which correct a wrong or unsafe result. Each entry has a pattern for the request, a pattern for
/// the lost status or field, and the reason. Each also has a line in the changelog. The list is emptied at every release.
const EXCEPTIONS: &[(&str, &str, &str)] = &[];

#[test]
#[ignore = "make test-all"]
fn requests_that_succeeded_with_the_last_release_still_succeed() {
    let groups = table::groups().expect("valid tables");
    let found: Vec<_> = groups
        .iter()
        .flat_map(|(_, group)| breaks_in(group))
        .collect();
    let excuses = |(request, pattern, _): &(&str, &str, &str), (of, lost): &(String, String)| {
        table::matches(request, of) && table::matches(pattern, lost)
    };
    let unlisted = found
        .iter()
        .filter(|change| !EXCEPTIONS.iter().any(|listed| excuses(listed, change)));
    let unlisted: Vec<_> = unlisted.collect();
    assert!(
        unlisted.is_empty(),
        "lost since {LAST_RELEASE}: {unlisted:#?}"
    );
    let outdated = EXCEPTIONS
        .iter()
        .filter(|listed| !found.iter().any(|change| excuses(listed, change)));
    let outdated: Vec<_> = outdated.collect();
    assert!(
        outdated.is_empty(),
        "exceptions that no longer apply: {outdated:#?}"
    );
}

/// Returns the breaking changes in a group, as pairs of the request and the status or field that was lost.
fn breaks_in(group: &Group) -> Vec<(String, String)> {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let block = AddressBlock::take();
    let programs = [
        ("released", released_agent(LAST_RELEASE), 1),
        ("current", binary("agent"), 2),
    ];
    let [mut released, mut current] = programs.map(|(name, program, host)| {
        Peer::start(
            name,
            &program,
            block.ip(host),
            folder.path().join(name),
            &group.settings,
        )
    });
    let mut found = Vec::new();
    for request in &group.requests {
        let lost = lost(request, &released.answer(request), &current.answer(request));
        let name = format!("{} {} {}", request.method, request.path, request.body);
        found.extend(
            lost.into_iter()
                .map(|lost| (name.trim_end().to_owned(), lost)),
        );
    }
    found
}

/// Returns the parts of the old response that a client could rely on and that the new response lacks.
fn lost(request: &Request, old: &Answer, new: &Answer) -> Vec<String> {
    let is_command = matches!(request.method.as_str(), "RUN" | "VALIDATE");
    let has_succeeded = |answer: &Answer| match request.method.as_str() {
        "DNS" => answer.body["code"] == "No Error",
        _ if is_command => answer.status == 0,
        _ => (200..400).contains(&answer.status),
    };
    // Scripts also tell failures apart by their exit code.
    let is_promised = has_succeeded(old) || (is_command && !has_succeeded(new));
    if is_promised && old.status != new.status {
        return vec![format!("status {}, now {}", old.status, new.status)];
    }
    // A help page is prose for people, and its lines may be wrapped differently.
    let is_help = is_command && request.path.ends_with(" -help");
    if !has_succeeded(old) || is_help {
        return Vec::new();
    }
    let fields = |answer: &Answer| {
        let headers = answer.headers.keys().map(|name| format!("header {name}"));
        let mut fields = headers.collect();
        add_fields("", &answer.body, &mut fields);
        fields
    };
    // A request with `only` returns lists whose elements vary over time, such as metrics.
    let is_stable = |field: &&String| {
        request.only.is_empty() || field.starts_with("/stdout/*") || !field.contains("/*")
    };
    let old = fields(old);
    let new = fields(new);
    old.difference(&new).filter(is_stable).cloned().collect()
}

/// Adds the path of each field, and the type of each value. All elements of a list have the same path.
fn add_fields(path: &str, value: &Value, fields: &mut BTreeSet<String>) {
    fields.insert(path.to_owned());
    let word = |line: &str, at| line.split(' ').nth(at).unwrap_or_default().to_owned();
    let kind = match value {
        Value::Null => return,
        Value::Bool(_) => "boolean".to_owned(),
        // Normalization replaces every index except 0 with this placeholder.
        Value::String(text) if text == "NUMBER" => "number".to_owned(),
        Value::Number(_) => "number".to_owned(),
        // Scripts identify a line by its first word, and resolvers identify a record by its type. A line with a single word is a
        // value.
        Value::String(line) if path == "/stdout/*" && line.contains(' ') => word(line, 0),
        Value::String(record) if path == "/answers/*" => word(record, 3),
        Value::String(code) if path == "/code" => code.clone(),
        Value::String(_) => "string".to_owned(),
        Value::Array(elements) => {
            for element in elements {
                add_fields(&format!("{path}/*"), element, fields);
            }
            "list".to_owned()
        }
        Value::Object(object) => {
            for (name, value) in object {
                add_fields(&format!("{path}/{name}"), value, fields);
            }
            "object".to_owned()
        }
    };
    fields.insert(format!("{path}: {kind}"));
}

#[test]
fn a_new_error_a_changed_exit_code_and_a_lost_field_are_breaking_changes() {
    let between = |method: &str, old: (u16, Value), new: (u16, Value)| {
        let request = Request {
            method: method.to_owned(),
            ..Request::default()
        };
        let [old, new] =
            [old, new].map(|(status, body)| Answer::without_headers(status, body, false));
        lost(&request, &old, &new)
    };
    let status = |method, old, new| between(method, (old, Value::Null), (new, Value::Null));
    assert_eq!(status("PUT", 200, 400), ["status 200, now 400"]);
    assert_eq!(status("RUN", 2, 1), ["status 2, now 1"]);
    assert!(status("PUT", 500, 400).is_empty() && status("RUN", 1, 0).is_empty());

    let old = json!([{"A": 1, "B": "x", "C": null, "D": 1}]);
    let new = json!([{"A": 2, "B": ["x"], "C": [], "E": 1}]);
    assert_eq!(
        between("GET", (200, old), (200, new)),
        ["/*/B: string", "/*/D", "/*/D: number"]
    );
    let printed = |line: &str| (0, json!({"stdout": [line]}));
    assert_eq!(
        between("RUN", printed("ID: 1"), printed("Id: 1")),
        ["/stdout/*: ID:"]
    );
    let resolved = |code: &str| (0, json!({"code": code}));
    let codes = [ResponseCode::NoError, ResponseCode::NXDomain].map(|code| code.to_string());
    assert_eq!(
        between("DNS", resolved(&codes[0]), resolved(&codes[1])).len(),
        1
    );
}
