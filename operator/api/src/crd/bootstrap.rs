//! Fields of `ConsulCluster.spec.bootstrap`: the data that a new cluster starts with.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ConsulClusterSpec, Invalid};

/// CEL rule for the address. It avoids backslashes, which YAML, CEL and the regular expression would each interpret differently.
const ADDRESS_RULE: &str = "self.address.matches('^https?://[^/?#@ ]+/?$')";
const ADDRESS_MESSAGE: &str = "address must be the http or https URL of an agent, without a path or credentials, such as https://consul.example.com:8501";

/// CEL rule for the fields that need an https address.
const TLS_RULE: &str =
    "self.address.startsWith('https:') || !(has(self.caSecret) || has(self.tlsServerName))";
const TLS_MESSAGE: &str = "caSecret and tlsServerName need an address that begins with https://";

/// Initial data of a new cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Bootstrap {
    /// Another Consul cluster whose data is copied once, after the bootstrap and before this cluster
    /// becomes `Ready`. Nothing is written to the other cluster. The copy is skipped if the servers
    /// already have data. A failed copy is retried until it succeeds; the field can be corrected
    /// meanwhile. Once the copy has succeeded, changes have no effect. The field can be removed, but not
    /// added to an existing cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<BootstrapSource>,
}

/// The Consul cluster to copy data from, and how to connect to it.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(
    validation = Rule::new(ADDRESS_RULE).message(ADDRESS_MESSAGE),
    validation = Rule::new(TLS_RULE).message(TLS_MESSAGE)
)]
pub struct BootstrapSource {
    /// URL of any agent of the other cluster, for example `https://consul.example.com:8501`. Pods of
    /// this namespace must reach it.
    #[schemars(length(min = 8, max = 512))]
    pub address: String,
    /// Secret in this namespace with a token of the other cluster, under `token`. The token must be able
    /// to read everything that is copied. To copy ACL tokens, it also needs `acl = "write"`. Default: no
    /// token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub token_secret: Option<String>,
    /// Secret in this namespace with the CA certificates that verify the other cluster, under
    /// `ca.crt`. Only for an https address. Default: the CA certificates in the agent image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret: Option<String>,
    /// Name in the certificate of the other agent, for example `server.dc1.consul`. Only for an https
    /// address. Default: the host in the address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub tls_server_name: Option<String>,
    /// Datacenter to copy from. Default: the datacenter of the agent at `address`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-zA-Z0-9_-]+$"))]
    pub datacenter: Option<String>,
    /// Which nodes and services of the catalog are copied. Default: `External`.
    #[serde(default)]
    pub catalog: CopiedCatalog,
}

/// Which nodes and services of the catalog are copied. Default: `External`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CopiedCatalog {
    /// Only external nodes and services, which no agent manages. Agents re-register their own when
    /// they join this cluster.
    #[default]
    External,
    /// Also nodes and services that agents of the other cluster manage. They become external in
    /// this cluster.
    All,
}

impl BootstrapSource {
    /// The referenced Secrets, as field name, Secret name and key.
    pub fn secrets(&self) -> impl Iterator<Item = (&'static str, &str, &'static str)> {
        let token = self.token_secret.as_deref();
        let authorities = self.ca_secret.as_deref();
        let token = token.map(|name| ("tokenSecret", name, TOKEN_KEY));
        let authorities = authorities.map(|name| ("caSecret", name, CA_KEY));
        token.into_iter().chain(authorities)
    }
}

/// Key of the token in its Secret.
pub const TOKEN_KEY: &str = "token";
/// Key of the certificate authorities in their Secret.
const CA_KEY: &str = "ca.crt";

/// Checks the rules of `spec.bootstrap`.
pub(super) fn validate(spec: &ConsulClusterSpec) -> Result<(), Invalid> {
    let Some(from) = spec.copies_from() else {
        return Ok(());
    };
    let has_tls_fields = from.ca_secret.is_some() || from.tls_server_name.is_some();
    let problem = if spec.restore_from.is_some() {
        "not allowed with restoreFrom: set only one of them"
    } else if !is_agent_url(&from.address) {
        ADDRESS_MESSAGE
    } else if has_tls_fields && !from.address.starts_with("https:") {
        TLS_MESSAGE
    } else {
        return Ok(());
    };
    Err(Invalid::new("spec.bootstrap.from", problem))
}

/// Whether the text is a URL that satisfies [`ADDRESS_RULE`].
fn is_agent_url(text: &str) -> bool {
    let host = text
        .strip_prefix("https://")
        .or_else(|| text.strip_prefix("http://"));
    let host = host.map(|host| host.strip_suffix('/').unwrap_or(host));
    host.is_some_and(|host| !host.is_empty() && !host.contains(['/', '?', '#', '@', ' ']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_http_urls_without_path_or_credentials_are_accepted() {
        for good in [
            "http://10.0.0.1:8500",
            "https://consul.example.com:8501/",
            "http://[::1]:8500",
        ] {
            assert!(is_agent_url(good), "{good}");
        }
        for bad in [
            "",
            "consul:8500",
            "https://",
            "https:///",
            "ftp://consul",
            "http://consul/v1/kv",
            "http://user:secret@consul",
            "http://consul?dc=a",
            "http://con sul",
        ] {
            assert!(!is_agent_url(bad), "{bad}");
        }
    }
}
