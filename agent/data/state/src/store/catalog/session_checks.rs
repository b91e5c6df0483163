//! Checks of type `session`, which show whether their node has a session with a certain name.
//!
//! External monitors register these checks for nodes that run no agent. The checks take effect only after the leader has proposed
//! [`Command::BeginSessionChecks`](crate::store::Command::BeginSessionChecks), so that replaying an older log gives the same
//! state as before.

use std::sync::Arc;

use imbl::OrdSet;
use serde_json::Value;

use super::table::{Catalog, lower};
use super::{Check, CheckStatus};
use crate::store::{Change, Session};

/// The check type.
const SESSION: &str = "session";

/// Node in lower case, name of the session, id of the check.
type Key = (Arc<str>, Arc<str>, Arc<str>);

/// An index of all `session` checks that name a session.
#[derive(Clone, Default, PartialEq)]
pub(in crate::store) struct SessionChecks(OrdSet<Key>);

impl SessionChecks {
    pub(in crate::store) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, node: &Arc<str>, check: &Check) {
        if let Some(key) = key(node, check) {
            self.0.insert(key);
        }
    }

    pub(super) fn remove(&mut self, node: &Arc<str>, check: &Check) {
        if let Some(key) = key(node, check) {
            self.0.remove(&key);
        }
    }

    /// The ids of the checks that name this session.
    fn of(&self, node: &Arc<str>, session: &str) -> Vec<Arc<str>> {
        let first: Key = (node.clone(), session.into(), "".into());
        let node = first.0.clone();
        let session = first.1.clone();
        let following = self.0.range(first..);
        let same = following.take_while(|key| key.0 == node && key.1 == session);
        same.map(|key| key.2.clone()).collect()
    }
}

fn key(node: &Arc<str>, check: &Check) -> Option<Key> {
    if check.kind != SESSION {
        return None;
    }
    let definition: Value = serde_json::from_str(&check.definition).ok()?;
    let session = definition["SessionName"].as_str()?;
    let is_named = !session.is_empty();
    is_named.then(|| (node.clone(), session.into(), check.check_id.as_str().into()))
}

impl Catalog {
    /// Whether a new session may depend on this check although it is critical, because creating the session makes it pass.
    pub(in crate::store) fn awaits_session(&self, session: &Session, check: &str) -> bool {
        let waiting = self.session_checks.of(&lower(&session.node), &session.name);
        waiting.iter().any(|id| **id == *check)
    }

    /// Updates the checks that name a session: they pass when the session has started, and become critical when it has ended.
    /// Returns the checks that became critical, each with its node.
    pub(in crate::store) fn follow_session(
        &mut self,
        change: &mut Change<'_>,
        session: &Session,
        exists: bool,
    ) -> Vec<(Arc<str>, Arc<str>)> {
        let (status, state) = if exists {
            (CheckStatus::Passing, "in force")
        } else {
            (CheckStatus::Critical, "is invalid")
        };
        let node = lower(&session.node);
        let mut critical = Vec::new();
        for id in self.session_checks.of(&node, &session.name) {
            let row = self.nodes.get(&node);
            let Some(check) = row.and_then(|row| row.checks.get(&id)).cloned() else {
                continue;
            };
            if check.status == CheckStatus::Critical && !exists {
                continue;
            }
            let fresh = Check {
                status,
                output: format!("Session '{}' {state}", session.id),
                ..Check::clone(&check)
            };
            // `put_check` fails only if the check's service is missing, but the check would have been removed with its service.
            if self.put_check(change, &node, &fresh).is_ok() && !exists {
                critical.push((node.clone(), id));
            }
        }
        critical
    }
}
