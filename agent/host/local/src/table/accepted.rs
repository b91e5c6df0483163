//! Lets a service return to the catalog after the token of its registration has expired or was deleted.
//!
//! The token of a TTL update may stand in, but only for a definition that the catalog has accepted before. Otherwise a caller
//! without permission could register at an agent that does not enforce ACLs, and have the application's token write the result.

use std::collections::BTreeMap;

use md5::{Digest as _, Md5};

use super::{CatalogToken, LocalService, Table};
use agent_config::service_definition::sidecar_id;

impl Table {
    /// Marks the services that the catalog has accepted. Returns whether anything changed.
    pub(crate) fn mark_accepted(&mut self, is_confirmed: impl Fn(&LocalService) -> bool) -> bool {
        let mut has_changed = false;
        for own in self.services.values_mut() {
            let has_stored_token =
                matches!(own.token, CatalogToken::Explicit(_)) && own.source.stored().is_some();
            if own.accepted.is_none() && has_stored_token && is_confirmed(own) {
                own.accepted = digest(own);
                has_changed = true;
            }
        }
        has_changed
    }

    /// Restores the marks after a restart. A crash can leave the mark of an earlier definition behind, so the digest must match.
    pub(crate) fn restore_accepted(&mut self, digests: BTreeMap<String, String>) {
        for (id, stored) in digests {
            if let Some(own) = self.services.get_mut(&id) {
                own.accepted = digest(own).filter(|digest| *digest == stored);
            }
        }
    }

    /// The tokens to try for writing a service: its own, then those of the last updates of its TTL checks. A sidecar also gets
    /// those of the service that it was registered with.
    pub(crate) fn tokens_of_service(&self, own: &LocalService) -> Vec<CatalogToken> {
        let mut tokens = vec![own.token.clone()];
        if own.accepted.is_none() {
            return tokens;
        }

        let id = own.row.id.as_str();
        let parent = id.strip_suffix(&sidecar_id("")).filter(|_| own.sidecar);
        let owners = std::iter::once(id).chain(parent);
        let checks = owners.flat_map(|owner| self.checks_of(owner));
        for lent in checks.filter_map(|check| check.lent_token.as_ref()) {
            if !tokens.contains(lent) {
                tokens.push(lent.clone());
            }
        }
        tokens
    }
}

fn digest(own: &LocalService) -> Option<String> {
    let bytes = Md5::digest(own.source.stored()?.0.to_string());
    Some(format!("{:032x}", u128::from_be_bytes(bytes.into())))
}
