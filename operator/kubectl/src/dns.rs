//! `kubectl consulcluster dns`: prints the CoreDNS block that forwards the cluster's domain to its servers.

use anyhow::{Context as _, bail};
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;

use super::read::KubeContext;
use operator_api::names;

/// Runs `dns`.
pub(super) async fn run(context: &KubeContext, name: Option<&str>) -> anyhow::Result<()> {
    let cluster = context.cluster(name).await?;
    let name = cluster.name_any();
    let namespace = &context.namespace;
    let patch = |dns: &str| {
        format!(
            r#"kubectl patch consulcluster {name} -n {namespace} --type merge -p '{{"spec":{{"dns":{dns}}}}}'"#
        )
    };
    let Some(dns) = cluster.spec.dns_service() else {
        bail!(
            "\"{name}\" has no Service for DNS; to create it, which can restart the agents one at a time: {}",
            patch(r#"{"enabled":true}"#)
        );
    };
    let service_name = names::dns(&name);
    let service = context.api::<Service>().get_opt(&service_name).await?;
    let address = service
        .filter(|service| names::marks(service.labels(), &name))
        .and_then(|service| service.spec?.cluster_ip)
        .with_context(|| {
            format!(
                "the operator has not created Service {service_name} yet: see kubectl consulcluster status {name} -n {namespace}"
            )
        })?;
    if dns.cluster_ip.is_none() {
        eprintln!(
            "warning: the address changes if Service {service_name} is created again; to keep it: {}",
            patch(&format!(r#"{{"clusterIP":"{address}"}}"#))
        );
    }
    crate::print(&block(&cluster.spec.domain, &address)?)
}

/// The server block of a Corefile.
fn block(domain: &str, address: &str) -> anyhow::Result<String> {
    let domain = domain.trim_matches('.');
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if domain.is_empty() || !domain.bytes().all(is_plain) {
        bail!("spec.domain is {domain:?}, which is not a DNS name that CoreDNS can forward");
    }
    // Omit the `cache` plugin, so that an instance that fails its check disappears from DNS immediately.
    Ok(format!(
        "{domain}:53 {{\n    errors\n    forward . {address}\n}}\n"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corefile_block_is_built_only_for_a_valid_domain() {
        let expected = "corp.example:53 {\n    errors\n    forward . 10.96.0.53\n}\n";
        assert_eq!(block("corp.example.", "10.96.0.53").unwrap(), expected);
        assert!(block(".", "10.96.0.53").is_err());
        assert!(block("a {\n}", "10.96.0.53").is_err());
    }
}
