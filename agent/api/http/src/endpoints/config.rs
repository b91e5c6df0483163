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
use agent_entries::model::InlineCertificate;
use agent_entries::{self as entries, ConfigEntry, Entry, Kind};
use agent_filter::schema::Schema;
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
fn key_warning(entry: &InlineCertificate) -> Option<&'static str> {
    let pair = Pair {
        cert: entry.certificate.clone(),
        key: entry.private_key.clone(),
    };
    check_pair(&pair).is_err().then_some(
        "PrivateKey does not match Certificate, or is not an RSA (2048 to 4096 bits), P-256 or P-384 key: gateways may reject this certificate",
    )
}

/// Builds the warning header value for the fields of an entry that proxies do not apply. Empty if there are none.
fn warning(entry: &ConfigEntry) -> String {
    let mut all = agent_xds::entry_warnings(entry);
    all.extend(entry.get().and_then(key_warning).map(str::to_owned));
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
    request.rest().starts_with(Kind::RateLimit.as_str())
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
    let found = without_keys(context, Vec::from_iter(found)).await?;
    let Some(entry) = found.first() else {
        let text = format!("Config entry not found for {kind:?} / {name:?}");
        return Ok(headers.add_to(Error::not_found(text).into()));
    };
    Ok(headers.add_to(context.json(&request.params, &entry.response())))
}

async fn list(context: &Context, request: &Request, kind: &str) -> Result<Response, Error> {
    let params = &request.params;
    if !kind.is_empty() {
        entries::check_kind(kind).map_err(|error| Error::internal(error.to_string()))?;
    }
    let filter = ResultFilter::from_params(params, &ANY)?;
    let kind = kind.to_owned();
    let (found, headers) = read(context, params, &queries::entries(kind)).await?;
    let found = without_keys(context, found).await?;
    let shown = filter.apply(found.iter().map(|entry| entry.response()));
    Ok(headers.add_to(context.json(params, &shown)))
}

/// Hides the private keys of `inline-certificate` entries from a token that may not write them, because gateways and monitoring
/// tools have `mesh:read`.
async fn without_keys(
    context: &Context,
    mut found: Vec<Arc<ConfigEntry>>,
) -> Result<Vec<Arc<ConfigEntry>>, Error> {
    if !found
        .iter()
        .any(|entry| entry.kind == Kind::InlineCertificate)
    {
        return Ok(found);
    }
    let permissions = context.node().permissions_in_datacenter().await?;
    if permissions.may(Resource::Mesh, "", Access::Write) {
        return Ok(found);
    }

    for entry in &mut found {
        if let Some(certificate) = entry.get::<InlineCertificate>() {
            let hidden = InlineCertificate {
                private_key: HIDDEN_SECRET.to_owned(),
                ..certificate.clone()
            };
            *entry = Arc::new(entry.with_fields(Entry::InlineCertificate(hidden)));
        }
    }
    Ok(found)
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
            let entry = serde_json::json!({"Kind": "inline-certificate", "Name": "a", "Certificate": own.cert.pem(), "PrivateKey": key.serialize_pem()});
            warning(&entries::read(entry).unwrap())
        };
        assert_eq!(warns(&own.signing_key), "");
        assert!(warns(&other.signing_key).starts_with("PrivateKey does not match"));
    }
}
