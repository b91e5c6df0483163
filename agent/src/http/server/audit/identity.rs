//! Finds out whose token a request has.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;
use uuid::Uuid;

use crate::http::Api;
use crate::log::audit::timestamp;
use crate::node::ReadOptions;
use agent_state::{AclQuery, Answer, Query};

/// How long the description of a token is kept.
const TTL: Duration = Duration::from_secs(60);

/// Most tokens that are kept. When there are more, all are forgotten.
const TOKENS_MAX: usize = 4096;

/// The field `auth` of recent tokens, by accessor id.
#[derive(Default)]
pub(super) struct Identities(Mutex<HashMap<Uuid, (Instant, Value)>>);

impl Identities {
    /// The field `auth` for the token of `api`. It is empty without ACLs, and for a token that does not exist.
    pub(super) async fn of<A: Api>(&self, api: &A) -> Value {
        let Ok(Some(holder)) = api.holder().await else {
            return json!({});
        };
        let accessor = holder.accessor();
        let mut auth = json!({"accessor_id": accessor});
        // The agent recovery token, or one that no server could resolve.
        if accessor.is_nil() {
            return auth;
        }
        if let Some((_, known)) = self
            .lock()
            .get(&accessor)
            .filter(|(since, _)| since.elapsed() < TTL)
        {
            return known.clone();
        }
        // Also the mark that somebody is reading the token, so that a burst of requests reads it once.
        self.keep(accessor, auth.clone());
        let query = Query::Acl(AclQuery::SecretToken(api.secret()));
        let reply = api
            .read(query, ReadOptions::stale_after(0, Duration::ZERO))
            .await;
        if let Ok(Answer::Acl(answer)) = reply.map(|reply| reply.answer)
            && let Some(token) = answer
                .into_tokens()
                .and_then(|(mut tokens, _)| tokens.pop())
        {
            auth["description"] = super::redact::text(&token.description, &token.secret).into();
            // The anonymous token has none.
            if token.created_ms > 0 {
                auth["create_time"] = timestamp(token.created_ms).into();
            }
            self.keep(accessor, auth.clone());
        }
        auth
    }

    fn keep(&self, accessor: Uuid, auth: Value) {
        let mut known = self.lock();
        if known.len() >= TOKENS_MAX {
            known.clear();
        }
        known.insert(accessor, (Instant::now(), auth));
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Uuid, (Instant, Value)>> {
        // A panic cannot leave the map inconsistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
