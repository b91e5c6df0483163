//! Rehearses a takeover next to the running Consul agent, with read-only access to that agent.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use serde_json::Value;

use crate::consul::{Consul, has_start_join};
use crate::invocation::{Invocation, consul_pid};
use crate::{Error, ParseFlags};
use agent_acl::DefaultPolicy;
use agent_client::{AgentMember, MemberStatus};
use agent_config::Config;
use agent_types::access::STRANGER_REMEDY;
use agent_types::cidr;
use process::Process;

mod certificates;
mod compare;
mod data;
mod listeners;
mod process;

/// The result of a rehearsal, as messages for the user.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// Things that the swap would break.
    pub(crate) errors: Vec<String>,
    /// Things that the swap would omit, and checks that could not be performed.
    pub(crate) warnings: Vec<String>,
}

impl Findings {
    fn add(&mut self, is_error: bool, text: String) {
        if is_error {
            self.errors.push(text);
        } else {
            self.warnings.push(text);
        }
    }
}

/// Checks that `binary` can replace Consul on this host. As a side effect, changes this process's working directory to Consul's.
pub(crate) async fn check_host(
    consul: &Consul,
    binary: &str,
    parse_flags: ParseFlags,
) -> Result<Findings, Error> {
    let mut findings = Findings::default();
    findings.errors.extend(separate_raft(&consul.directory));
    if let Err(why) = check_process(consul, Path::new(binary), parse_flags, &mut findings).await {
        findings.errors.push(why.to_string());
    }
    Ok(findings)
}

/// Checks the data and the other datacenters. Runs on the leader.
pub(crate) async fn check_cluster(consul: &Consul, findings: &mut Findings) -> Result<(), Error> {
    let warnings = cluster_warnings(&consul.about, consul.primary.as_deref());
    findings.warnings.extend(warnings);
    data::check(consul, findings).await
}

async fn check_process(
    consul: &Consul,
    binary: &Path,
    parse_flags: ParseFlags,
    findings: &mut Findings,
) -> Result<(), Error> {
    let found = consul_pid(&consul.directory)
        .and_then(|pid| Invocation::of(pid).ok().zip(Process::read(pid)));
    let Some((invocation, process)) = found else {
        findings.warnings.push(
            "Consul's process is not visible from here, so its flags, configuration, listeners, certificates and permissions were not checked. Repeat this command as root, or in a container run 'agent validate -report=/tmp/report' with Consul's flags and files.".to_owned(),
        );
        return Ok(());
    };
    findings.errors.extend(process.execution_error(binary));

    let loaded = invocation.load(parse_flags)?;
    let config = &loaded.config;
    findings.warnings.extend(loaded.warnings);
    findings
        .warnings
        .extend(restart_warnings(config, &consul.about));

    let is_lax = !config.acl.enabled || config.acl.default_policy == DefaultPolicy::Allow;
    if is_lax && !config.server && servers_have_acls(consul).await {
        findings.warnings.push(
            "This client's ACL default policy is not deny. If the servers' default policy is deny, it also applies to this client after the swap: applications on this host then need tokens, and proxies need intentions.".to_owned(),
        );
    }

    let ours = listeners::of(config);
    listeners::compare(&consul.about, &ours, &process.connected_ports, findings);
    let lowest_port = listeners::lowest_port(&ours);
    findings
        .errors
        .extend(lowest_port.and_then(|port| process.capability_error(binary, port)));

    let tls = Arc::new(agent_validate::check(config)?);
    findings
        .warnings
        .extend(tls.defect().map(|defect| defect.to_string()));
    let has_key = consul.about["Stats"]["serf_lan"]["encrypted"] == "true";
    if !has_key && !tls.verifies_agents() && config.serf_lan_allowed_cidrs.is_empty() {
        let members = consul.client.members().await.unwrap_or_default();
        findings.errors.extend(public_member_error(&members));
    }
    certificates::check_rpc(consul, config, &tls, findings).await?;
    certificates::check_apis(config, &tls, &process.connected_ports, findings).await
}

/// Warnings about settings that work in a running agent but cause problems after a restart.
fn restart_warnings(config: &Config, about: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    let acl = &config.acl;
    if acl.enabled && !acl.enable_token_persistence && acl.tokens.agent.0.is_empty() {
        warnings.push(
            "This host's configuration has no agent token, and enable_token_persistence is off. If you have set tokens with 'consul acl set-agent-token', add them to acl.tokens, or the swap loses them.".to_owned(),
        );
    }

    if !config.encryption.keyring_file && about["Stats"]["serf_lan"]["encrypted"] == "true" {
        warnings.push(
            "With disable_keyring_file, the new agent has only the gossip key in 'encrypt'. If you have rotated that key, put the current one there first.".to_owned(),
        );
    }

    if config.server && config.join_before_bootstrap && has_start_join(about, "LAN") {
        warnings.push(
            "This Consul version exits if start_join or -join reaches no other agent, so 'agent takeover cancel' or 'agent takeover back' could fail. Use retry_join instead.".to_owned(),
        );
    }
    warnings
}

/// Returns an error message if a cluster without a secret would refuse one of these members. Agents of one machine accept each
/// other at any address.
fn public_member_error(members: &[AgentMember]) -> Option<String> {
    let mut alive = members
        .iter()
        .filter(|member| member.status == MemberStatus::Alive);
    let is_public =
        |member: &&AgentMember| member.addr.parse().is_ok_and(|ip| !cidr::is_private(ip));
    let public = alive.clone().find(is_public)?;
    alive.any(|member| member.addr != public.addr).then(|| {
        format!(
            "After the swap, agents at public addresses are refused, such as {} at {}. First {STRANGER_REMEDY}.",
            public.name, public.addr
        )
    })
}

async fn servers_have_acls(consul: &Consul) -> bool {
    let members = consul.client.members().await.unwrap_or_default();
    let mut modes = members.iter().filter_map(|member| member.tags.get("acls"));
    modes.any(|mode| mode != "0")
}

/// Returns an error message if `raft/` is on a separate file system, where the swap cannot rename it.
fn separate_raft(directory: &Path) -> Option<String> {
    let raft = directory.join(agent_data_dir::RAFT);
    let is_separate =
        fs::symlink_metadata(&raft).ok()?.dev() != fs::metadata(directory).ok()?.dev();
    is_separate.then(|| {
        format!(
            "{} is a separate file system, so the swap cannot rename it: move it to the file system of the data directory.",
            raft.display()
        )
    })
}

/// Warnings about Consul's edition and other datacenters. `primary` is set in a secondary datacenter.
fn cluster_warnings(about: &Value, primary: Option<&str>) -> Vec<String> {
    let mut warnings = Vec::new();
    let settings = &about["DebugConfig"];
    if text(&about["Config"], "Version").contains("+ent")
        || text(settings, "VersionMetadata").starts_with("ent")
    {
        warnings.push(
            "This is Consul Enterprise: only the default namespace and partition are taken over."
                .to_owned(),
        );
    }

    if let Some(primary) = primary {
        warnings.push(format!(
            "Swap the primary datacenter {primary} first, and name its servers in retry_join_wan here. Until this datacenter reaches the primary's servers, it signs no certificates for the mesh or auto_encrypt."
        ));
    } else if !matches!(
        text(&about["Stats"]["consul"], "known_datacenters"),
        "" | "0" | "1"
    ) {
        warnings.push(
            "Other datacenters cannot reach this datacenter until they are swapped too. With ACLs, first enable token replication in those datacenters.".to_owned(),
        );
    }
    warnings
}

/// Returns a string field, or an empty string if the field is missing.
fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn takeover_check_warns_about_settings_that_a_restart_would_lose() {
        let old = json!({"DebugConfig": {"StartJoinAddrsLAN": ["a"]}, "Stats": {"serf_lan": {"encrypted": "true"}}});
        for (settings, wanted) in [
            ("acl { enabled = true }", Some("set-agent-token")),
            (r#"acl { enabled = true, tokens { agent = "a" } }"#, None),
            (
                "acl { enabled = true, enable_token_persistence = true }",
                None,
            ),
            ("disable_keyring_file = true", Some("gossip key")),
            ("server = true\nstart_join = [\"a\"]", Some("retry_join")),
            ("server = true\nretry_join = [\"a\"]", None),
            ("start_join = [\"a\"]", None),
        ] {
            let text = format!("data_dir = \"/d\"\nbind_addr = \"127.0.0.1\"\n{settings}");
            let config = agent_config::testing::load_text("a.hcl", &text)
                .unwrap()
                .config;
            let warnings = restart_warnings(&config, &old);
            assert_eq!(warnings.len(), usize::from(wanted.is_some()), "{settings}");
            assert!(
                wanted.is_none_or(|text| warnings[0].contains(text)),
                "{settings}"
            );
            assert!(config.acl.enabled || restart_warnings(&config, &json!({})).is_empty());
        }
    }

    #[test]
    fn takeover_check_finds_members_that_a_cluster_without_a_secret_would_refuse() {
        for (members, is_refused) in [
            ([("10.0.0.1", 1), ("203.0.113.2", 1)], true),
            ([("10.0.0.1", 1), ("203.0.113.2", 3)], false),
            ([("10.0.0.1", 1), ("10.0.0.2", 1)], false),
            ([("203.0.113.2", 1), ("203.0.113.2", 1)], false),
        ] {
            let members =
                members.map(|(addr, status)| json!({"Name": "a", "Addr": addr, "Status": status}));
            let members: Vec<AgentMember> = serde_json::from_value(json!(members)).unwrap();
            assert_eq!(
                public_member_error(&members).is_some(),
                is_refused,
                "{members:?}"
            );
        }
    }

    #[test]
    fn takeover_check_warns_about_consul_enterprise_and_other_datacenters() {
        let about = |version: &str, datacenters: &str| json!({"Config": {"Version": version}, "Stats": {"consul": {"known_datacenters": datacenters}}});
        assert!(cluster_warnings(&about("1.16.4", "1"), None).is_empty());
        assert!(cluster_warnings(&about("1.16.4+ent", "1"), None)[0].contains("Enterprise"));
        assert!(cluster_warnings(&about("1.16.4", "2"), None)[0].contains("token replication"));
        assert!(cluster_warnings(&about("1.16.4", "2"), Some("east"))[0].contains("east first"));
    }
}
