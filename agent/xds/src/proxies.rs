//! The resources of each kind of proxy.

mod api_gateway;
pub(crate) mod conflicts;
pub(crate) mod ingress;
mod mesh_gateway;
mod sidecar;
pub(crate) mod terminating;
mod transparent;
mod upstreams;

use crate::config::Builder;

/// Adds all resources of a proxy. Returns `None` if something essential is missing, so that the proxy must keep its current
/// configuration.
pub(crate) fn build(builder: &mut Builder<'_>) -> Option<()> {
    match builder.service.kind.as_str() {
        "connect-proxy" => sidecar::build(builder),
        "api-gateway" => api_gateway::build(builder),
        "ingress-gateway" => ingress::build(builder),
        "terminating-gateway" => terminating::build(builder),
        "mesh-gateway" => mesh_gateway::build(builder),
        _ => None,
    }
}
