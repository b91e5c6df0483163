//! Restores of HashiCorp Consul snapshots: validates the converted state against what this agent supports, and reports the result
//! to the user.

use serde::{Deserialize, Serialize};

use agent_ca as ca;
use agent_client::archive::About;
use agent_consul_snapshot::{Converted, Error, LeftOut, LeftOutItem, Record, convert_with};
use agent_state::{AclCommand, AclToken, Command, ImportedAcl, Stamped, Store};

pub use agent_consul_snapshot::is_archive;

/// The reason that is reported for rows which are restored although this version cannot use them. For example, an unusable policy
/// is kept, and requests that use it are refused, because leaving it out could drop a `deny` rule.
const WITHOUT_EFFECT: &str = "restored, but this version cannot use it";

/// A converted Consul snapshot, ready to be restored.
pub struct ConsulSnapshot {
    /// The snapshot's metadata.
    pub about: About,
    /// The converted state.
    pub store: Store,
    /// Items that are not restored, or are restored without effect.
    pub left_out: Vec<LeftOutItem>,
}

/// The response to a restore of a Consul snapshot. Consul's clients ignore it.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RestoreReport {
    /// What changes for the user, one sentence each.
    pub notes: Vec<String>,
    /// Items that were not restored, or have no effect.
    pub left_out: Vec<LeftOutItem>,
}

/// Reads and converts a snapshot of Consul.
///
/// # Errors
/// The snapshot is truncated, damaged or too large.
pub fn read(archive: &[u8]) -> Result<ConsulSnapshot, Error> {
    read_with(archive, |_| {})
}

/// As [`read`], and passes each of Consul's records to `each`.
///
/// # Errors
/// As for [`read`].
pub fn read_with(archive: &[u8], each: impl FnMut(&Record)) -> Result<ConsulSnapshot, Error> {
    let Converted {
        about,
        mut rows,
        mut left_out,
    } = convert_with(archive, each)?;
    if let Some(acl) = &rows.acl {
        check_acl(acl, &mut left_out);
    }
    if let Some((config, roots)) = rows.ca.take() {
        match ca::adopt(&config, &roots) {
            Ok(config) => rows.ca = Some((config, roots)),
            Err(error) => {
                let reason = "this cluster keeps its own CA";
                left_out.add("ConnectCAConfig", reason, &error.to_string());
            }
        }
    }
    Ok(ConsulSnapshot {
        about,
        store: Store::import(rows),
        left_out: left_out.items(),
    })
}

/// Records in `left_out` the ACL rows that this version would not accept from a client.
fn check_acl(acl: &ImportedAcl, left_out: &mut LeftOut) {
    let mut check = |kind: &str, name: &str, step: AclCommand| {
        // Validate at the maximum time, so that no token counts as new. Stricter rules apply to new tokens.
        if let Some(why) = agent_acl::invalid_step(&step, u64::MAX) {
            left_out.add(kind, WITHOUT_EFFECT, &format!("{name}: {why}"));
        }
    };
    let cas = 0;
    for token in &acl.tokens {
        let name = token.accessor.to_string();
        let token = Box::new(token.clone());
        check("ACLToken", &name, AclCommand::SetToken { token, cas });
    }
    for policy in &acl.policies {
        let name = &policy.name;
        let policy = Box::new(policy.clone());
        check("ACLPolicy", name, AclCommand::SetPolicy { policy, cas });
    }
    for role in &acl.roles {
        let name = &role.name;
        let role = Box::new(role.clone());
        check("ACLRole", name, AclCommand::SetRole { role, cas });
    }
    for method in &acl.methods {
        let name = &method.name;
        let method = Box::new(method.clone());
        check("ACLAuthMethod", name, AclCommand::SetMethod { method, cas });
    }
    for rule in &acl.rules {
        let name = rule.id.to_string();
        let rule = Box::new(rule.clone());
        check(
            "ACLBindingRule",
            &name,
            AclCommand::SetBindingRule { rule, cas },
        );
    }
}

/// Adds a token to the state of a snapshot, unless the state already has a token with that secret.
pub fn add_token(store: &mut Store, token: AclToken) {
    let add = Stamped {
        unix_ms: token.created_ms,
        command: Command::Acl(AclCommand::set_token(Box::new(token), 0)),
    };
    store.apply(store.last_index() + 1, &add);
}

impl ConsulSnapshot {
    /// Adds the initial management token from the servers' configuration, unless the snapshot has it. The leader would create a
    /// missing token too, but only some time after the restore.
    pub fn add_initial_token(&mut self, token: AclToken) {
        // If the snapshot has no ACLs, the cluster keeps its own, so no token is needed.
        if !self.store.acl().is_empty() {
            add_token(&mut self.store, token);
        }
    }

    /// Builds the restore report for the client that sent `token`. `acl` says whether ACLs are enabled in this cluster.
    pub fn report(&self, token: &str, acl: bool) -> RestoreReport {
        let mut notes = vec![
            "Nodes of the other cluster whose agents are not in this cluster are removed within a minute, and their sessions are invalidated."
                .to_owned(),
        ];
        if acl && !self.store.acl().is_empty() {
            let fate = match self.store.acl().token_of(token) {
                Some(_) => "The token of this request is among them.",
                None => {
                    "The token of this request is not among them: it is invalid now, unless it is the initial management token in the servers' configuration."
                }
            };
            notes.push(format!(
                "The ACL tokens are now those of the snapshot. {fate}"
            ));
        }
        RestoreReport {
            notes,
            left_out: self.left_out.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_consul_snapshot::convert;

    const WITH_ACLS: &[u8] = include_bytes!("../../../../tests/consul-snapshots/with-acls.snap");

    #[test]
    fn consul_snapshot_with_acls_and_a_ca_converts_without_unusable_items() {
        let snapshot = read(WITH_ACLS).expect("readable");
        let is_unusable = |item: &LeftOutItem| {
            item.reason == WITHOUT_EFFECT || item.kind.starts_with("ConnectCA")
        };
        let left_out = &snapshot.left_out;
        assert!(!left_out.iter().any(is_unusable), "{left_out:?}");
        let config = snapshot.store.ca_config().expect("an authority");
        assert_eq!(config.provider, "consul");
        assert_eq!(ca::current(&snapshot.store).map(|_| ()), Ok(()));
    }

    #[test]
    fn restore_notes_say_whether_the_snapshot_contains_the_callers_token() {
        let snapshot = read(WITH_ACLS).expect("readable");
        let note = |token: &str| snapshot.report(token, true).notes.pop().expect("a note");
        let known = note("5f0b7c1e-0000-4000-8000-000000000001");
        assert!(known.ends_with("is among them."), "{known}");
        let unknown = note("another");
        assert!(unknown.contains("is not among them"), "{unknown}");
        assert_eq!(snapshot.report("another", false).notes.len(), 1);
    }

    #[test]
    fn initial_management_token_is_added_to_a_snapshot_with_acls_that_lacks_it() {
        let token = |secret: &str| AclToken {
            accessor: uuid::Uuid::from_u128(1),
            secret: secret.to_owned(),
            ..AclToken::default()
        };
        let mut snapshot = read(WITH_ACLS).expect("readable");
        snapshot.add_initial_token(token("initial"));
        assert!(snapshot.store.acl().token_of("initial").is_some());

        let mut snapshot = read(WITH_ACLS).expect("readable");
        let known = "5f0b7c1e-0000-4000-8000-000000000001";
        let before = snapshot.store.acl().token_of(known).expect("a token");
        snapshot.add_initial_token(token(known));
        assert_eq!(snapshot.store.acl().token_of(known), Some(before));

        let file = include_bytes!("../../../../tests/consul-snapshots/without-acls.snap");
        let mut snapshot = read(file).expect("readable");
        snapshot.add_initial_token(token("initial"));
        assert!(snapshot.store.acl().is_empty());
    }

    #[test]
    fn ca_with_an_unknown_provider_is_not_restored() {
        let mut rows = convert(WITH_ACLS).expect("readable").rows;
        let (config, roots) = rows.ca.take().expect("an authority");
        assert!(ca::adopt(&config, &roots).is_ok());
        let config = agent_state::CaConfig {
            provider: "vault".into(),
            ..config
        };
        let refused = ca::adopt(&config, &roots);
        assert_eq!(refused, Err(ca::Error::Provider("vault".into())));
    }
}
