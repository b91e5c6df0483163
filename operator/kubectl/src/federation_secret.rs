//! `kubectl consulcluster federation-secret`: exports the Secret with which a secondary datacenter joins.

use agent_client::api::acl::{self, Link, NewToken};
use anyhow::bail;
use clap::Args as ClapArgs;
use k8s_openapi::ByteString;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use super::access::{self, AclApi};
use super::read::KubeContext;
use operator_api::typed;
use operator_kube::OsIssuer;
use operator_plan::security;
use operator_plan::security::federation::{DATACENTERS_MAX, Export, Record, policy_name};

/// Name of the exported Secret.
const NAME: &str = "consul-federation";

/// Arguments of `federation-secret`.
#[derive(Debug, ClapArgs)]
pub(super) struct ExportArgs {
    /// Name of the primary's ConsulCluster; optional if the namespace has only one
    cluster: Option<String>,
    /// Name of the secondary datacenter
    #[arg(long, value_parser = datacenter_name)]
    datacenter: String,
}

/// Runs `federation-secret`.
pub(super) async fn run(context: &KubeContext, args: &ExportArgs) -> anyhow::Result<()> {
    let cluster = context.cluster(args.cluster.as_deref()).await?;
    let name = cluster.name_any();
    let spec = &cluster.spec;
    let secondary = &args.datacenter;
    let own = spec.agent_datacenter();
    if let Some(primary) = spec.secondary_of() {
        bail!("\"{name}\" is a secondary datacenter: run this for the ConsulCluster of {primary}");
    }
    let (Some(_), Some(access)) = (&spec.federation, &spec.external_access) else {
        bail!(
            "\"{name}\" is not a primary datacenter: set spec.externalAccess, and spec.federation.primaryDatacenter: {own}"
        );
    };
    if *secondary == own {
        bail!("{own} is the primary datacenter: --datacenter needs the name of the secondary one");
    }

    access::check_ready(context, &cluster)?;
    let secrets = access::secrets(context, &cluster).await?;
    let Some(secrets) = secrets.filter(|secrets| secrets.stages.are_full()) else {
        bail!(
            "\"{name}\" does not enforce gossip encryption, TLS and ACLs: set gossip: {{}}, tls: {{}} and acl: {{}}, and wait until status.security shows Full for each"
        );
    };
    if secrets.gossip_old.is_some()
        || (secrets.signer.is_none() && security::issues_certificates(&cluster))
    {
        bail!(
            "a key of \"{name}\" is being replaced: try again when status.security has no message"
        );
    }

    let addresses = access::server_addresses(context, &cluster, access, 8302).await?;
    let now = Timestamp::now().as_second();
    let mut export = Export::new(&cluster, &secrets, secondary, &addresses, now, &OsIssuer)?;

    let api = AclApi::new(context, &cluster).await?;
    let policies = api.call(acl::list(acl::Kind::Policy)).await?;
    // Keep an existing record, because it may belong to a running datacenter.
    if Record::listed(&policies).all(|(datacenter, _)| datacenter != secondary) {
        if Record::listed(&policies).count() >= DATACENTERS_MAX {
            bail!("a federation has at most {DATACENTERS_MAX} datacenters");
        }
        let policy = export.expected_record(now).policy(secondary, &own);
        api.call(acl::create(acl::Kind::Policy, &policy)).await?;
    }

    let token = NewToken {
        description: format!("{} datacenter {secondary}", security::REPLICATION_TOKEN),
        policies: vec![Link::Name(policy_name(secondary))],
        ..NewToken::default()
    };
    export.replication_token = api.put_token(&token).await?;
    crate::print(&manifest(&export)?)
}

/// The Secret without a namespace, for `kubectl apply`.
fn manifest(export: &Export) -> anyhow::Result<String> {
    let data = export.data().into_iter();
    let mut secret = typed! { Secret { metadata: ObjectMeta { name: NAME } } };
    secret.data = Some(data.map(|(key, bytes)| (key, ByteString(bytes))).collect());
    Ok(serde_yaml::to_string(&secret)?)
}

pub(super) fn datacenter_name(text: &str) -> Result<String, String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_valid = (1..=63).contains(&text.len()) && text.bytes().all(is_plain);
    let name = is_valid.then(|| text.to_ascii_lowercase());
    name.ok_or_else(|| "a datacenter name has 1 to 63 letters, digits, '-' or '_'".to_owned())
}
