//! Finds the registration of a proxy or gateway.

use serde::Deserialize;
use serde_json::Value;

use crate::Failure;
use agent_client::api::service::Registration;
use agent_client::{Client, api};

/// Reads a proxy's registration, merged with the central configuration. It comes from the catalog if `node` is given, and
/// otherwise from the agent.
pub(super) async fn read(
    client: &Client,
    id: &str,
    node: Option<&str>,
) -> Result<Registration, Failure> {
    let found = match node {
        Some(node) => in_catalog(client, id, node).await?,
        None => {
            let failed = Failure::because("failed fetch proxy config from local agent");
            client.send(&api::service::read(id)).await.map_err(failed)?
        }
    };
    if found.kind.is_empty() {
        Err(Failure::Message(format!(
            "Service {id:?} is not a Connect proxy or gateway: pass the ID of its sidecar as -proxy-id"
        )))
    } else {
        Ok(found)
    }
}

/// The service that a sidecar proxies, or the name of a gateway.
pub(super) fn source_service(proxy: &Registration) -> &str {
    let destination = proxy.proxy["DestinationServiceName"].as_str();
    let destination = destination.filter(|name| !name.is_empty());
    destination.unwrap_or(&proxy.service)
}

async fn in_catalog(client: &Client, id: &str, node: &str) -> Result<Registration, Failure> {
    let filter = format!("ID == {}", Value::from(id));
    let request = api::catalog::node_services(node)
        .filter(&filter)
        .flag("merge-central-config");
    let failed = format!("failed to fetch proxy config from catalog for node {node:?}");
    let list = client.send(&request).await;
    let list = list.map_err(Failure::because(&failed))?;
    let Some(service) = list["Services"].get(0) else {
        return Err(Failure::Message(format!(
            "Proxy service with ID {id:?} not found on node {node:?}: register it, and check that the token may read the node and the service"
        )));
    };
    let datacenter = list["Node"]["Datacenter"].as_str().unwrap_or_default();
    Ok(Registration {
        datacenter: datacenter.to_owned(),
        ..Registration::deserialize(service).map_err(Failure::because(&failed))?
    })
}

/// The ID of the agent's only sidecar for a service instance.
pub(super) async fn sidecar_id(client: &Client, service_id: &str) -> Result<String, Failure> {
    let mut found = of_kind(client, "connect-proxy").await?;
    found.retain(|proxy| {
        let destination = proxy.proxy["DestinationServiceID"].as_str();
        destination.is_some_and(|id| id.eq_ignore_ascii_case(service_id))
    });
    only_id(
        found,
        &format!("sidecar proxy registered for {service_id}"),
        "register the service with connect.sidecar_service, and pass its ID, not its name",
    )
}

/// The ID of the agent's only gateway of this kind. If there are several, `name` selects one.
pub(super) async fn gateway_id(
    client: &Client,
    kind: &str,
    name: Option<&str>,
) -> Result<String, Failure> {
    let mut found = of_kind(client, kind).await?;
    if found.iter().any(|gateway| Some(&*gateway.service) == name) {
        found.retain(|gateway| Some(&*gateway.service) == name);
    }
    only_id(
        found,
        &format!("{kind} registered with this agent"),
        "add -register",
    )
}

async fn of_kind(client: &Client, kind: &str) -> Result<Vec<Registration>, Failure> {
    let all = client.send(&api::service::list()).await;
    let all = all.map_err(Failure::because("Error listing the services of the agent"))?;
    Ok(all
        .into_values()
        .filter(|service| service.kind == kind)
        .collect())
}

fn only_id(found: Vec<Registration>, what: &str, remedy: &str) -> Result<String, Failure> {
    let ids: Vec<String> = found.into_iter().map(|service| service.id).collect();
    match ids.as_slice() {
        [id] => Ok(id.clone()),
        [] => Err(Failure::Message(format!(
            "No {what}: {remedy}. With ACLs, the token must be allowed to read the proxy."
        ))),
        _ => Err(Failure::Message(format!(
            "More than one {what}. Select one with -proxy-id: {}",
            ids.join(", ")
        ))),
    }
}
