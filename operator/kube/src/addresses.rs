//! The configuration files through which servers advertise the addresses of their load balancers.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::{Value, json};

use crate::pod_status;
use operator_api::crd::{ConsulCluster, ExternalAccess};
use operator_api::k8s::types::PodSpec;
use operator_plan::agent_config::{configurations, field};

/// Mount path of the files with the addresses of the load balancers.
pub const ADDRESSES: &str = "/consul/addresses";

/// The gossip pools in which a server advertises its external address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Pools {
    /// The LAN pool and the WAN pool.
    LanAndWan,
    /// Only the WAN pool.
    Wan,
}

impl Pools {
    /// All variants.
    pub const ALL: [Pools; 2] = [Pools::LanAndWan, Pools::Wan];

    /// The pools that the spec asks for.
    pub fn of(access: &ExternalAccess) -> Self {
        if access.agents {
            Pools::LanAndWan
        } else {
            Pools::Wan
        }
    }

    /// Name of the configuration file with a server's address. Each variant has its own file, so that a pod that restarts during
    /// a spec change keeps its configuration.
    pub fn file(self, ordinal: impl std::fmt::Display) -> String {
        match self {
            Pools::LanAndWan => format!("lan-{ordinal}.json"),
            Pools::Wan => format!("wan-{ordinal}.json"),
        }
    }

    /// The content of the configuration file with a server's address.
    ///
    /// Behind a load balancer, all clients may appear to come from one node or proxy, so the per-address connection limit is
    /// disabled unless the spec sets one. The total connection limit still applies. Because the setting is in this file, it takes
    /// effect at a server's next start and triggers no restart.
    pub fn settings(self, cluster: &ConsulCluster, address: IpAddr) -> String {
        const LIMIT: &str = "rpc_max_conns_per_client";
        let has_limit = |config: &Value| {
            field(config, "limits")
                .and_then(|all| field(all, LIMIT))
                .is_some()
        };
        let mut file = json!({self.key(): address});
        if !configurations(&cluster.spec).iter().any(has_limit) {
            file["limits"] = json!({LIMIT: 0});
        }
        file.to_string()
    }

    /// The configuration key for the advertised address.
    pub fn key(self) -> &'static str {
        match self {
            Pools::LanAndWan => "advertise_addr",
            Pools::Wan => "advertise_addr_wan",
        }
    }

    /// The pools in which a pod advertises the address of a load balancer.
    pub fn of_pod(pod: Option<&PodSpec>) -> Option<Self> {
        let used = |pools: &Pools| advertising(pod).contains(&&*pools.argument());
        Self::ALL.into_iter().find(used)
    }

    /// The agent's argument that names the file.
    pub fn argument(self) -> String {
        format!("-config-file={ADDRESSES}/{}", self.file("$(POD_NUMBER)"))
    }
}

/// The arguments of a pod that decide which addresses it advertises.
pub fn advertising(pod: Option<&PodSpec>) -> Vec<&str> {
    let args = pod_status::agent_spec(pod).and_then(|agent| agent.args.as_ref());
    let args = args.into_iter().flatten().map(String::as_str);
    args.filter(|arg| arg.starts_with("-advertise") || arg.contains(ADDRESSES))
        .collect()
}

/// The address that a server advertises according to the data of the ConfigMap.
pub fn recorded_address(data: &BTreeMap<String, String>, ordinal: usize) -> Option<IpAddr> {
    let pools = Pools::LanAndWan;
    let file: Value = serde_json::from_str(data.get(&pools.file(ordinal))?).ok()?;
    file[pools.key()].as_str()?.parse().ok()
}
