//! `POST /v1/internal/ui/syntax/KEY?format=`: checks a value for the key editor, and stores nothing.

use std::collections::BTreeSet;

use saphyr_parser::{Event, Marker, Parser};
use serde::Serialize;

use crate::Context;
use crate::endpoint::Permission::CheckedByHandler;
use crate::endpoint::{Endpoint, OtherParams, endpoint};
use crate::error::Error;
use crate::request::Request;
use crate::response::Response;
use agent_acl::{Access, Resource};
use agent_env::text_file;
use agent_types::document;

pub(crate) const ENDPOINTS: &[Endpoint] =
    &[
        endpoint!(POST, "/v1/internal/ui/syntax/", CheckedByHandler, syntax)
            .params(&["format"])
            .other_params(OtherParams::Ignored),
    ];

/// The first error in a text. Line and column start at 1; columns count characters.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct SyntaxError {
    line: usize,
    column: usize,
    message: String,
}

/// Responds with the first syntax error in the body, or `null`. Parsing is costly, so the request needs write permission on the
/// key and is limited to the maximum value size.
async fn syntax(context: &Context, request: &Request) -> Result<Response, Error> {
    let key = request.rest();
    context.authorize(Resource::Key, key, Access::Write)?;
    let check = match request.params.get("format") {
        Some("hcl") => check_hcl,
        Some("yaml") => check_yaml,
        _ => return Err(Error::bad_request("Set ?format= to hcl or yaml")),
    };
    let limit = context.settings().kv_max_value_size;
    let body = request.body(limit, Some("kv_max_value_size")).await?;
    agent_env::move_to_pool().await;
    let text = text_file::decode(&body);
    let text = text.map_err(|_| Error::bad_request("The value is not UTF-8 text"))?;
    let error = check(&text).err();
    Ok(context.json(&request.params, &error))
}

fn check_hcl(text: &str) -> Result<(), SyntaxError> {
    document::parse(text)
        .map(drop)
        .map_err(|error| SyntaxError {
            line: error.at.map_or(1, |at| at.line as usize),
            column: error.at.map_or(1, |at| at.column as usize),
            message: error.to_string(),
        })
}

/// A YAML mapping that is being read.
#[derive(Default)]
struct Mapping {
    keys: BTreeSet<String>,
    expects_value: bool,
}

/// Checks YAML syntax. It reads only parser events, so aliases are never expanded. Duplicate keys are checked here, because the
/// parser ignores them.
fn check_yaml(text: &str) -> Result<(), SyntaxError> {
    let at = |marker: &Marker, message: String| SyntaxError {
        line: marker.line(),
        column: marker.col() + 1,
        message,
    };
    // The stack of open collections; `None` stands for a sequence.
    let mut open: Vec<Option<Mapping>> = Vec::new();
    for parsed in Parser::new_from_str(text) {
        let (event, span) = parsed.map_err(|error| at(error.marker(), error.info().to_owned()))?;
        if matches!(event, Event::MappingEnd | Event::SequenceEnd) {
            open.pop();
            continue;
        }
        if let Some(Some(mapping)) = open.last_mut() {
            if !mapping.expects_value
                && let Event::Scalar(key, ..) = &event
                && key != "<<"
                && !mapping.keys.insert(key.to_string())
            {
                return Err(at(&span.start, "duplicate key".to_owned()));
            }
            mapping.expects_value = !mapping.expects_value;
        }
        match event {
            Event::MappingStart(..) => open.push(Some(Mapping::default())),
            Event::SequenceStart(..) => open.push(None),
            _ => {}
        }
    }
    Ok(())
}
