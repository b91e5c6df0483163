//! Gossip encryption keys: lists and changes them on all members of all pools.

use std::sync::Arc;

use futures::StreamExt as _;

use crate::limits::Operation;
use crate::membership::wan::WAN_JOIN_PORT;
use crate::{Error, Node};
use agent_gossip::{Gossip, KeyringError, KeyringOp, Member, Status};
use agent_rpc::{PoolKeys, Request, call};

/// Maximum number of members that are queried concurrently.
const CONCURRENT_REQUESTS_MAX: usize = 32;

/// Maximum number of members named in a warning, which must fit into an HTTP header.
const SKIPPED_NAMES_MAX: usize = 8;

impl Node {
    /// Lists or changes the keys of all members of all pools; with `own_only`, in this datacenter only.
    ///
    /// Before a key is made primary or removed, all members are asked for their keys, and nothing is changed if any of them could
    /// not apply the change. Members that did not answer are listed in the result.
    ///
    /// # Errors
    /// If no server is reachable, or the token lacks the permission.
    pub async fn keyring(&self, op: KeyringOp, own_only: bool) -> Result<Vec<PoolKeys>, Error> {
        self.route().check_rate_limit(|| Operation::KEYRING)?;
        // This request has already been counted, so the requests that it sends to other servers bypass the rate limits.
        self.clone()
            .without_rate_limits()
            .change_keys(op, own_only)
            .await
    }

    async fn change_keys(&self, op: KeyringOp, own_only: bool) -> Result<Vec<PoolKeys>, Error> {
        let has_wan = |member: &Arc<Member>| {
            member.status == Status::Alive && member.tags.contains_key(WAN_JOIN_PORT)
        };
        let reaches_all_pools = own_only
            || self.membership().wan.is_some()
            || !self.membership().servers().iter().any(has_wan);
        let server = match self.route().local_server() {
            Some(server) if reaches_all_pools => server,
            _ => return self.route().call(call::Keyring { op, own_only }).await,
        };

        let request = Request::Keyring {
            op: op.clone(),
            own_only,
        };
        self.route().load_token().await;
        server.check_request(&self.scope.caller, &request)?;
        if matches!(op, KeyringOp::List | KeyringOp::Install(_)) {
            return Ok(self.ask_all(&op, own_only).await);
        }

        let mut found = self.ask_all(&KeyringOp::List, own_only).await;
        let mut refused = false;
        for pool in &mut found {
            if let Some(why) = pool.refusal(&op) {
                pool.errors.insert("all".to_owned(), why);
            }
            refused |= !pool.errors.is_empty();
        }
        if refused {
            Ok(found)
        } else {
            Ok(self.ask_all(&op, own_only).await)
        }
    }

    async fn ask_all(&self, op: &KeyringOp, own_only: bool) -> Vec<PoolKeys> {
        let own = &self.inner.config.datacenter;
        let mut pools = Vec::new();
        if let Some(wan) = &self.membership().wan
            && !own_only
        {
            let answers = ask_pool(&wan.gossip, op).await;
            pools.push(PoolKeys::of(true, own, answers));
        }
        let answers = ask_pool(&self.membership().lan, op).await;
        pools.push(PoolKeys::of(false, own, answers));
        if own_only {
            return pools;
        }
        let others = self.datacenters().await.unwrap_or_default();
        for other in others.into_iter().filter(|other| other.name != *own) {
            let asked = Box::pin(self.for_datacenter(&other.name).keyring(op.clone(), true)).await;
            match asked {
                Ok(theirs) => pools.extend(theirs),
                Err(error) => pools.push(PoolKeys::of(
                    false,
                    &other.name,
                    [(other.name.clone(), Err(error))],
                )),
            }
        }
        pools
    }
}

/// The warning about failed members, whose keys are not changed; `None` if there are none.
pub(crate) fn skipped_by_keyring(members: &[Arc<Member>]) -> Option<String> {
    let mut failed = members
        .iter()
        .filter(|member| member.status == Status::Failed);
    let names = failed
        .by_ref()
        .take(SKIPPED_NAMES_MAX)
        .map(|member| member.name.escape_default().to_string());
    let names = names.collect::<Vec<_>>().join(", ");
    let more = match failed.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (!names.is_empty()).then(|| format!(
        "Failed members keep their old gossip keys: {names}{more}. Before you start one again, delete serf/*.keyring in its data directory, and set encrypt to the primary key"
    ))
}

async fn ask_pool(
    gossip: &Gossip,
    op: &KeyringOp,
) -> Vec<(String, Result<Vec<String>, KeyringError>)> {
    if *op != KeyringOp::List
        && let Some(warning) = skipped_by_keyring(&gossip.members())
    {
        tracing::warn!(target: "agent", "{warning}");
    }
    let alive = |member: &Arc<Member>| member.status == Status::Alive;
    let members = gossip.members().into_iter().filter(alive);
    let asked = members.map(|member| async move {
        let answers = gossip.change_keys_of(&member, op).await;
        (member.name.clone(), answers)
    });
    let mut answers: Vec<_> = futures::stream::iter(asked)
        .buffer_unordered(CONCURRENT_REQUESTS_MAX)
        .collect()
        .await;
    answers.sort_by(|a, b| a.0.cmp(&b.0));
    answers
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_gossip::KeyText;

    #[test]
    fn a_key_change_is_refused_if_one_member_cannot_apply_it() {
        let ring = |keys: &[&str]| Ok(keys.iter().map(|key| (*key).to_owned()).collect());
        let pool = PoolKeys::of(
            false,
            "dc1",
            [
                ("a".to_owned(), ring(&["old", "new"])),
                ("b".to_owned(), ring(&["old"])),
                ("c".to_owned(), Err("no response".to_owned())),
            ],
        );
        assert_eq!((pool.keys["old"], pool.keys["new"]), (2, 1));
        assert_eq!((pool.primary["old"], pool.nodes), (2, 3));
        let op = |op: fn(KeyText) -> KeyringOp, key: &str| op(KeyText(key.to_owned()));
        assert!(pool.refusal(&op(KeyringOp::Use, "new")).is_some());
        assert!(pool.refusal(&op(KeyringOp::Use, "old")).is_none());
        assert!(pool.refusal(&op(KeyringOp::Remove, "old")).is_some());
        assert!(pool.refusal(&op(KeyringOp::Remove, "new")).is_none());
        assert!(pool.refusal(&op(KeyringOp::Install, "x")).is_none());
    }

    #[test]
    fn keyring_warning_lists_the_failed_members() {
        let member = |status: Status| {
            Arc::new(Member {
                name: status.to_string().as_str().into(),
                id: uuid::Uuid::nil(),
                addr: ([127, 0, 0, 1], 8301).into(),
                generation: 1,
                status,
                tags: agent_gossip::Tags::default(),
            })
        };
        let members = [Status::Alive, Status::Left, Status::Failed].map(member);
        assert_eq!(skipped_by_keyring(&members[..2]), None);
        assert!(
            skipped_by_keyring(&members)
                .unwrap()
                .contains("keys: failed. ")
        );
        let many = vec![member(Status::Failed); SKIPPED_NAMES_MAX + 2];
        assert!(
            skipped_by_keyring(&many)
                .unwrap()
                .contains("failed and 2 more. ")
        );
    }
}
