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
use agent_entries::Kind;

/// Adds all resources of a proxy. Returns `None` if something essential is missing, so that the proxy must keep its current
/// configuration.
pub(crate) fn build(builder: &mut Builder<'_>) -> Option<()> {
    match builder.service.kind.as_str() {
        "connect-proxy" => sidecar::build(builder),
        "mesh-gateway" => mesh_gateway::build(builder),
        // These gateways have the same kind as their config entries.
        kind => match kind.parse().ok()? {
            Kind::ApiGateway => api_gateway::build(builder),
            Kind::IngressGateway => ingress::build(builder),
            Kind::TerminatingGateway => terminating::build(builder),
            _ => None,
        },
    }
}
