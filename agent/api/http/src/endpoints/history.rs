//! `/v1/history/` and `/v1/undo/`: earlier versions of keys and config entries.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::Context;
use crate::blocking::{Headers, check_scope, read};
use crate::endpoint::Permission::CheckedByServer;
use crate::endpoint::{Endpoint, endpoint};
use crate::error::Error;
use crate::key_slashes::{self, Action, Extent};
use crate::request::{Params, Request};
use crate::response::Response;
use crate::server::restrictions::check_path;
use agent_state::RevisedTable::{Entries, Keys};
use agent_state::queries::{self, FromAnswer, TypedQuery};
use agent_state::{
    Command, Difference, Edit, Outcome, RevisedTable, RevisionCommand, RowVersion, Scope, Undo,
    UndoTarget,
};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(GET, "/v1/history/kv/", CheckedByServer, history, Keys)
        .params(HISTORY_PARAMS)
        .blocks(),
    endpoint!(DELETE, "/v1/history/kv/", CheckedByServer, purge, Keys).params(HISTORY_PARAMS),
    endpoint!(
        GET,
        "/v1/history/config/",
        CheckedByServer,
        history,
        Entries
    )
    .params(HISTORY_PARAMS)
    .blocks(),
    endpoint!(
        DELETE,
        "/v1/history/config/",
        CheckedByServer,
        purge,
        Entries
    )
    .params(HISTORY_PARAMS),
    endpoint!(GET, "/v1/undo/kv/", CheckedByServer, plan_undo, Keys)
        .params(UNDO_PARAMS)
        .blocks(),
    endpoint!(PUT, "/v1/undo/kv/", CheckedByServer, undo, Keys).params(UNDO_PARAMS),
    endpoint!(GET, "/v1/undo/config/", CheckedByServer, plan_undo, Entries)
        .params(UNDO_PARAMS)
        .blocks(),
];

const HISTORY_PARAMS: &[&str] = &["recurse", "deleted", "exact"];
const UNDO_PARAMS: &[&str] = &["recurse", "to", "time", "read-at", "count", "exact"];

const OFF: &str = "the history is off: set history { enabled = true } on the servers. To restore keys from a snapshot instead, run 'agent snapshot restore -prefix'";

/// Lists changes, or deleted names.
async fn history(
    context: &Context,
    request: &Request,
    table: RevisedTable,
) -> Result<Response, Error> {
    let params = &request.params;
    let scope = scope(context, request, table).await?;
    if params.is_set("deleted") {
        let (names, headers) = read_history(context, params, queries::deleted(scope)).await?;
        return Ok(headers.add_to(context.json(params, &names)));
    }
    let (edits, headers) = read_history(context, params, queries::edits(scope)).await?;
    let shown = Value::from_iter(edits.iter().map(show_edit));
    Ok(headers.add_to(context.json(params, &shown)))
}

/// Deletes earlier values.
async fn purge(
    context: &Context,
    request: &Request,
    table: RevisedTable,
) -> Result<Response, Error> {
    let params = &request.params;
    let scope = scope(context, request, table).await?;
    if params.is_set("deleted") {
        return Err(Error::bad_request(
            "A purge cannot be limited by ?deleted: purge each key, or all keys with ?recurse",
        ));
    }
    change(
        context,
        params,
        &scope,
        RevisionCommand::Purge(scope.clone()),
    )
    .await
}

/// Shows what an undo would change.
async fn plan_undo(
    context: &Context,
    request: &Request,
    table: RevisedTable,
) -> Result<Response, Error> {
    let params = &request.params;
    let scope = scope(context, request, table).await?;
    params.exclusive(&["to", "time"])?;
    let to = match (params.number("to")?, params.get("time")) {
        (Some(index), _) => UndoTarget::Index(index),
        (None, Some(text)) => UndoTarget::Time(unix_ms(text)?),
        (None, None) => UndoTarget::Previous,
    };
    let (plan, headers) = read_history(context, params, queries::undo_plan(scope, to)).await?;
    let shown = json!({
        "Index": plan.index,
        "ReadAt": plan.read_at,
        "CompleteSince": plan.complete_since,
        "Count": plan.count,
        "Differences": show(&plan.differences),
        "Unknown": plan.unknown,
        "Locked": plan.locked,
        "ResultsFilteredByACLs": headers.is_filtered(),
    });
    Ok(headers.add_to(context.json(params, &shown)))
}

/// Performs the undo that [`plan_undo`] has shown.
async fn undo(
    context: &Context,
    request: &Request,
    table: RevisedTable,
) -> Result<Response, Error> {
    let params = &request.params;
    let scope = scope(context, request, table).await?;
    params.exclusive(&["to", "time"])?;
    let required = |name: &str| {
        let text = "Missing ?to, ?read-at or ?count: send a GET request first, and pass the fields Index, ReadAt and Count of its response";
        params.number(name)?.ok_or(Error::bad_request(text))
    };
    let undo = Undo {
        scope: scope.clone(),
        index: required("to")?,
        read_at: required("read-at")?,
        count: usize::try_from(required("count")?).unwrap_or(usize::MAX),
    };
    change(context, params, &scope, RevisionCommand::Undo(undo)).await
}

async fn scope(context: &Context, request: &Request, table: RevisedTable) -> Result<Scope, Error> {
    let name = request.rest().to_owned();
    let params = &request.params;
    check_scope(params)?;
    let is_prefix = params.is_set("recurse") || params.is_set("deleted");
    let (path, name) = match table {
        RevisedTable::Keys => {
            let extent = Extent::prefix_if(is_prefix);
            let action = match request.method.as_str() {
                "GET" => Action::Read(extent),
                _ => Action::Delete(extent),
            };
            let key = key_slashes::resolve(context, params, name, action).await?;
            (format!("/v1/kv/{key}"), key)
        }
        RevisedTable::Entries => (format!("/v1/config/{name}"), name.to_lowercase()),
    };
    check_path(context.settings(), &path)?;
    if name.is_empty() && !is_prefix {
        return Err(Error::bad_request("Missing name, or ?recurse"));
    }
    Ok(Scope {
        table,
        name,
        is_prefix,
    })
}

fn unix_ms(text: &str) -> Result<u64, Error> {
    let time = text.parse::<Timestamp>().ok();
    let unix_ms = time.and_then(|time| u64::try_from(time.as_millisecond()).ok());
    unix_ms.ok_or(Error::bad_request(
        "Invalid ?time: expected a timestamp such as 2026-01-02T15:04:05Z",
    ))
}

/// Proposes a history command, but only if the history is enabled.
async fn change(
    context: &Context,
    params: &Params,
    scope: &Scope,
    step: RevisionCommand,
) -> Result<Response, Error> {
    let single = Scope {
        is_prefix: false,
        ..scope.clone()
    };
    read_history(context, &Params::default(), queries::edits(single)).await?;
    let outcome = context.apply(Command::Revisions(Box::new(step))).await?;
    Ok(context.json(params, &(outcome != Outcome::Bool(false))))
}

/// Reads the history. Fails with 404 if the history is off.
async fn read_history<T>(
    context: &Context,
    params: &Params,
    query: TypedQuery<Option<T>>,
) -> Result<(T, Headers), Error>
where
    Option<T>: FromAnswer,
{
    let (found, headers) = read(context, params, &query).await?;
    Ok((found.ok_or(Error::not_found(OFF))?, headers))
}

fn show_edit(edit: &Edit) -> Value {
    let time = i64::try_from(edit.unix_ms).ok();
    json!({
        "Index": edit.index,
        "Time": time.and_then(|ms| Timestamp::from_millisecond(ms).ok()),
        "AccessorID": edit.writer,
        "Count": edit.count,
        "Differences": show(&edit.differences),
    })
}

fn show(differences: &[Difference]) -> Value {
    let version = |row: &Option<RowVersion>| match row {
        None => Value::Null,
        Some(RowVersion::Key(entry)) => json!(entry),
        Some(RowVersion::Entry(entry)) => entry.show(),
    };
    let all = differences.iter();
    all.map(|difference| json!({"Name": difference.name, "Before": version(&difference.before), "After": version(&difference.after)}))
        .collect()
}
