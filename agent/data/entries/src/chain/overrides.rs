//! Records which overrides of a request have changed its chain.

use super::ChainRequest;
use crate::model::Nanos;
use agent_types::go_hash;

/// The overrides of a request that had an effect.
#[derive(Default)]
pub(super) struct Overrides {
    pub(super) mesh_gateway: bool,
    pub(super) protocol: bool,
    pub(super) connect_timeout: bool,
}

impl Overrides {
    /// Consul's hash of these overrides; empty if there are none.
    pub(super) fn hash(&self, request: &ChainRequest) -> String {
        if !(self.mesh_gateway || self.protocol || self.connect_timeout) {
            return String::new();
        }
        let of = |has: bool, value: &str| go_hash::text(if has { value } else { "" });
        let gateway = [("Mode", of(self.mesh_gateway, &request.mesh_gateway))];
        let timeout = if self.connect_timeout {
            Nanos::from(request.connect_timeout).0
        } else {
            0
        };
        let hash = go_hash::structure(
            "",
            [
                (
                    "OverrideMeshGateway",
                    go_hash::structure("MeshGatewayConfig", gateway),
                ),
                ("OverrideProtocol", of(self.protocol, &request.protocol)),
                ("OverrideConnectTimeout", go_hash::number(timeout)),
            ],
        );
        let mut shown = format!("{hash:x}");
        shown.truncate(8);
        shown
    }
}
