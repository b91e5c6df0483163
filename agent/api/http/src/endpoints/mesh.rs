//! `/v1/discovery-chain`, `/v1/exported-services`, `/v1/internal/service-virtual-ip`, `/v1/catalog/gateway-services` and
//! `/v1/connect/proxy-status`.

use std::net::Ipv4Addr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Context;
use crate::blocking::{FILTERED_BY_ACLS, check_scope, read};
use crate::endpoint::Permission::CheckedByServer;
use crate::endpoint::{Endpoint, OtherParams, Selection, endpoint};
use crate::error::Error;
use crate::json;
use crate::request::Request;
use crate::response::{self, Response};
use agent_entries::chain::ChainRequest;
use agent_entries::gateways::GatewayService;
use agent_state::{ANONYMOUS_SECRET, Command, Outcome, VirtualIpCommand, queries};
use agent_types::duration;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(
        GET,
        "/v1/discovery-chain/",
        CheckedByServer,
        discovery_chain
    )
    .params(&["compile-dc"])
    .blocks_on(Selection::Always),
    endpoint!(
        POST,
        "/v1/discovery-chain/",
        CheckedByServer,
        discovery_chain
    )
    .params(&["compile-dc"])
    .other_params(OtherParams::Ignored)
    .blocks(),
    endpoint!(
        GET,
        "/v1/catalog/gateway-services/",
        CheckedByServer,
        gateway_services
    )
    .blocks_on(Selection::Always),
    endpoint!(
        GET,
        "/v1/exported-services",
        CheckedByServer,
        exported_services
    )
    .blocks(),
    endpoint!(
        PUT,
        "/v1/internal/service-virtual-ip",
        CheckedByServer,
        assign_virtual_ips
    ),
    endpoint!(
        GET,
        "/v1/connect/proxy-status",
        CheckedByServer,
        proxy_status
    ),
];

/// Maximum number of manual virtual IPs of a service. Consul's value.
const MANUAL_MAX: usize = 8;

/// Each proxy and gateway, with the state of its xDS stream.
async fn proxy_status(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let list = context.node().proxy_status().await?;
    let mut response = context.json(&request.params, &list.proxies);
    if list.is_filtered && context.node().secret() != ANONYMOUS_SECRET {
        response.set(FILTERED_BY_ACLS, response::Value::Static("true"));
    }
    Ok(response)
}

/// The compiled discovery chain. The body of a `POST` may override settings.
async fn discovery_chain(context: &Context, request: &Request) -> Result<Response, Error> {
    let service = request.name("Missing chain name")?;
    let datacenter = request.params.non_empty("compile-dc").map(str::to_owned);
    let mut wanted = ChainRequest {
        service,
        datacenter: datacenter.unwrap_or_else(|| context.datacenter().to_owned()),
        ..ChainRequest::default()
    };

    if request.method == "POST" {
        check_scope(&request.params)?;
        let body = request.json_body(context.settings()).await?;
        overrides(&body, &mut wanted)?;
    }

    let params = &request.params;
    let (compiled, headers) = read(context, params, &queries::chain(wanted)).await?;
    let text = compiled
        .map_err(|why| Error::internal(format!("failed to compile discovery chain: {why}")))?;
    let shown: Value =
        serde_json::from_str(&text).map_err(|_| agent_node::Error::UNEXPECTED_RESPONSE)?;
    Ok(headers.add_to(context.json(params, &shown)))
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Overrides {
    #[serde(alias = "override_mesh_gateway")]
    overridemeshgateway: Gateway,
    #[serde(alias = "override_protocol")]
    overrideprotocol: String,
    #[serde(alias = "override_connect_timeout")]
    overrideconnecttimeout: Value,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Gateway {
    mode: String,
}

fn overrides(body: &[u8], wanted: &mut ChainRequest) -> Result<(), Error> {
    let body: Overrides = json::parse_strict(body, &[]).map_err(json::decoding_failed)?;
    let mode = body.overridemeshgateway.mode;
    if !matches!(mode.as_str(), "" | "none" | "local" | "remote") {
        return Err(Error::bad_request(
            "Invalid OverrideMeshGateway.Mode parameter",
        ));
    }
    let time = match &body.overrideconnecttimeout {
        Value::Null => Some(Duration::ZERO),
        Value::String(text) if text.is_empty() => Some(Duration::ZERO),
        Value::String(text) => duration::parse(text).ok(),
        Value::Number(nanos) => nanos.as_u64().map(Duration::from_nanos),
        _ => None,
    };
    wanted.connect_timeout = time.ok_or_else(|| {
        json::decoding_failed("OverrideConnectTimeout must be a duration, such as \"5s\"")
    })?;
    wanted.mesh_gateway = mode;
    wanted.protocol = body.overrideprotocol.to_lowercase();
    Ok(())
}

/// The services that a gateway exposes.
async fn gateway_services(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let gateway = request.name("Missing gateway name")?;
    let (found, headers) = read(context, params, &queries::gateway_services(gateway)).await?;
    let shown: Vec<_> = found.iter().map(GatewayView::of).collect();
    Ok(headers.add_to(context.json(params, &shown)))
}

/// An entry of `/v1/catalog/gateway-services/`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct GatewayView<'a> {
    gateway: Named<'a>,
    service: Named<'a>,
    gateway_kind: &'a str,
    #[serde(skip_serializing_if = "is_zero")]
    port: u16,
    #[serde(skip_serializing_if = "str::is_empty")]
    protocol: &'a str,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    hosts: &'a [String],
    #[serde(rename = "CAFile", skip_serializing_if = "str::is_empty")]
    ca_file: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    cert_file: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    key_file: &'a str,
    #[serde(rename = "SNI", skip_serializing_if = "str::is_empty")]
    sni: &'a str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    from_wildcard: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    service_kind: &'a str,
    create_index: u64,
    modify_index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Named<'a> {
    name: &'a str,
}

fn is_zero(port: &u16) -> bool {
    *port == 0
}

impl<'a> GatewayView<'a> {
    fn of(row: &'a GatewayService) -> Self {
        Self {
            gateway: Named { name: &row.gateway },
            service: Named { name: &row.service },
            gateway_kind: &row.kind,
            port: row.port,
            protocol: &row.protocol,
            hosts: &row.hosts,
            ca_file: &row.ca_file,
            cert_file: &row.cert_file,
            key_file: &row.key_file,
            sni: &row.sni,
            from_wildcard: row.from_wildcard,
            service_kind: &row.service_kind,
            create_index: row.create_index,
            modify_index: row.modify_index,
        }
    }
}

/// Exported services with their consumers.
async fn exported_services(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let (found, headers) = read(context, params, &queries::exported_services()).await?;
    let shown: Vec<_> = found
        .iter()
        .map(|(service, peers)| json!({"Service": service, "Consumers": {"Peers": peers}}))
        .collect();
    Ok(headers.add_to(context.json(params, &shown)))
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Assignment {
    service: String,
    manualvips: Vec<String>,
}

/// Assigns manual virtual IPs to a service.
async fn assign_virtual_ips(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let body = request.json_body(context.settings()).await?;
    let assignment = json::decode_strict(&body, &[])?;
    let Assignment {
        service,
        manualvips: addresses,
    } = assignment;
    if service.is_empty() {
        return Err(Error::bad_request("Missing service name"));
    }
    if addresses.len() > MANUAL_MAX {
        return Err(Error::bad_request(format!(
            "cannot associate more than {MANUAL_MAX} manual virtual IPs with the same service"
        )));
    }

    let mut seen: Vec<String> = Vec::new();
    for address in &addresses {
        let parsed: Ipv4Addr = address
            .parse()
            .map_err(|_| Error::bad_request(format!("{address:?} is not a valid IPv4 address")))?;
        let parsed = parsed.to_string();
        if seen.contains(&parsed) {
            return Err(Error::bad_request(format!(
                "duplicate manual ip found: {parsed:?}"
            )));
        }
        seen.push(parsed);
    }

    let step = VirtualIpCommand::Assign {
        service,
        addresses: seen,
    };
    let Outcome::Virtual { found, taken_from } = context.apply(Command::Virtual(step)).await?
    else {
        return Err(agent_node::Error::UNEXPECTED_RESPONSE.into());
    };
    let from: Vec<_> = taken_from
        .iter()
        .map(|service| json!({"ServiceName": {"Name": service}, "Peer": ""}))
        .collect();
    let shown = json!({"Found": found, "UnassignedFrom": from});
    Ok(context.json(&request.params, &shown))
}
