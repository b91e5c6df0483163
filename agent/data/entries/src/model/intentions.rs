//! `service-intentions`.

use serde::{Deserialize, Serialize};

use super::{Block, HeaderMatch, Jwt, List, Map, Timestamp, blocks, is_default};

/// A `service-intentions` entry: all intentions for the destination that it is named after.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceIntentions {
    pub sources: List<Source>,
    #[serde(rename = "JWT", skip_serializing_if = "is_default")]
    pub jwt: Block<Jwt>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
}

/// The intention for one source.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Source {
    pub name: String,
    /// `allow` or `deny`; empty if `permissions` decide for each request.
    #[serde(skip_serializing_if = "is_default")]
    pub action: String,
    #[serde(skip_serializing_if = "is_default")]
    pub permissions: Vec<Permission>,
    pub precedence: i64,
    #[serde(rename = "LegacyID", skip_serializing_if = "is_default")]
    pub legacy_id: String,
    pub r#type: String,
    #[serde(skip_serializing_if = "is_default")]
    pub description: String,
    #[serde(skip_serializing_if = "is_default")]
    pub legacy_meta: Map<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub legacy_create_time: Timestamp,
    #[serde(skip_serializing_if = "is_default")]
    pub legacy_update_time: Timestamp,
    #[serde(skip_serializing_if = "is_default")]
    pub partition: String,
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    pub peer: String,
    #[serde(skip_serializing_if = "is_default")]
    pub sameness_group: String,
}

/// Allows or denies some requests.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Permission {
    pub action: String,
    #[serde(rename = "HTTP", skip_serializing_if = "is_default")]
    pub http: Block<HttpPermission>,
    #[serde(rename = "JWT", skip_serializing_if = "is_default")]
    pub jwt: Block<Jwt>,
}

/// The requests that a permission applies to.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HttpPermission {
    #[serde(skip_serializing_if = "is_default")]
    pub path_exact: String,
    #[serde(skip_serializing_if = "is_default")]
    pub path_prefix: String,
    #[serde(skip_serializing_if = "is_default")]
    pub path_regex: String,
    #[serde(skip_serializing_if = "is_default")]
    pub header: Vec<HeaderMatch>,
    #[serde(skip_serializing_if = "is_default")]
    pub methods: Vec<String>,
}

impl Source {
    /// Whether it names services of this cluster, and not those of a peer, or of another namespace or partition.
    pub fn is_local(&self) -> bool {
        let is_default = |scope: &str| matches!(scope, "" | "default" | "*");
        self.peer.is_empty()
            && self.sameness_group.is_empty()
            && is_default(&self.namespace)
            && is_default(&self.partition)
    }

    /// Whether it has exactly this name, and does not belong to a peer.
    pub fn is_named(&self, name: &str) -> bool {
        self.name == name && self.peer.is_empty()
    }
}

blocks!(HttpPermission);
