//! A compiled discovery chain, as `/v1/discovery-chain/` shows it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Deserialize;
use serde_json::Value;

use crate::fields::Fields as _;

/// The routers, splitters and resolvers that lead from the name of an upstream to its targets.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Chain {
    pub(crate) service_name: String,
    pub(crate) datacenter: String,
    pub(crate) protocol: String,
    /// Whether no router, splitter or resolver applies.
    #[serde(rename = "Default")]
    pub(crate) is_default: bool,
    /// Identifies the overrides of the upstream that had an effect; empty for none.
    customization_hash: String,
    #[serde(rename = "AutoVirtualIPs")]
    auto_virtual_ips: Vec<String>,
    #[serde(rename = "ManualVirtualIPs")]
    manual_virtual_ips: Vec<String>,
    start_node: String,
    nodes: BTreeMap<String, Value>,
    targets: BTreeMap<String, Value>,
}

impl Chain {
    /// Reads the answer to a query for a chain.
    ///
    /// # Errors
    /// If it has another form.
    pub fn parse(json: &str) -> Result<Self, serde_json::Error> {
        let mut answer: BTreeMap<String, Self> = serde_json::from_str(json)?;
        Ok(answer.remove("Chain").unwrap_or_default())
    }

    pub(crate) fn start(&self) -> &Value {
        self.nodes.get(&self.start_node).unwrap_or(&Value::Null)
    }

    /// The node that a route or a split leads to.
    pub(crate) fn next(&self, step: &Value) -> &Value {
        let next = self.nodes.get(step.text("NextNode"));
        next.unwrap_or(&Value::Null)
    }

    pub(crate) fn resolvers(&self) -> impl Iterator<Item = &Value> {
        let nodes = self.nodes.values();
        nodes.filter(|node| node.text("Type") == "resolver")
    }

    /// The target of a resolver node, and then those of its failover.
    pub(crate) fn targets_of(&self, resolver: &Value) -> Vec<&Value> {
        let resolver = resolver.field("Resolver");
        let others = resolver.field("Failover").texts("Targets");
        let ids = [resolver.text("Target")].into_iter().chain(others);
        ids.filter_map(|id| self.targets.get(id)).collect()
    }

    /// The name of the cluster of a resolver node.
    pub(crate) fn cluster_of(&self, resolver: &Value) -> String {
        let id = resolver.field("Resolver").text("Target");
        let name = self.targets.get(id).and_then(|target| target.given("Name"));
        match self.customization_hash.as_str() {
            "" => name.unwrap_or(id).to_owned(),
            hash => format!("{hash}~{}", name.unwrap_or(id)),
        }
    }

    pub(crate) fn virtual_ips(&self) -> impl Iterator<Item = IpAddr> {
        let all = self.auto_virtual_ips.iter().chain(&self.manual_virtual_ips);
        all.filter_map(|address| address.parse().ok())
    }

    /// The prefix of the metrics of its listener, which the tags of the bootstrap configuration take apart.
    pub(crate) fn stat_prefix(&self) -> String {
        let (service, datacenter) = (&self.service_name, &self.datacenter);
        format!("upstream.{service}.default.default.{datacenter}")
    }
}
