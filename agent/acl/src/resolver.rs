//! Resolves a token's secret to its permissions.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;

use super::{DefaultPolicy, Denied, ResolvedToken, SharedResolvedToken, TokenRules};
use agent_state::{ANONYMOUS_SECRET, Acl};

/// Maximum number of cached tokens. A service token takes a few hundred bytes.
const CACHED_TOKENS_MAX: usize = 16 * 1024;

/// Resolves tokens from the ACL tables, with a cache that is valid until the tables change.
#[derive(Debug)]
pub struct Resolver {
    datacenter: String,
    default: DefaultPolicy,
    key_list_policy: bool,
    cache: RwLock<TokenCache>,
}

#[derive(Debug, Default)]
struct TokenCache {
    /// [`Acl::grants_index`] at which the cached tokens were resolved.
    index: u64,
    tokens: HashMap<Box<str>, SharedResolvedToken>,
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
        {
            let cache = self.cache.read();
            if cache.index == index
                && let Some(token) = cache.tokens.get(secret)
            {
                return if token.is_expired(unix_ms) {
                    Err(not_found(acl))
                } else {
                    Ok(token.clone())
                };
            }
        }

        let token_rules = self.token_rules(acl, secret, unix_ms)?;
        let token = Arc::new(self.compile(&token_rules)?);
        let mut cache = self.cache.write();
        // Do not clear the cache for an older index: the caller's tables may be older than the cache.
        if cache.index < index || cache.tokens.len() >= CACHED_TOKENS_MAX {
            cache.tokens.clear();
            cache.index = index.max(cache.index);
        }
        if cache.index == index {
            cache.tokens.insert(secret.into(), token.clone());
        }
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
