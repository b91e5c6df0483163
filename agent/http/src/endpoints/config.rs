//! `/v1/config`: config entries.

use std::sync::Arc;

use serde::Serialize;

use crate::Context;
use crate::blocking::{check_scope, read};
use crate::endpoint::Permission::CheckedByServer;
use crate::endpoint::{Datacenter, Endpoint, Limit, Selection, endpoint};
use crate::error::Error;
use crate::json;
use crate::request::Request;
use crate::response::{Response, Value};
use crate::result_filter::ResultFilter;
use agent_acl::{Access, HIDDEN_SECRET, Resource};
use agent_client::tls::issue::Pair;
use agent_client::tls::pem::check_pair;
use agent_state::entries::binding::INLINE_CERTIFICATE;
use agent_state::entries::{self, ConfigEntry};
use agent_state::filter::schema::Schema;
use agent_state::{Command, ConfigEntryCommand, Outcome, queries};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    // The handler applies the limit, because the exemption depends on the kind, which is in the body.
    endpoint!(PUT, "/v1/config", CheckedByServer, apply)
        .params(&["cas"])
        .refuses_empty_cas()
        .datacenter(Datacenter::Primary)
        .limit(Limit::UnlessBadNews),
    endpoint!(GET, "/v1/config/", CheckedByServer, get)
        .params(&["filter"])
        .blocks_on(Selection::Always)
        .limit(Limit::Unless(is_of_rate_limit)),
    endpoint!(DELETE, "/v1/config/", CheckedByServer, delete)
        .params(&["cas"])
        .refuses_empty_cas()
        .datacenter(Datacenter::Primary)
        .limit(Limit::Unless(is_of_rate_limit)),
];

/// The filter schema. It allows any field, because each kind of entry has different fields.
static ANY: Schema = Schema::Any;

/// Maximum number and length of warnings about an entry, because proxies limit the size of headers.
const WARNINGS_MAX: usize = 8;
const WARNING_CHARS_MAX: usize = 250;

/// Writes a config entry.
async fn apply(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let body = request.json_body(context.settings()).await?;
    let raw = json::value(&body).map_err(json::decoding_failed)?;
    let entry = entries::read(raw).map_err(|error| match error {
        entries::Error::Malformed(error) => json::decoding_failed(error),
        entries::Error::Invalid(error) => Error::internal(error.to_string()),
    })?;
    context.admit_entry(request, &entry.kind)?;

    let cas = match request.params.non_empty("cas") {
        Some(_) => request.params.number("cas")?,
        None => None,
    };
    let kind = entry.kind.clone();
    let name = entry.name.clone();
    let warning = warning(&entry);
    let entry = Box::new(entry);

    let written = change(context, ConfigEntryCommand::Set { entry, cas }).await?;
    let mut response = context.json(&request.params, &written);
    if written && !warning.is_empty() {
        tracing::warn!(target: "http", "config entry {kind} {name:?}: {warning}");
        response.set("X-Consul-Config-Warning", Value::Text(warning));
    }
    Ok(response)
}

/// Warns of an `inline-certificate` whose key cannot be used with its certificate.
fn key_warning(entry: &serde_json::Value) -> Option<&'static str> {
    let text = |field: &str| entry[field].as_str().unwrap_or_default().to_owned();
    let pair = || Pair {
        cert: text("Certificate"),
        key: text("PrivateKey"),
    };
    (entry["Kind"] == INLINE_CERTIFICATE && check_pair(&pair()).is_err()).then_some(
        "PrivateKey does not match Certificate, or is not an RSA (2048 to 4096 bits), P-256 or P-384 key: gateways may reject this certificate",
    )
}

/// Builds the warning header value for the fields of an entry that proxies do not apply. Empty if there are none.
fn warning(entry: &ConfigEntry) -> String {
    let body = entries::body(entry);
    let mut all = agent_xds::entry_warnings(&body);
    all.extend(key_warning(&body).map(str::to_owned));
    if all.len() > WARNINGS_MAX {
        let more = all.split_off(WARNINGS_MAX).len();
        all.push(format!("{more} more fields are not applied"));
    }
    let printable = |warning: &String| -> String {
        let letters = warning.chars().take(WARNING_CHARS_MAX);
        let is_safe = |letter: char| matches!(letter, ' '..='~') && letter != ';';
        letters.map(|c| if is_safe(c) { c } else { '?' }).collect()
    };
    all.iter().map(printable).collect::<Vec<_>>().join("; ")
}

/// Lists the config entries of `KIND`, or reads `KIND/NAME`.
async fn get(context: &Context, request: &Request) -> Result<Response, Error> {
    match request.rest().split_once('/') {
        Some((kind, name)) => show(context, request, kind, name).await,
        None => list(context, request, request.rest()).await,
    }
}

/// Requests for rate limit entries are never limited, because they can lift the limit.
fn is_of_rate_limit(request: &Request) -> bool {
    request.rest().starts_with(entries::rate_limit::KIND)
}

async fn show(
    context: &Context,
    request: &Request,
    kind: &str,
    name: &str,
) -> Result<Response, Error> {
    entries::check_kind(kind).map_err(|error| Error::internal(error.to_string()))?;
    let query = queries::entry(kind.to_owned(), name.to_owned());
    let (found, headers) = read(context, &request.params, &query).await?;
    let shown = views(context, found.as_slice()).await?;
    let Some(entry) = shown.first() else {
        let text = format!("Config entry not found for {kind:?} / {name:?}");
        return Ok(headers.add_to(Error::not_found(text).into()));
    };
    Ok(headers.add_to(context.json(&request.params, entry)))
}

async fn list(context: &Context, request: &Request, kind: &str) -> Result<Response, Error> {
    let params = &request.params;
    if !kind.is_empty() {
        entries::check_kind(kind).map_err(|error| Error::internal(error.to_string()))?;
    }
    let filter = ResultFilter::from_params(params, &ANY)?;
    let kind = kind.to_owned();
    let (found, headers) = read(context, params, &queries::entries(kind)).await?;
    let shown = filter.apply(views(context, &found).await?);
    Ok(headers.add_to(context.json(params, &shown)))
}

/// The entries in the API's JSON. The private key of an `inline-certificate` is shown only to a token that may write the entry,
/// because gateways and monitoring tools have `mesh:read`.
async fn views(
    context: &Context,
    found: &[Arc<ConfigEntry>],
) -> Result<Vec<serde_json::Value>, Error> {
    let has_key = |entry: &Arc<ConfigEntry>| entry.kind == INLINE_CERTIFICATE;
    let hides_keys = found.iter().any(has_key) && {
        let permissions = context.node().permissions_in_datacenter().await?;
        !permissions.may(Resource::Mesh, "", Access::Write)
    };

    let views = found.iter().map(|entry| {
        let mut view = entries::show_whole(entry);
        if hides_keys && has_key(entry) {
            view["PrivateKey"] = HIDDEN_SECRET.into();
        }
        view
    });
    Ok(views.collect())
}

async fn delete(context: &Context, request: &Request) -> Result<Response, Error> {
    let named = request.rest().split_once('/');
    let Some((kind, name)) = named.filter(|(_, name)| !name.is_empty()) else {
        return Err(Error::not_found(
            "Must provide both a kind and name to delete",
        ));
    };

    check_scope(&request.params)?;
    entries::check_kind(kind).map_err(|error| Error::bad_request(error.to_string()))?;
    let cas = match request.params.non_empty("cas") {
        Some(_) => request.params.number("cas")?,
        None => None,
    };
    let step = ConfigEntryCommand::Delete {
        kind: kind.to_owned(),
        name: name.to_owned(),
        cas,
    };
    let deleted = change(context, step).await?;
    #[derive(Serialize)]
    struct EmptyObject {}
    Ok(match cas {
        Some(_) => context.json(&request.params, &deleted),
        None => context.json(&request.params, &EmptyObject {}),
    })
}

/// Proposes a change; false if its `cas` index did not match.
pub(crate) async fn change(context: &Context, step: ConfigEntryCommand) -> Result<bool, Error> {
    match context.apply(Command::CheckedEntry(step)).await? {
        Outcome::Bool(done) => Ok(done),
        _ => Err(agent_node::Error::UNEXPECTED_RESPONSE.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mismatched_private_key_causes_a_warning() {
        let [own, other] =
            ["a", "b"].map(|name| rcgen::generate_simple_self_signed([name.to_owned()]).unwrap());
        let warns = |key: &rcgen::KeyPair| {
            let entry = serde_json::json!({"Kind": INLINE_CERTIFICATE, "Name": "a", "Certificate": own.cert.pem(), "PrivateKey": key.serialize_pem()});
            warning(&entries::read(entry).unwrap())
        };
        assert_eq!(warns(&own.signing_key), "");
        assert!(warns(&other.signing_key).starts_with("PrivateKey does not match"));
    }
}
