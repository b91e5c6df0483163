//! Resolves a request's token to the identity shown in the audit log.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;
use uuid::Uuid;

use agent_acl::Permissions;
use agent_log::audit::timestamp;
use agent_node::{Error, Node, ReadOptions};
use agent_state::{ANONYMOUS_SECRET, queries};

/// How long the description of a token is cached.
const TTL: Duration = Duration::from_secs(60);

/// Maximum number of cached tokens. The whole cache is cleared when it is full.
const TOKENS_MAX: usize = 4096;

/// The result of looking up a request's token.
pub(super) enum Identity {
    /// ACLs are disabled.
    Unchecked,
    /// There is no such token.
    Missing,
    /// The lookup has failed, or was cancelled.
    Unknown,
    /// The token was found. Holds the value of the `auth` field.
    Found(Value),
}

impl Identity {
    /// Whether `token` may be a real secret, which must be redacted. If every token were redacted, a client could erase any text
    /// from the audit records by sending that text as its token.
    pub(super) fn is_secret(&self, token: &str) -> bool {
        match self {
            Self::Unchecked => false,
            // A UUID may be a token that this server has not applied yet. The request is refused either way.
            Self::Missing => Uuid::try_parse(token).is_ok(),
            Self::Unknown | Self::Found(_) => token != ANONYMOUS_SECRET,
        }
    }

    /// Converts to the value of the `auth` field.
    pub(super) fn into_auth(self) -> Value {
        match self {
            Self::Unchecked | Self::Missing => json!({}),
            Self::Unknown => json!({"error": "the identity is unknown"}),
            Self::Found(auth) => auth,
        }
    }
}

/// Cache of the `auth` field for recently used tokens, by accessor ID.
#[derive(Default)]
pub(super) struct Identities(Mutex<HashMap<Uuid, (Instant, Value)>>);

impl Identities {
    /// Looks up the token of `node`.
    pub(super) async fn of(&self, node: &Node) -> Identity {
        match node.permissions().await {
            Ok(Permissions::Token(token)) => {
                Identity::Found(self.describe(node, token.accessor()).await)
            }
            Ok(Permissions::Unrestricted { .. }) => Identity::Unchecked,
            Err(Error::Denied(_)) => Identity::Missing,
            Ok(Permissions::Unresolved) | Err(_) => Identity::Unknown,
        }
    }

    async fn describe(&self, node: &Node, accessor: Uuid) -> Value {
        let mut auth = json!({"accessor_id": accessor});
        // The agent recovery token, or one that no server could resolve.
        if accessor.is_nil() {
            return auth;
        }

        if let Some((_, known)) = self
            .0
            .lock()
            .get(&accessor)
            .filter(|(since, _)| since.elapsed() < TTL)
        {
            return known.clone();
        }

        // Cache a placeholder first, so that a burst of requests reads the token only once.
        self.keep(accessor, auth.clone());
        let query = queries::acl_token_with_secret(node.secret());
        let reply = node
            .read(query, ReadOptions::stale_after(0, Duration::ZERO))
            .await;
        if let Some(token) = reply.ok().and_then(|mut reply| reply.answer.rows.pop()) {
            auth["description"] = super::redact::text(&token.description, &token.secret).into();
            // The anonymous token has no creation time.
            if token.created_ms > 0 {
                auth["create_time"] = timestamp(token.created_ms).into();
            }
            self.keep(accessor, auth.clone());
        }
        auth
    }

    fn keep(&self, accessor: Uuid, auth: Value) {
        let mut known = self.0.lock();
        if known.len() >= TOKENS_MAX {
            known.clear();
        }
        known.insert(accessor, (Instant::now(), auth));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_redacted_only_if_it_may_be_a_real_secret() {
        let id = "0123abcd-5ec7-4e75-8ec7-e75ec7e75ec7";
        let found = Identity::Found(json!({}));
        assert!(found.is_secret("root-token") && !found.is_secret("anonymous"));
        assert!(Identity::Missing.is_secret(id) && !Identity::Missing.is_secret("production"));
        assert!(Identity::Unknown.is_secret("root-token") && !Identity::Unchecked.is_secret(id));
    }

    #[test]
    fn audit_record_has_an_auth_error_only_if_the_token_lookup_failed() {
        assert_eq!(Identity::Missing.into_auth(), json!({}));
        assert!(Identity::Unknown.into_auth()["error"].is_string());
    }
}
