//! `kubectl consulcluster remove-datacenter`: removes what a deleted secondary datacenter has left in the primary.

use agent_client::MemberStatus;
use agent_client::api::{acl, agent};
use anyhow::bail;
use clap::Args as ClapArgs;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use serde_json::Value;

use super::access::AclApi;
use super::federation_secret::datacenter_name;
use super::read::KubeContext;
use operator_plan::security::federation::{Record, policy_name};
use operator_plan::security::{accessor_in, old_formats};

/// Arguments of `remove-datacenter`.
#[derive(Debug, ClapArgs)]
pub(super) struct RemoveArgs {
    /// Name of the primary's ConsulCluster; optional if the namespace has only one
    cluster: Option<String>,
    /// Name of the secondary datacenter, whose ConsulCluster was deleted
    #[arg(long, value_parser = datacenter_name)]
    datacenter: String,
}

/// Runs `remove-datacenter`. Safe to repeat.
pub(super) async fn run(context: &KubeContext, args: &RemoveArgs) -> anyhow::Result<()> {
    let cluster = context.cluster(args.cluster.as_deref()).await?;
    let name = cluster.name_any();
    let removed = args.datacenter.as_str();
    if let Some(primary) = cluster.spec.secondary_of() {
        bail!("\"{name}\" is a secondary datacenter: run this for the ConsulCluster of {primary}");
    }
    if removed == cluster.spec.agent_datacenter() {
        bail!(
            "{removed} is the primary datacenter: --datacenter needs the name of a secondary one"
        );
    }

    let api = AclApi::new(context, &cluster).await?;
    let request = agent::members_wan();
    let members = request.parse(api.text(&request).await?.as_bytes())?;
    let mut members = members.unwrap_or_default();
    members.retain(|member| member.tags.get("dc").is_some_and(|dc| dc == removed));
    if let Some(alive) = members
        .iter()
        .find(|member| member.status == MemberStatus::Alive)
    {
        bail!(
            "{} is alive: delete the ConsulCluster of {removed} first, and wait until gossip has noticed, which takes up to two minutes",
            alive.name
        );
    }

    let tokens = api.call(acl::list(acl::Kind::Token)).await?;
    let tokens: Vec<_> = items(&tokens)
        .filter(|token| is_of(token, removed))
        .collect();
    let policies = api.call(acl::list(acl::Kind::Policy)).await?;
    let record = Record::listed(&policies).find(|(datacenter, _)| *datacenter == removed);
    if members.is_empty() && tokens.is_empty() && record.is_none() {
        bail!("\"{name}\" knows no datacenter {removed}");
    }

    for member in &members {
        let request = agent::force_leave(&member.name)
            .param("wan", "1")
            .param("prune", "1");
        api.text(&request).await?;
    }
    for token in &tokens {
        let id = text(token, "AccessorID");
        api.call(acl::delete(acl::Kind::Token, id)).await?;
    }
    if let Some((_, id)) = record {
        api.call(acl::delete(acl::Kind::Policy, id)).await?;
    }

    let servers = members.len();
    let tokens = tokens.len();
    let rotation = rotation_command(&name, &context.namespace, Timestamp::now());
    crate::print(&format!(
        "removed datacenter {removed}: servers {servers}, tokens {tokens}; its CA is no longer trusted\n\
         It had the gossip key, and certificates of the primary's CA. To replace both, run:\n  \
         {rotation}\n\
         If you no longer trust it, also replace all global tokens: it had a copy of each.\n"
    ))
}

/// The command that rotates the gossip key and the CA. It uses the current time, because only a new annotation value starts a
/// rotation, and the same datacenter may have been removed before.
fn rotation_command(name: &str, namespace: &str, now: Timestamp) -> String {
    let value = now.as_second();
    format!(
        "kubectl annotate --overwrite consulcluster {name} --namespace {namespace} consulcluster.dev/rotate-gossip-key={value} consulcluster.dev/rotate-authority={value}"
    )
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap_or_default()
}

/// Whether an operator or `federation-secret` has created the token for this datacenter.
fn is_of(token: &Value, datacenter: &str) -> bool {
    let policies: Vec<_> = items(&token["Policies"])
        .map(|policy| text(policy, "Name"))
        .collect();
    policies == [policy_name(datacenter).as_str()]
        || token["AccessorID"] == accessor_in(datacenter, text(token, "SecretID"))
        || old_formats::datacenter_in_description(text(token, "Description")) == Some(datacenter)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_removal_prints_a_rotation_command_with_a_new_annotation_value() {
        let at = |now| rotation_command("c", "prod", now);
        assert_ne!(at(Timestamp::UNIX_EPOCH), at(Timestamp::MAX));
    }

    #[test]
    fn token_is_matched_to_its_datacenter_by_accessor_id_or_policy() {
        for token in [
            json!({"AccessorID": accessor_in("west", "s"), "SecretID": "s"}),
            json!({"Policies": [{"Name": policy_name("west")}]}),
        ] {
            assert!(is_of(&token, "west") && !is_of(&token, "north"), "{token}");
        }
    }

    #[test]
    fn tokens_of_users_and_of_other_datacenters_are_not_removed() {
        for (description, is_removed) in [
            ("Operator of ConsulCluster prod/c in datacenter west", true),
            ("Agents of this cluster answer DNS in datacenter west", true),
            ("Agents of this cluster answer DNS", false),
            (
                "Agents of this cluster answer DNS in datacenter northwest",
                false,
            ),
            ("Replication to S3 in datacenter west", false),
            ("Billing in datacenter west", false),
        ] {
            let token = json!({"Description": description});
            assert_eq!(is_of(&token, "west"), is_removed, "{description}");
        }
    }
}
