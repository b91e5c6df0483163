//! The default policy that an agent applies to the cluster's data. A client denies by default if its own configuration says so,
//! or if at least half of the servers deny by default (safety rule 23).
//!
//! A policy of `None` means that ACLs are disabled. It is less strict than any other.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::watch;

use agent_acl::DefaultPolicy;
use agent_config::Config;
use agent_env::{Env, write_atomic};
use agent_gossip::{Gossip, Member, Status};
use agent_leader::peers::server_addr;
use agent_raft::run_blocking;

/// Gossip tag with `acl.default_policy` of an agent that has ACLs enabled.
pub(crate) const POLICY_TAG: &str = "acl_policy";

/// Gossip tag with `default_intention_policy` of a server that has this setting.
pub(crate) const INTENTION_POLICY_TAG: &str = "intention_policy";

/// The kinds of access that a client denies by default because it inherits the policy of its servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InheritedDenial {
    /// Only access to the cluster's data is denied. The servers have `default_intention_policy = "allow"`.
    Data,
    /// Access to the cluster's data is denied, and so are connections that match no intention.
    DataAndConnections,
}

/// The ACL settings that a member announces. Stricter settings compare as greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Announced {
    Disabled,
    /// ACLs are enabled, with this default policy.
    Enabled(DefaultPolicy),
}

/// The policy in force on this agent.
pub(crate) struct EffectivePolicy {
    own: Option<DefaultPolicy>,
    /// Whether this agent has its own `default_intention_policy`.
    has_intention_policy: bool,
    /// The servers' policy, while it is stricter than this agent's. `None` on a server.
    stricter: Option<watch::Sender<Option<InheritedDenial>>>,
    /// The file that persists `stricter`, so that a restarted client does not allow everything until it has joined.
    file: PathBuf,
}

impl Announced {
    pub(crate) fn by(member: &Member) -> Self {
        if member.tags.get("acls") == Some("1") {
            let policy = member.tags.get(POLICY_TAG).and_then(DefaultPolicy::parse);
            Self::Enabled(policy.unwrap_or(DefaultPolicy::Deny))
        } else {
            Self::Disabled
        }
    }

    /// The strictest settings that at least half of the servers have, failed ones included. So neither an outage nor one
    /// misconfigured server of three changes the clients' policy.
    pub(crate) fn by_servers(members: &[Arc<Member>]) -> Option<Self> {
        median_of_servers(members, Self::by)
    }
}

impl InheritedDenial {
    fn by_servers(members: &[Arc<Member>]) -> Self {
        let policy = |server: &Member| {
            let name = server.tags.get(INTENTION_POLICY_TAG);
            name.or_else(|| server.tags.get(POLICY_TAG))
                .and_then(DefaultPolicy::parse)
        };
        if median_of_servers(members, policy).flatten() == Some(DefaultPolicy::Deny) {
            Self::DataAndConnections
        } else {
            Self::Data
        }
    }

    /// Loads the inherited policy from the data directory. If the file is unreadable, everything is denied.
    fn load(env: &Env, file: &Path) -> Option<Self> {
        if env
            .disk
            .read(file)
            .is_ok_and(|content| content == Self::Data.file_content())
        {
            Some(Self::Data)
        } else {
            env.disk.exists(file).then_some(Self::DataAndConnections)
        }
    }

    fn file_content(self) -> &'static [u8] {
        match self {
            Self::Data => b"deny, except connections",
            Self::DataAndConnections => b"deny",
        }
    }
}

impl EffectivePolicy {
    pub(crate) fn load(env: &Env, config: &Config) -> Arc<Self> {
        let file = config.data_dir.join("acl-server-policy");
        let stricter =
            (!config.server).then(|| watch::Sender::new(InheritedDenial::load(env, &file)));
        Arc::new(Self {
            own: config.acl.enabled.then_some(config.acl.default_policy),
            has_intention_policy: config.default_intention_policy.is_some(),
            stricter,
            file,
        })
    }

    pub(crate) fn get(&self) -> Option<DefaultPolicy> {
        self.own.max(self.denial().map(|_| DefaultPolicy::Deny))
    }

    fn denial(&self) -> Option<InheritedDenial> {
        *self.stricter.as_ref()?.borrow()
    }

    /// Whether the servers' policy denies the connections that match no intention.
    pub(crate) fn denies_connections(&self) -> bool {
        !self.has_intention_policy && self.denial() == Some(InheritedDenial::DataAndConnections)
    }

    pub(crate) fn watch(&self) -> Option<watch::Receiver<Option<InheritedDenial>>> {
        self.stricter.as_ref().map(watch::Sender::subscribe)
    }

    /// Whether the servers' policy replaces that of this agent's configuration.
    pub(crate) fn is_inherited(&self) -> bool {
        self.get() != self.own
    }

    /// Tracks the servers' policy on a client until gossip stops. During an outage, their last policy stays in force.
    pub(crate) async fn follow(self: Arc<Self>, env: Env, lan: Gossip) {
        let Some(stricter) = &self.stricter else {
            return;
        };
        let mut unstored = stricter.subscribe();
        // Persist in a separate future, so that a stalled disk cannot delay a policy change.
        let store = async {
            while unstored.changed().await.is_ok() {
                let policy = *unstored.borrow_and_update();
                self.store(&env, policy).await;
            }
        };

        let mut servers = lan.watch_servers();
        servers.mark_changed();
        let update = async {
            while servers.changed().await.is_ok() {
                let members = lan.servers();
                let policy = match Announced::by_servers(&members) {
                    None => continue,
                    // Inherit nothing if the servers allow by default, so that a client without ACLs keeps working during an
                    // outage.
                    Some(Announced::Disabled | Announced::Enabled(DefaultPolicy::Allow)) => None,
                    Some(Announced::Enabled(deny)) => {
                        (Some(deny) != self.own).then(|| InheritedDenial::by_servers(&members))
                    }
                };
                stricter.send_if_modified(|known| std::mem::replace(known, policy) != policy);
            }
        };
        tokio::select! {
            biased;
            () = update => {}
            () = store => {}
        }
    }

    async fn store(&self, env: &Env, policy: Option<InheritedDenial>) {
        if policy.is_some() {
            tracing::warn!(target: "acl", "applying the stricter ACL settings of the servers: set acl.enabled = true and acl.default_policy = \"deny\" on this client");
        }

        let disk = env.disk.clone();
        let file = self.file.clone();
        let stored = run_blocking(disk.wants_threads(), move || match policy {
            Some(policy) => write_atomic(&*disk, &file, policy.file_content()),
            None => disk.remove_file(&file),
        });
        if let Ok(Err(error)) = stored.await {
            tracing::warn!(target: "acl", "failed to store the default policy of the servers in {}: {error}", self.file.display());
        }
    }
}

/// The upper median of `value` over the servers, failed ones included.
fn median_of_servers<T: Ord + Copy>(
    members: &[Arc<Member>],
    value: impl Fn(&Member) -> T,
) -> Option<T> {
    let servers = members
        .iter()
        .filter(|member| member.status != Status::Left && server_addr(member).is_some());
    let mut all: Vec<_> = servers.map(|server| value(server)).collect();
    all.sort_unstable();
    all.get(all.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_gossip::Tags;

    #[test]
    fn stricter_acl_settings_apply_if_at_least_half_of_the_current_servers_have_them() {
        let server = |status, acls| {
            Arc::new(Member {
                name: "server".to_owned(),
                id: uuid::Uuid::nil(),
                addr: ([127, 0, 0, 1], 8301).into(),
                generation: 1,
                status,
                tags: Tags::from([("port", "8300"), ("acls", acls), (POLICY_TAG, "deny")]),
            })
        };
        let deny = Announced::Enabled(DefaultPolicy::Deny);
        for (status, wanted) in [
            (Status::Alive, deny),
            (Status::Failed, deny),
            (Status::Left, Announced::Disabled),
        ] {
            let servers = [server(Status::Alive, "0"), server(status, "1")];
            assert_eq!(Announced::by_servers(&servers), Some(wanted));
        }

        let servers = ["0", "1", "0"].map(|acls| server(Status::Alive, acls));
        assert_eq!(Announced::by_servers(&servers), Some(Announced::Disabled));
    }
}
