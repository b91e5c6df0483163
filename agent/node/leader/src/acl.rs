//! The leader's work on ACL tokens: creates the initial management token, and deletes expired ones.

use tokio::sync::watch;

use agent_config::{self as config, AclReplication};
use agent_env::Random;
use agent_state::{Acl, AclCommand, AclGrants, AclToken, GLOBAL_MANAGEMENT, Store};

/// Maximum number of expired tokens that one command deletes.
const EXPIRED_BATCH_MAX: usize = 256;

/// The leader's ACL tasks: creating the initial management token, and deleting expired tokens.
#[derive(Debug)]
pub struct AclDuty {
    enabled: bool,
    initial_management: agent_types::Secret,
    /// Whether this datacenter replicates policies from the primary. If so, the initial management token is created only if ACLs
    /// are already in use here.
    follows_primary: bool,
    /// Whether there is no need to wait for the initial management token any longer.
    settled: watch::Sender<bool>,
}

impl AclDuty {
    /// Creates the ACL tasks from this server's ACL settings.
    pub fn new(settings: &config::Acl, replication: AclReplication) -> std::sync::Arc<Self> {
        let initial_management = match replication {
            // With token replication, the primary datacenter creates the token, and it is replicated from there.
            AclReplication::Tokens => agent_types::Secret::default(),
            _ => settings.tokens.initial_management.clone(),
        };
        let has_token = settings.enabled && !initial_management.0.is_empty();
        std::sync::Arc::new(Self {
            enabled: settings.enabled,
            initial_management,
            follows_primary: replication == AclReplication::Policies,
            settled: watch::Sender::new(!has_token),
        })
    }

    /// Whether the initial management token exists, cannot be created, or is not configured.
    pub fn is_settled(&self) -> bool {
        *self.settled.borrow()
    }

    /// Waits for [`Self::is_settled`].
    pub async fn settled(&self) {
        let mut settled = self.settled.subscribe();
        // This cannot fail: the sender lives as long as this borrow.
        drop(settled.wait_for(|settled| *settled).await);
    }

    /// Records that the leader has created the initial management token, or has finished trying.
    pub(super) fn settle(&self) {
        self.settled
            .send_if_modified(|settled| !std::mem::replace(settled, true));
    }

    /// The command that deletes expired tokens, if there are any.
    pub fn expired_tokens(&self, acl: &Acl, unix_ms: u64) -> Option<AclCommand> {
        if !self.enabled {
            return None;
        }
        let expired = acl.expired(unix_ms, EXPIRED_BATCH_MAX);
        (!expired.is_empty()).then_some(AclCommand::DeleteTokens(expired))
    }

    /// The configured initial management token, with a new accessor ID; `None` if there is none.
    pub fn new_initial_token(&self, unix_ms: u64, random: &dyn Random) -> Option<AclToken> {
        let secret = &self.initial_management.0;
        (self.enabled && !secret.is_empty()).then(|| AclToken {
            description: "Initial Management Token".to_owned(),
            ..management(random.uuid(), secret.clone(), unix_ms)
        })
    }

    /// Why the tokens with these accessor IDs must not be deleted, if they include the configured initial management token. The
    /// next leader would create that token again, and so undo its revocation.
    pub fn refuse_deletion(&self, acl: &Acl, accessors: &[uuid::Uuid]) -> Option<&'static str> {
        let token = acl.token_of(&self.initial_management.0)?;
        accessors.contains(&token.accessor).then_some(
            "Deletion of the token in acl.tokens.initial_management is not permitted, because the next leader would create it again: to revoke it now, remove its policies; to delete it, first change that setting on all servers and restart them",
        )
    }

    /// Returns the command that creates the configured initial management token, if that token is missing. Each leader checks
    /// this only once, and again after a snapshot restore. An administrator who has lost all tokens can therefore start a server
    /// that is configured with a new one.
    ///
    /// `checked_restore` is state that the caller keeps between calls. It is `None` at the start of a leadership.
    pub fn initial_token(
        &self,
        store: &Store,
        unix_ms: u64,
        random: &dyn Random,
        checked_restore: &mut Option<u64>,
    ) -> Option<AclCommand> {
        if !self.enabled {
            return None;
        }
        let secret = &self.initial_management.0;
        let acl = store.acl();
        if secret.is_empty() || *checked_restore == Some(store.last_restore()) {
            return None;
        }
        if acl.token_of(secret).is_some() || (self.follows_primary && !acl.is_in_use()) {
            *checked_restore = Some(store.last_restore());
            return None;
        }
        let token = Box::new(self.new_initial_token(unix_ms, random)?);
        Some(match acl.bootstrapped() {
            0 => AclCommand::Bootstrap { token, reset: 0 },
            _ => AclCommand::SetToken { token, cas: 0 },
        })
    }
}

/// A token with all permissions.
fn management(accessor: uuid::Uuid, secret: String, unix_ms: u64) -> AclToken {
    AclToken {
        accessor,
        secret,
        grants: AclGrants {
            policies: vec![GLOBAL_MANAGEMENT],
            ..AclGrants::default()
        },
        created_ms: unix_ms,
        ..AclToken::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_types::Secret;

    use agent_config::{Acl as Settings, Tokens};
    use agent_env::SeededRandom;
    use agent_state::{Command, Outcome, Stamped};

    fn duty(secret: &str) -> std::sync::Arc<AclDuty> {
        let settings = Settings {
            enabled: true,
            tokens: Tokens {
                initial_management: Secret(secret.to_owned()),
                ..Tokens::default()
            },
            ..Settings::default()
        };
        AclDuty::new(&settings, AclReplication::None)
    }

    fn next(
        duty: &AclDuty,
        store: &Store,
        checked_restore: &mut Option<u64>,
    ) -> Option<AclCommand> {
        duty.initial_token(store, 5, &SeededRandom::new(1), checked_restore)
    }

    fn apply(store: &mut Store, step: AclCommand) -> Outcome {
        let index = store.last_index() + 1;
        let command = Command::Acl(step);
        store.apply(
            index,
            &Stamped {
                unix_ms: 5,
                command,
            },
        )
    }

    #[test]
    fn the_initial_token_is_created_once() {
        let mut store = Store::default();
        let duty = duty("s");
        let mut checked_restore = None;
        let step = next(&duty, &store, &mut checked_restore).unwrap();
        assert_eq!(apply(&mut store, step), Outcome::Done);
        assert!(store.acl().token_of("s").is_some());
        assert_eq!(next(&duty, &store, &mut checked_restore), None);
    }

    #[test]
    fn a_deleted_initial_token_is_created_again_only_by_a_new_leader() {
        let mut store = Store::default();
        let first = duty("s");
        let second = duty("other");
        let mut checked_restore = None;
        let step = next(&first, &store, &mut checked_restore).unwrap();
        apply(&mut store, step);
        assert_eq!(next(&first, &store, &mut checked_restore), None);
        let accessor = store.acl().token_of("s").unwrap().accessor;
        apply(&mut store, AclCommand::DeleteTokens(vec![accessor]));
        assert_eq!(
            next(&first, &store, &mut checked_restore),
            None,
            "an administrator deleted it"
        );
        // All tokens are lost: a server with another configured token becomes the leader.
        let mut checked_restore = None;
        let step = next(&second, &store, &mut checked_restore).unwrap();
        assert!(matches!(step, AclCommand::SetToken { .. }), "{step:?}");
        assert_eq!(apply(&mut store, step), Outcome::Done);
        let token = store.acl().token_of("other").unwrap();
        assert_eq!(token.grants.policies, [GLOBAL_MANAGEMENT]);
        assert_eq!(next(&second, &store, &mut checked_restore), None);
    }

    #[test]
    fn only_the_configured_token_cannot_be_deleted() {
        let mut store = Store::default();
        let step = next(&duty("s"), &store, &mut None).unwrap();
        apply(&mut store, step);
        let accessor = store.acl().token_of("s").unwrap().accessor;
        let is_refused = |secret, accessor| {
            let refusal = duty(secret).refuse_deletion(store.acl(), &[accessor]);
            refusal.is_some()
        };
        assert!(is_refused("s", accessor));
        assert!(!is_refused("s", uuid::Uuid::from_u128(7)));
        assert!(!is_refused("other", accessor) && !is_refused("", accessor));
    }

    #[test]
    fn new_leader_does_not_restore_the_policy_that_was_removed_from_the_initial_token() {
        let mut store = Store::default();
        let duty = duty("s");
        let step = next(&duty, &store, &mut None).unwrap();
        apply(&mut store, step);
        let mut token = Box::new(AclToken::clone(&store.acl().token_of("s").unwrap()));
        token.grants.policies.clear();
        let cas = token.modify_index;
        assert_eq!(
            apply(&mut store, AclCommand::SetToken { token, cas }),
            Outcome::Done
        );
        assert_eq!(next(&duty, &store, &mut None), None);
    }

    #[test]
    fn leader_waits_for_the_initial_token_only_if_one_is_configured() {
        assert!(duty("").is_settled());
        let duty = duty("s");
        assert!(!duty.is_settled());
        duty.settle();
        assert!(duty.is_settled());
    }

    #[test]
    fn expired_tokens_are_deleted() {
        let mut store = Store::default();
        let duty = duty("");
        for (number, end) in [(7, Some(100)), (8, Some(101)), (9, None)] {
            let token = Box::new(AclToken {
                accessor: uuid::Uuid::from_u128(number),
                secret: number.to_string(),
                expires_ms: end,
                ..AclToken::default()
            });
            apply(&mut store, AclCommand::SetToken { token, cas: 0 });
        }
        let step = duty.expired_tokens(store.acl(), 100).unwrap();
        assert_eq!(
            step,
            AclCommand::DeleteTokens(vec![uuid::Uuid::from_u128(7)])
        );
        apply(&mut store, step);
        assert_eq!(duty.expired_tokens(store.acl(), 100), None);
    }
}
