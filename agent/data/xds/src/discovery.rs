//! The messages of Envoy's incremental discovery protocol (delta xDS), with the fields that this control plane uses.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use prost::Message;

/// The gRPC method of the stream.
pub const METHOD: &str =
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";

/// A request from a proxy. It changes subscriptions, or acknowledges or rejects a response.
#[derive(Clone, PartialEq, Message)]
pub struct DeltaDiscoveryRequest {
    /// Identifies the proxy. Required only in the first request of a stream.
    #[prost(message, optional, boxed, tag = "1")]
    pub node: Option<Box<Node>>,
    /// The type of resources.
    #[prost(string, tag = "2")]
    pub type_url: String,
    /// Names to subscribe to.
    #[prost(string, repeated, tag = "3")]
    pub resource_names_subscribe: Vec<String>,
    /// Names to unsubscribe from.
    #[prost(string, repeated, tag = "4")]
    pub resource_names_unsubscribe: Vec<String>,
    /// The versions that the proxy has from an earlier stream, by name.
    #[prost(btree_map = "string, string", tag = "5")]
    pub initial_resource_versions: BTreeMap<String, String>,
    /// The nonce of the response that this request accepts or rejects.
    #[prost(string, tag = "6")]
    pub response_nonce: String,
    /// Why that response was rejected.
    #[prost(message, optional, tag = "7")]
    pub error_detail: Option<ErrorDetail>,
}

/// The identity of a proxy, from its bootstrap configuration.
#[derive(Clone, PartialEq, Message)]
pub struct Node {
    /// The service ID of the proxy.
    #[prost(string, tag = "1")]
    pub id: String,
    /// Node metadata. Contains `node_name` if the proxy is registered in the catalog instead of with an agent.
    #[prost(message, optional, tag = "3")]
    pub metadata: Option<prost_types::Struct>,
    /// The version of Envoy.
    #[prost(message, optional, tag = "8")]
    pub user_agent_build_version: Option<BuildVersion>,
}

impl Node {
    /// A string of the metadata; empty if there is none.
    pub fn metadata(&self, key: &str) -> &str {
        let value = self.metadata.as_ref().and_then(|all| all.fields.get(key));
        match value.and_then(|value| value.kind.as_ref()) {
            Some(prost_types::value::Kind::StringValue(text)) => text,
            _ => "",
        }
    }

    /// The version of Envoy, if it is known.
    pub fn version(&self) -> Option<SemanticVersion> {
        self.user_agent_build_version?.version
    }
}

/// A build of Envoy.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct BuildVersion {
    /// The version of the build.
    #[prost(message, optional, tag = "1")]
    pub version: Option<SemanticVersion>,
}

/// A version of Envoy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct SemanticVersion {
    /// The major version.
    #[prost(uint32, tag = "1")]
    pub major: u32,
    /// The minor version.
    #[prost(uint32, tag = "2")]
    pub minor: u32,
    /// The patch version.
    #[prost(uint32, tag = "3")]
    pub patch: u32,
}

impl fmt::Display for SemanticVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

impl SemanticVersion {
    /// Parses the major and minor version from a string such as `1.36.2`, and sets the patch version to 0.
    pub fn minor_of(text: &str) -> Option<Self> {
        let mut numbers = text.split('.').map_while(|number| number.parse().ok());
        Some(Self {
            major: numbers.next()?,
            minor: numbers.next()?,
            patch: 0,
        })
    }

    /// The oldest of [`ENVOY_VERSIONS`](crate::ENVOY_VERSIONS), with patch version 0.
    pub fn oldest_supported() -> Self {
        let [.., oldest] = crate::ENVOY_VERSIONS;
        Self::minor_of(oldest).unwrap_or_default()
    }
}

/// `google.rpc.Status`.
#[derive(Clone, PartialEq, Message)]
pub struct ErrorDetail {
    /// Envoy's explanation.
    #[prost(string, tag = "2")]
    pub message: String,
}

/// Resources of one type that have changed.
#[derive(Clone, PartialEq, Message)]
pub struct DeltaDiscoveryResponse {
    /// New and changed resources.
    #[prost(message, repeated, tag = "2")]
    pub resources: Vec<Resource>,
    /// The type of the resources.
    #[prost(string, tag = "4")]
    pub type_url: String,
    /// Identifies the response in its stream.
    #[prost(string, tag = "5")]
    pub nonce: String,
    /// Names of resources that no longer exist.
    #[prost(string, repeated, tag = "6")]
    pub removed_resources: Vec<String>,
}

/// A resource in a response.
#[derive(Clone, PartialEq, Message)]
pub struct Resource {
    /// A hash of the resource's content.
    #[prost(string, tag = "1")]
    pub version: String,
    /// The encoded resource.
    #[prost(message, optional, tag = "2")]
    pub resource: Option<Any>,
    /// The name of the resource.
    #[prost(string, tag = "3")]
    pub name: String,
}

/// `google.protobuf.Any`, with bytes that many streams can share.
#[derive(Clone, PartialEq, Message)]
pub struct Any {
    /// The type.
    #[prost(string, tag = "1")]
    pub type_url: String,
    /// The encoded message.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}
