//! The entry `service-intentions`.

use serde_json::Value;

use super::read::{Flat, records};
use super::{HttpMatch, Read};
use agent_state::entries::intentions::is_local;

records! {
    /// All intentions for one destination service.
    pub struct ServiceIntentions {
        name: String,
        sources: Vec<Source>,
        jwt: Jwt,
    }

    pub(crate) struct Source {
        name: String,
        scope: Flat<Scope>,
        /// The action for connections; `None` if `permissions` decide per request.
        action: Option<Action>,
        permissions: Vec<Permission>,
    }

    pub(crate) struct Permission {
        action: Action,
        http: HttpMatch,
        jwt: Jwt,
    }

    pub(crate) struct Jwt {
        providers: Vec<JwtProvider>,
    }

    pub(crate) struct JwtProvider {
        name: String,
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) enum Action {
    Allow,
    #[default]
    Deny,
}

/// Whether an intention's source is a service of this cluster, or one of a peer, namespace or partition.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) enum Scope {
    Local,
    #[default]
    Other,
}

impl ServiceIntentions {
    /// The sources that can match a client.
    pub(crate) fn local_sources(&self) -> impl Iterator<Item = &Source> {
        self.sources
            .iter()
            .filter(|source| *source.scope == Scope::Local)
    }
}

impl Jwt {
    pub(crate) fn is_required(&self) -> bool {
        !self.providers.is_empty()
    }
}

impl Read for Action {
    fn read(json: &Value) -> Option<Self> {
        match json.as_str()? {
            "allow" => Some(Self::Allow),
            "deny" => Some(Self::Deny),
            _ => None,
        }
    }
}

impl Read for Scope {
    fn read(json: &Value) -> Option<Self> {
        is_local(json.as_object()?).then_some(Self::Local)
    }
}
