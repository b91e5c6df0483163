//! Blocking queries with ACLs, which also end when the caller's permissions change.

use std::time::Duration;

use tokio::time::Instant;

use super::Caller;
use crate::Server;
use agent_acl::{Permissions, ResolvedToken};
use agent_state::{Acl, AclQuery, Query};

impl Server {
    /// Waits until a query's answer may have changed for the caller: its data has changed, or the caller's permissions.
    pub(crate) async fn changed(&self, caller: &Caller, query: &Query, beyond: u64) {
        let store = self.shared.load();
        let before = match self.permissions(&store, caller) {
            Ok(Permissions::Token(before)) => before,
            Ok(Permissions::Unrestricted { .. }) => {
                return self.shared.changed(query, beyond).await;
            }
            // The token was deleted since the request was checked.
            Ok(Permissions::Unresolved) | Err(_) => return,
        };
        let mut grants_index = store.acl().grants_index();
        let recheck = self.recheck_time(store.acl(), caller);
        drop(store);
        loop {
            tokio::select! {
                biased;
                () = self.shared.changed(query, beyond) => return,
                () = self.shared.changed_uncounted(&Query::Acl(AclQuery::Grants), grants_index) => {
                    let store = self.shared.load();
                    grants_index = store.acl().grants_index();
                    match self.permissions(&store, caller) {
                        Ok(Permissions::Token(now)) if now == before => {}
                        _ => return,
                    }
                }
                () = self.until_expired(&before, recheck) => return,
            }
        }
    }

    /// When a token of the primary datacenter must be fetched again; `None` for a token of this datacenter.
    fn recheck_time(&self, acl: &Acl, caller: &Caller) -> Option<Instant> {
        let (Some(authorizer), Caller::Token(secret)) = (&self.authorizer, caller) else {
            return None;
        };
        let is_remote = authorizer.asks_primary(acl);
        is_remote.then(|| authorizer.primary_tokens.recheck_time(secret))
    }

    async fn until_expired(&self, holder: &ResolvedToken, recheck: Option<Instant>) {
        let expiry = self.authorizer.as_ref().zip(holder.expires_ms());
        let expiry = expiry.and_then(|(authorizer, end)| {
            let left = end.saturating_sub(authorizer.env.clock.unix_ms());
            Instant::now().checked_add(Duration::from_millis(left))
        });
        match expiry.into_iter().chain(recheck).min() {
            Some(end) => tokio::time::sleep_until(end).await,
            None => std::future::pending().await,
        }
    }
}
