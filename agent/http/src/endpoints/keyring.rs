//! `/v1/operator/keyring`: the gossip encryption keys.

use std::collections::BTreeMap;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::request::Request;
use crate::response::{Response, Value, empty};
use crate::{Context, json};
use agent_gossip::{KeyText, KeyringOp};
use agent_node::PoolKeys;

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

/// Lists, installs, uses or removes keys.
pub(crate) async fn handle(context: &Context, mut request: Request) -> Result<Response, Error> {
    #[derive(Deserialize, Default)]
    #[serde(default)]
    struct Body {
        key: String,
    }

    check(&request)?;
    let own_only = request.params.switch("local-only")?;
    if own_only && request.method != "GET" {
        return Err(Error::bad_request(
            "local-only can only be used with GET requests",
        ));
    }

    let op = match request.method.as_str() {
        "GET" => KeyringOp::List,
        method => {
            let method = method.to_owned();
            let body = request.json_body(context.settings()).await?;
            let Body { key } = json::decode_strict(&body, &[])?;
            if key.is_empty() {
                return Err(Error::bad_request("Missing key"));
            }
            let key = KeyText(key);
            match method.as_str() {
                "POST" => KeyringOp::Install(key),
                "PUT" => KeyringOp::Use(key),
                _ => KeyringOp::Remove(key),
            }
        }
    };

    let pools = context.node().keyring(op.clone(), own_only).await?;
    refuse_errors(&pools)?;
    if op != KeyringOp::List {
        let mut response = empty(StatusCode::OK);
        if let Some(warning) = context
            .node()
            .membership()
            .pools()
            .keyring_warning(context.permissions())
        {
            response.set("X-Consul-Keyring-Warning", Value::Text(warning));
        }
        return Ok(response);
    }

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
