//! `/v1/connect/ca` and `/v1/agent/connect`: CA roots, leaf certificates and authorization of mesh connections.

use std::convert::identity;
use std::time::Duration;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

use super::intentions::{bare, decide_at_agent};
use crate::blocking::{Headers, check_scope, read, read_or_last_known, wait};
use crate::endpoint::Permission::{CheckedByHandler, CheckedByServer};
use crate::endpoint::{Datacenter, Endpoint, OtherParams, endpoint};
use crate::error::Error;
use crate::request::{Params, Request};
use crate::response::{Body, Response, Value, empty};
use crate::server::parameters::CONSISTENCY;
use crate::{Context, json};
use agent_acl::{Access, Resource};
use agent_ca::{self as ca, Leaf, Update, settings, spiffe};
use agent_node::ReadOptions;
use agent_state::{CaConfig, CaRoot, CaRoots, queries};
use agent_types::go_bool;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(GET, "/v1/connect/ca/roots", CheckedByServer, roots)
        .params(&["pem"])
        .blocks(),
    endpoint!(
        GET,
        "/v1/connect/ca/configuration",
        CheckedByServer,
        configuration
    )
    .blocks(),
    endpoint!(
        PUT,
        "/v1/connect/ca/configuration",
        CheckedByServer,
        set_configuration
    )
    .params(&["cas"])
    .refuses_empty_cas(),
    endpoint!(
        GET,
        "/v1/agent/connect/ca/roots",
        CheckedByServer,
        agent_roots
    )
    .params(&["pem"])
    .blocks(),
    endpoint!(GET, "/v1/agent/connect/ca/leaf/", CheckedByHandler, leaf).blocks(),
    endpoint!(
        POST,
        "/v1/agent/connect/authorize",
        CheckedByHandler,
        authorize
    )
    .params(&CONSISTENCY)
    .other_params(OtherParams::Ignored)
    .datacenter(Datacenter::RequestedByDc),
];

/// Refuses requests if the service mesh is disabled.
fn check_enabled(context: &Context) -> Result<(), Error> {
    if context.settings().connect {
        Ok(())
    } else {
        Err(Error::internal(ca::Error::Disabled.to_string()))
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RootsView<'a> {
    #[serde(rename = "ActiveRootID")]
    active_root_id: &'a str,
    trust_domain: String,
    roots: Vec<RootView<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RootView<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    serial_number: u64,
    #[serde(rename = "SigningKeyID")]
    signing_key_id: &'a str,
    external_trust_domain: &'a str,
    not_before: String,
    not_after: String,
    /// Days until the root expires; negative after expiry.
    days_remaining: i64,
    root_cert: &'a str,
    /// `null` if there are none, as Go encodes them.
    intermediate_certs: Option<&'a [String]>,
    active: bool,
    private_key_type: &'a str,
    private_key_bits: u32,
    create_index: u64,
    modify_index: u64,
}

impl<'a> RootView<'a> {
    fn of(row: &'a CaRoot, now_ms: u64) -> Self {
        let intermediates = Some(row.intermediate_certs.as_slice());
        Self {
            id: &row.id,
            name: &row.name,
            serial_number: row.serial_number,
            signing_key_id: &row.signing_key_id,
            external_trust_domain: &row.external_trust_domain,
            not_before: time(row.not_before_ms),
            not_after: time(row.not_after_ms),
            days_remaining: days_until(row.not_after_ms, now_ms),
            root_cert: &row.root_cert,
            intermediate_certs: intermediates.filter(|certs| !certs.is_empty()),
            active: row.active,
            private_key_type: &row.private_key_type,
            private_key_bits: row.private_key_bits,
            create_index: row.create_index,
            modify_index: row.modify_index,
        }
    }
}

/// Whole days from now until `unix_ms`, rounded down. The result is -1 during the first day after that time.
fn days_until(unix_ms: u64, now_ms: u64) -> i64 {
    const DAY_MS: i64 = 24 * 3600 * 1000;
    let ms = |time: u64| i64::try_from(time).unwrap_or(i64::MAX);
    (ms(unix_ms) - ms(now_ms)).div_euclid(DAY_MS)
}

/// Formats a time as RFC 3339, in whole seconds.
pub(crate) fn time(unix_ms: u64) -> String {
    let seconds = i64::try_from(unix_ms / 1000).unwrap_or(i64::MAX);
    let time = jiff::Timestamp::from_second(seconds);
    time.unwrap_or(jiff::Timestamp::MAX).to_string()
}

/// The trusted CA roots; with `?pem=true` only their certificates.
async fn roots(context: &Context, request: &Request) -> Result<Response, Error> {
    let show = roots_format(context, &request.params)?;
    show(read(context, &request.params, &queries::ca_roots()).await?)
}

/// Like [`roots`], but returns the last known roots if there is no leader.
async fn agent_roots(context: &Context, request: &Request) -> Result<Response, Error> {
    let show = roots_format(context, &request.params)?;
    let query = queries::ca_roots();
    show(read_or_last_known(context, &request.params, &query, &query, identity).await?)
}

/// Validates a request for the CA roots, and returns a function that renders the response from the read's result.
fn roots_format(
    context: &Context,
    params: &Params,
) -> Result<impl FnOnce((CaRoots, Headers)) -> Result<Response, Error>, Error> {
    let pem = match params.non_empty("pem").map(go_bool::parse) {
        None => false,
        Some(Some(pem)) => pem,
        Some(None) => {
            let text = "The 'pem' query parameter must be a boolean value";
            return Err(Error::bad_request(text));
        }
    };
    check_scope(params)?;
    check_enabled(context)?;
    Ok(move |(found, headers): (CaRoots, Headers)| {
        Ok(headers.add_to(if pem {
            chain(&found)
        } else {
            shown(context, params, &found)
        }))
    })
}

fn shown(context: &Context, params: &Params, found: &CaRoots) -> Response {
    let shown = RootsView {
        active_root_id: found.active().map_or("", |root| &root.id),
        trust_domain: found
            .cluster_id
            .map_or_else(String::new, spiffe::trust_domain),
        roots: found
            .roots
            .iter()
            .map(|row| RootView::of(row, context.unix_ms()))
            .collect(),
    };
    context.json(params, &shown)
}

/// The certificate chain as PEM (RFC 8555, section 9.1).
fn chain(found: &CaRoots) -> Response {
    let certs = found
        .roots
        .iter()
        .flat_map(|root| std::iter::once(&root.root_cert).chain(&root.intermediate_certs));
    let certs: String = certs.map(String::as_str).collect();
    let mut response = Response::new(StatusCode::OK, Body::Whole(certs.into()));
    let kind = Value::Static("application/pem-certificate-chain");
    response.set("Content-Type", kind);
    response
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ConfigurationView<'a> {
    provider: &'a str,
    config: Map<String, Json>,
    /// The provider's state. The built-in provider has state only with test settings.
    state: Option<Map<String, Json>>,
    force_without_cross_signing: bool,
    create_index: u64,
    modify_index: u64,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct ConfigurationBody {
    provider: String,
    config: Map<String, Json>,
    state: Map<String, Json>,
    forcewithoutcrosssigning: bool,
    force_without_cross_signing: bool,
}

/// The configuration of the CA.
async fn configuration(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    check_scope(params)?;
    check_enabled(context)?;
    let (row, headers) = read(context, params, &queries::ca_config()).await?;
    let row = row.ok_or_else(|| Error::internal("CA has not finished initializing"))?;
    Ok(headers.add_to(context.json(params, &configured(&row))))
}

/// Changes the configuration of the CA, which can rotate its root.
async fn set_configuration(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    check_scope(params)?;
    let cas = match params.non_empty("cas") {
        None => None,
        Some(_) => params.number("cas").map_err(|error| {
            Error::bad_request(format!("Request decode failed: {}", error.text))
        })?,
    };

    let body = request.json_body(context.settings()).await?;
    let sent = json::decode_strict::<ConfigurationBody>(&body, &[])?;
    check_enabled(context)?;
    // Accept an unchanged `State`, because clients send back the configuration that they have read.
    if !sent.state.is_empty() && known_state(context).await? != Some(sent.state) {
        return Err(Error::bad_request(
            "Provider State is read-only. It must be omitted or identical to the current value",
        ));
    }

    let update = Update {
        provider: sent.provider,
        config: Json::Object(sent.config).to_string(),
        without_cross_signing: sent.forcewithoutcrosssigning || sent.force_without_cross_signing,
        cas,
    };
    if context.node().set_ca_config(update).await? {
        Ok(empty(StatusCode::OK))
    } else {
        Err(Error::internal(
            "the CA configuration was modified concurrently: its index does not match cas",
        ))
    }
}

async fn known_state(context: &Context) -> Result<Option<Map<String, Json>>, Error> {
    let reply = context
        .node()
        .read(queries::ca_config(), ReadOptions::default());
    Ok(reply.await?.answer.and_then(|row| configured(&row).state))
}

fn configured(row: &CaConfig) -> ConfigurationView<'_> {
    let config = settings::show(&row.config, !row.private_key.is_empty());
    ConfigurationView {
        provider: &row.provider,
        state: settings::state(&config).cloned(),
        config,
        force_without_cross_signing: false,
        create_index: row.create_index,
        modify_index: row.modify_index,
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LeafView<'a> {
    serial_number: &'a str,
    #[serde(rename = "CertPEM")]
    cert: &'a str,
    #[serde(rename = "PrivateKeyPEM")]
    private_key: &'a str,
    service: &'a str,
    #[serde(rename = "ServiceURI")]
    service_uri: &'a str,
    valid_after: String,
    valid_before: String,
    create_index: u64,
    modify_index: u64,
}

impl<'a> From<&'a Leaf> for LeafView<'a> {
    fn from(leaf: &'a Leaf) -> Self {
        Self {
            serial_number: &leaf.signed.serial_number,
            cert: &leaf.signed.cert,
            private_key: &leaf.private_key,
            service: &leaf.service,
            service_uri: &leaf.signed.uri,
            valid_after: time(leaf.signed.valid_after_ms),
            valid_before: time(leaf.signed.valid_before_ms),
            create_index: leaf.index,
            modify_index: leaf.index,
        }
    }
}

/// A service's certificate and private key. `?index=` waits for a new one.
async fn leaf(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    check_scope(params)?;
    check_enabled(context)?;
    let service = request.name("Missing service name")?;

    let (min_index, time) = wait(context.settings(), context.random(), params, false)?;
    let api = context.node();
    let leaf_within = |time| api.leaf(context.permissions(), &service, min_index, time);
    let (leaf, known) = tokio::select! {
        biased;
        found = leaf_within(time) => found?,
        () = context.shutdown().cancelled(), if min_index > 0 => {
            leaf_within(Duration::ZERO).await?
        }
    };
    if min_index > 0 {
        let after_wait = context.with_current_permissions().await?;
        after_wait.authorize(Resource::Service, &service, Access::Write)?;
    }

    let mut response = context.json(params, &LeafView::from(&*leaf));
    response.set("X-Consul-Index", Value::Number(leaf.index));
    response.set("X-Cache", Value::Static(if known { "HIT" } else { "MISS" }));
    if known {
        let age = context.unix_ms().saturating_sub(leaf.made_ms) / 1000;
        response.set("Age", Value::Number(age));
    }
    Ok(response)
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct AuthorizeRequest {
    target: String,
    clientcerturi: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct AuthorizeResponse {
    authorized: bool,
    reason: String,
}

/// Whether the holder of a certificate may connect to a service of this agent.
async fn authorize(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let body = request.json_body(context.settings()).await?;
    let asked: AuthorizeRequest = json::decode_strict(&body, &["clientcertserial"])?;
    let refuse = |text: &'static str| Err(Error::bad_request(text));
    if asked.target.is_empty() {
        return refuse("Target service must be specified");
    }

    let target = bare(&asked.target)?;
    context.authorize(Resource::Service, target, Access::Write)?;
    let source = match spiffe::parse(&asked.clientcerturi) {
        None => return refuse("ClientCertURI not a valid Connect identifier"),
        Some(spiffe::Id::Agent(_) | spiffe::Id::Other) => {
            return refuse("ClientCertURI not a valid Service identifier");
        }
        // As in Consul, the trust domain is not checked here, because the TLS handshake has already verified it.
        Some(spiffe::Id::Service(id)) if id.namespace == "default" => id.service,
        Some(spiffe::Id::Service(id)) => format!("{}/{}", id.namespace, id.service),
    };

    let (decision, headers) = decide_at_agent(context, &request.params, &source, target).await?;
    let headers = headers.with_effective_consistency();
    let (authorized, reason) = match decision {
        None => (
            context.intentions_allow_by_default(),
            if context.settings().has_intention_policy {
                "Default intention policy".to_owned()
            } else {
                "Default behavior configured by ACLs".to_owned()
            },
        ),
        Some(decision) if decision.has_permissions => (
            false,
            format!("Matched L7 intention: {}", decision.intention),
        ),
        Some(decision) => (
            decision.allowed,
            format!("Matched L4 intention: {}", decision.intention),
        ),
    };
    let answer = AuthorizeResponse { authorized, reason };
    Ok(headers.add_to(context.json(&request.params, &answer)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_remaining_rounds_down_and_is_negative_after_expiry() {
        let day = 24 * 3600 * 1000;
        for (end, now, wanted) in [
            (10 * day, 0, 10),
            (10 * day, 1, 9),
            (day, day, 0),
            (day, day + 1, -1),
            (day, 3 * day, -2),
        ] {
            assert_eq!(days_until(end, now), wanted, "{end} {now}");
        }
    }
}
