//! Resolves a token's secret to its permissions.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;

use super::authorizer::sha256;
use super::{DefaultPolicy, Denied, ResolvedToken, SharedResolvedToken, TokenRules};
use agent_state::{ANONYMOUS_SECRET, Acl};

/// Maximum number of cached tokens. A service token takes a few hundred bytes.
const CACHED_TOKENS_MAX: usize = 16 * 1024;

/// Number of new tokens after which the cache drops those that were last used before an ACL change, such as logged-out tokens.
const SWEEP_INTERVAL: usize = 256;

/// Resolves tokens from the ACL tables, with a cache of their compiled rules.
#[derive(Debug)]
pub struct Resolver {
    datacenter: String,
    default: DefaultPolicy,
    key_list_policy: bool,
    cache: RwLock<TokenCache>,
}

#[derive(Debug, Default)]
struct TokenCache {
    /// By secret.
    tokens: HashMap<Box<str>, CachedToken>,
    /// The [`Acl::grants_index`] and the number of tokens after the last sweep.
    swept_index: u64,
    swept_len: usize,
}

#[derive(Debug, Clone)]
struct CachedToken {
    /// The [`Acl::grants_index`] at which the token is known to have these rules.
    index: u64,
    /// A digest of the token's [`TokenRules`]. Each login changes the index, so the rules are parsed again only if they differ.
    digest: [u8; 32],
    token: SharedResolvedToken,
}

impl Resolver {
    /// A resolver for this datacenter. `default` applies where no rule matches. With `key_list_policy`, listing keys needs
    /// the `list` access level (`enable_key_list_policy`).
    pub fn new(default: DefaultPolicy, key_list_policy: bool, datacenter: &str) -> Self {
        Self {
            datacenter: datacenter.to_owned(),
            default,
            key_list_policy,
            cache: RwLock::default(),
        }
    }

    /// Resolves a secret. An empty secret is the anonymous token.
    ///
    /// # Errors
    /// When the token does not exist or has expired.
    pub fn resolve(
        &self,
        acl: &Acl,
        secret: &str,
        unix_ms: u64,
    ) -> Result<SharedResolvedToken, Denied> {
        let secret = or_anonymous(secret);
        let index = acl.grants_index();
        let mut cached = self.cache.read().tokens.get(secret).cloned();
        if let Some(current) = cached.take_if(|cached| cached.index == index) {
            return if current.token.is_expired(unix_ms) {
                Err(not_found(acl))
            } else {
                Ok(current.token)
            };
        }

        let token_rules = self.token_rules(acl, secret, unix_ms)?;
        let digest = digest_of(&token_rules);
        let token = match cached {
            Some(cached) if cached.digest == digest => cached.token,
            _ => Arc::new(self.compile(&token_rules)?),
        };

        let current = CachedToken {
            index,
            digest,
            token: token.clone(),
        };
        self.cache.write().insert(secret, current);
        Ok(token)
    }

    /// The rules of the token with this secret, for client agents.
    ///
    /// # Errors
    /// When the token does not exist or has expired.
    pub fn token_rules(&self, acl: &Acl, secret: &str, unix_ms: u64) -> Result<TokenRules, Denied> {
        let token = acl.token_of(or_anonymous(secret));
        let token = token.filter(|token| !token.is_expired(unix_ms));
        let token = token.ok_or_else(|| not_found(acl))?;
        Ok(TokenRules::of(acl, &token, &self.datacenter))
    }

    /// Builds a token from rules that a server sent.
    ///
    /// # Errors
    /// When the rules cannot be parsed.
    pub fn compile(&self, token_rules: &TokenRules) -> Result<ResolvedToken, Denied> {
        ResolvedToken::new(token_rules, self.default, self.key_list_policy)
    }
}

impl TokenCache {
    fn insert(&mut self, secret: &str, token: CachedToken) {
        if self.tokens.len() >= CACHED_TOKENS_MAX {
            *self = Self::default();
        }
        if self.tokens.len() >= self.swept_len + SWEEP_INTERVAL {
            let used_since = std::mem::replace(&mut self.swept_index, token.index);
            self.tokens.retain(|_, cached| cached.index >= used_since);
            self.swept_len = self.tokens.len();
        }
        self.tokens.insert(secret.into(), token);
    }
}

fn digest_of(token_rules: &TokenRules) -> [u8; 32] {
    let mut bytes = Vec::new();
    agent_state::encoding::append(token_rules, &mut bytes);
    sha256(&bytes)
}

fn or_anonymous(secret: &str) -> &str {
    match secret {
        "" => ANONYMOUS_SECRET,
        secret => secret,
    }
}

fn not_found(acl: &Acl) -> Denied {
    // Also require empty tables, because a datacenter with replicated tokens works without ever being bootstrapped.
    let text = if acl.bootstrapped() == 0 && acl.is_empty() {
        "ACL system must be bootstrapped before making any requests that require authorization: ACL not found"
    } else {
        "ACL not found"
    };
    Denied(text.to_owned())
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::{Access, Resource};
    use agent_state::{
        AclCommand, AclGrants, AclPolicy, AclToken, Command, Outcome, Stamped, Store,
    };

    const POLICY: Uuid = Uuid::from_u128(10);

    fn apply(store: &mut Store, step: AclCommand) {
        let command = Command::Acl(step);
        let outcome = store.apply(
            store.last_index() + 1,
            &Stamped {
                unix_ms: 0,
                command,
            },
        );
        assert_eq!(outcome, Outcome::Done);
    }

    fn store_with_policy() -> Store {
        let mut store = Store::default();
        let policy = Box::new(AclPolicy {
            id: POLICY,
            name: "operator".into(),
            rules: r#"operator = "read""#.into(),
            ..AclPolicy::default()
        });
        apply(&mut store, AclCommand::SetPolicy { policy, cas: 0 });
        store
    }

    /// Adds a token whose secret is its number.
    fn add_token(store: &mut Store, number: u128) {
        let token = AclToken {
            accessor: Uuid::from_u128(number),
            secret: number.to_string(),
            grants: AclGrants {
                policies: vec![POLICY],
                ..AclGrants::default()
            },
            ..AclToken::default()
        };
        apply(store, AclCommand::set_token(Box::new(token), 0));
    }

    #[test]
    fn token_is_compiled_again_only_if_its_own_rules_change() {
        let resolver = Resolver::new(DefaultPolicy::Deny, false, "dc1");
        let resolve = |store: &Store| resolver.resolve(store.acl(), "20", 0);
        let mut store = store_with_policy();
        add_token(&mut store, 20);
        let first = resolve(&store).unwrap();
        assert!(first.may(Resource::Operator, "", Access::Read));

        add_token(&mut store, 21);
        assert!(Arc::ptr_eq(&first, &resolve(&store).unwrap()));

        apply(&mut store, AclCommand::DeletePolicy(POLICY));
        assert!(
            !resolve(&store)
                .unwrap()
                .may(Resource::Operator, "", Access::Read)
        );

        apply(
            &mut store,
            AclCommand::DeleteTokens(vec![Uuid::from_u128(20)]),
        );
        assert!(resolve(&store).is_err());
    }

    #[test]
    fn tokens_that_are_used_once_do_not_accumulate() {
        let resolver = Resolver::new(DefaultPolicy::Deny, false, "dc1");
        let mut store = store_with_policy();
        for number in (20..).take(4 * SWEEP_INTERVAL) {
            add_token(&mut store, number);
            resolver
                .resolve(store.acl(), &number.to_string(), 0)
                .unwrap();
        }
        assert!(resolver.cache.read().tokens.len() <= 2 * SWEEP_INTERVAL);
    }
}
