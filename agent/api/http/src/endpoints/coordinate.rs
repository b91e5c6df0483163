//! `/v1/coordinate/`

use hyper::StatusCode;
use serde::{Deserialize, Serialize};

use super::catalog::named_in_body;
use crate::Context;
use crate::blocking::{check_scope, read};
use crate::endpoint::Permission::{CheckedByServer, Public};
use crate::endpoint::{Datacenter, Endpoint, endpoint};
use crate::error::Error;
use crate::json;
use crate::request::{Params, Request};
use crate::response::{Response, empty};
use agent_state::{NodeCoordinate, queries};
use agent_types::coordinate::{Coordinate, DIMENSIONS};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(GET, "/v1/coordinate/datacenters", Public, datacenters).datacenter(Datacenter::Own),
    endpoint!(GET, "/v1/coordinate/nodes", CheckedByServer, nodes)
        .params(&["segment"])
        .blocks(),
    endpoint!(GET, "/v1/coordinate/node/", CheckedByServer, node)
        .params(&["segment"])
        .blocks(),
    endpoint!(PUT, "/v1/coordinate/update", CheckedByServer, update),
];

/// A node's network coordinate in Consul's JSON.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct PlaceView<'a> {
    node: &'a str,
    /// The network segment. Always empty: segments are a feature of Consul Enterprise.
    segment: &'static str,
    coord: &'a Coordinate,
}

/// The servers of a datacenter with their coordinates in the WAN pool.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct DatacenterView<'a> {
    datacenter: &'a str,
    #[serde(rename = "AreaID")]
    area: &'static str,
    coordinates: Vec<PlaceView<'a>>,
}

/// The coordinates of all servers by datacenter, nearest first.
async fn datacenters(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let found = context.node().datacenters().await?;
    let views: Vec<_> = found
        .iter()
        .map(|datacenter| DatacenterView {
            datacenter: &datacenter.name,
            area: "wan",
            coordinates: datacenter
                .places
                .iter()
                .map(|(node, coord)| PlaceView {
                    node,
                    segment: "",
                    coord,
                })
                .collect(),
        })
        .collect();
    Ok(context.json(&request.params, &views))
}

/// The coordinates of all nodes.
async fn nodes(context: &Context, request: &Request) -> Result<Response, Error> {
    let (rows, headers) = read(context, &request.params, &queries::coordinates()).await?;
    Ok(headers.add_to(context.json(&request.params, &views(&request.params, &rows))))
}

/// A list with one node's coordinate. 404 if it is unknown.
async fn node(context: &Context, request: &Request) -> Result<Response, Error> {
    let node = request.name("Missing node name")?;
    let (rows, headers) = read(context, &request.params, &queries::node_coordinate(node)).await?;
    let views = views(&request.params, &rows);
    Ok(headers.add_to(if views.is_empty() {
        empty(StatusCode::NOT_FOUND)
    } else {
        context.json(&request.params, &views)
    }))
}

fn views<'a>(params: &Params, rows: &'a [std::sync::Arc<NodeCoordinate>]) -> Vec<PlaceView<'a>> {
    if params.non_empty("segment").is_some() {
        return Vec::new();
    }
    let views = rows.iter().map(|row| PlaceView {
        node: &row.node,
        segment: "",
        coord: &row.place,
    });
    views.collect()
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Update {
    datacenter: String,
    node: String,
    segment: String,
    coord: Option<CoordBody>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct CoordBody {
    vec: Vec<f64>,
    error: f64,
    adjustment: f64,
    height: f64,
}

/// Sets a node's coordinate.
async fn update(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let body = request.json_body(context.settings()).await?;
    let body = json::decode_strict(&body, &["token"])?;
    let Update {
        datacenter,
        node,
        segment: _,
        coord,
    } = body;

    let coord = coord.unwrap_or_default();
    let vec: [f64; DIMENSIONS] = coord
        .vec
        .try_into()
        .map_err(|_| Error::internal("incompatible coordinate"))?;
    let place = Coordinate {
        vec,
        error: coord.error,
        adjustment: coord.adjustment,
        height: coord.height,
    };
    if !place.is_valid() {
        return Err(Error::internal("invalid coordinate"));
    }

    let target = named_in_body(context, &request.params, &datacenter);
    target.node().update_coordinate(&node, place).await?;
    Ok(empty(StatusCode::OK))
}
