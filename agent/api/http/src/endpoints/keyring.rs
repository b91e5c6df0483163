//! `/v1/operator/keyring`: the gossip encryption keys.

use std::collections::BTreeMap;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};

use crate::endpoint::Permission::Agent;
use crate::endpoint::{Datacenter, Endpoint, endpoint};
use crate::error::Error;
use crate::request::Request;
use crate::response::{Response, Value, empty};
use crate::{Context, json};
use agent_acl::{Access, Resource};
use agent_gossip::{KeyText, KeyringOp};
use agent_node::PoolKeys;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(
        GET,
        "/v1/operator/keyring",
        Agent(Resource::Keyring, Access::Read),
        list
    )
    .params(&["local-only"])
    .datacenter(Datacenter::RequestedByDc),
    endpoint!(
        POST,
        "/v1/operator/keyring",
        Agent(Resource::Keyring, Access::Write),
        install
    )
    .params(&["local-only"])
    .datacenter(Datacenter::RequestedByDc),
    endpoint!(
        PUT,
        "/v1/operator/keyring",
        Agent(Resource::Keyring, Access::Write),
        make_primary
    )
    .params(&["local-only"])
    .datacenter(Datacenter::RequestedByDc),
    endpoint!(
        DELETE,
        "/v1/operator/keyring",
        Agent(Resource::Keyring, Access::Write),
        remove
    )
    .params(&["local-only"])
    .datacenter(Datacenter::RequestedByDc),
];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct View<'a> {
    #[serde(rename = "WAN")]
    wan: bool,
    datacenter: &'a str,
    segment: &'static str,
    keys: &'a BTreeMap<String, usize>,
    primary_keys: &'a BTreeMap<String, usize>,
    num_nodes: usize,
}

/// Lists the keys of each gossip pool.
async fn list(context: &Context, request: &Request) -> Result<Response, Error> {
    check(request)?;
    let own_only = request.params.switch("local-only")?;
    let pools = context.node().keyring(KeyringOp::List, own_only).await?;
    refuse_errors(&pools)?;

    let views = pools.iter().map(|pool| View {
        wan: pool.wan,
        datacenter: &pool.datacenter,
        segment: "",
        keys: &pool.keys,
        primary_keys: &pool.primary,
        num_nodes: pool.nodes,
    });
    Ok(context.json(&request.params, &views.collect::<Vec<_>>()))
}

async fn install(context: &Context, request: &Request) -> Result<Response, Error> {
    change(context, request, KeyringOp::Install).await
}

async fn make_primary(context: &Context, request: &Request) -> Result<Response, Error> {
    change(context, request, KeyringOp::Use).await
}

async fn remove(context: &Context, request: &Request) -> Result<Response, Error> {
    change(context, request, KeyringOp::Remove).await
}

async fn change(
    context: &Context,
    request: &Request,
    op: fn(KeyText) -> KeyringOp,
) -> Result<Response, Error> {
    #[derive(Deserialize, Default)]
    #[serde(default)]
    struct Body {
        key: String,
    }

    check(request)?;
    if request.params.switch("local-only")? {
        return Err(Error::bad_request(
            "local-only can only be used with GET requests",
        ));
    }
    let body = request.json_body(context.settings()).await?;
    let Body { key } = json::decode_strict(&body, &[])?;
    if key.is_empty() {
        return Err(Error::bad_request("Missing key"));
    }

    let pools = context.node().keyring(op(KeyText(key)), false).await?;
    refuse_errors(&pools)?;
    let mut response = empty(StatusCode::OK);
    let members = context.node().membership().pools();
    if let Some(warning) = members.keyring_warning(context.permissions()) {
        response.set("X-Consul-Keyring-Warning", Value::Text(warning));
    }
    Ok(response)
}

/// Fails if any node reported an error, listing the errors by gossip pool.
fn refuse_errors(pools: &[PoolKeys]) -> Result<(), Error> {
    let mut errors = Vec::new();
    for pool in pools.iter().filter(|pool| !pool.errors.is_empty()) {
        let name = if pool.wan {
            "WAN".to_owned()
        } else {
            format!("{} (LAN)", pool.datacenter)
        };
        let failed = pool.errors.len();
        let all = pool.nodes;
        errors.push(format!(
            "{name} error: {failed}/{all} nodes reported failure"
        ));
        let each = pool.errors.iter();
        errors.extend(each.map(|(member, why)| format!("{member}: {why}")));
    }
    if errors.is_empty() {
        return Ok(());
    }
    let many = if errors.len() == 1 { "error" } else { "errors" };
    let list: String = errors.iter().map(|e| format!("\t* {e}\n")).collect();
    Err(Error::internal(format!(
        "{} {many} occurred:\n{list}\n",
        errors.len()
    )))
}

fn check(request: &Request) -> Result<(), Error> {
    if let Some(factor) = request.params.non_empty("relay-factor") {
        match factor.parse::<i64>() {
            Ok(0..=5) => {}
            Ok(_) => {
                return Err(Error::bad_request("Relay factor must be in range: [0, 5]"));
            }
            Err(error) => {
                return Err(Error::bad_request(format!(
                    "Error parsing relay factor: {error}"
                )));
            }
        }
    }
    Ok(())
}
