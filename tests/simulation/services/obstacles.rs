//! The reasons for which the servers refuse a write: tokens, rate limits and the quota. This module does no I/O.

use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Token {
    /// A management token that is never deleted or limited.
    Root,
    /// Another management token.
    Person,
    /// A management token with an expiration time.
    Expiring,
    /// The service identity `web`, which also reads all services and nodes.
    Web,
    /// `service:write` on `db`, and nothing else.
    Db,
    /// An agent token with a node identity, which also reads all services.
    NodeIdentity,
    /// An agent token with `node:write`, and nothing else.
    NodeWrite,
}

/// The client whose rate limit is set to zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Limit {
    Token(Token),
    Host(u8),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Quota {
    #[default]
    Free,
    /// Leaked keys fill the quota. The reserve has room for small instances.
    Full,
}

/// The obstacles that are part of the replicated state, and are therefore reverted by a snapshot restore.
#[derive(Clone, Default)]
pub(super) struct Obstacles {
    /// Deleted and expired tokens.
    pub(super) lost: BTreeSet<Token>,
    pub(super) limit: Option<Limit>,
    pub(super) quota: Quota,
}

impl Token {
    pub(super) fn secret(self) -> String {
        format!("5ec2e700-0000-4000-8000-00000000000{}", self as u8)
    }

    pub(super) fn accessor(self) -> String {
        format!("acce5500-0000-4000-8000-00000000000{}", self as u8)
    }
}

impl Obstacles {
    /// Whether a token may write the service with this name, or the node if the name is empty.
    pub(super) fn may_write(&self, token: Token, name: &str) -> bool {
        let has_rule = match token {
            Token::Root | Token::Person | Token::Expiring => true,
            Token::Web => name == "web",
            Token::Db => name == "db",
            Token::NodeIdentity | Token::NodeWrite => name.is_empty(),
        };
        has_rule && !self.lost.contains(&token)
    }

    /// Whether the servers must accept a write of the service `name` (or of the node) with `token` from `host`.
    pub(super) fn accepts(&self, host: u8, token: Token, name: &str) -> bool {
        self.may_write(token, name) && !self.is_limited(host, token)
    }

    /// Whether the servers must show other nodes and their services to the token of a registration.
    pub(super) fn shows_all(&self, host: u8, token: Token) -> bool {
        token != Token::Db && !self.lost.contains(&token) && !self.is_limited(host, token)
    }

    pub(super) fn is_limited(&self, host: u8, token: Token) -> bool {
        [Some(Limit::Host(host)), Some(Limit::Token(token))].contains(&self.limit)
    }
}
