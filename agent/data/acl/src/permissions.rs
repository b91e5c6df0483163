//! What the caller of a request may do (safety rule 23).

#![deny(clippy::wildcard_enum_match_arm)]

use std::sync::{Arc, LazyLock};

use uuid::Uuid;

use super::{Access, DefaultPolicy, Denied, ResolvedToken, Resource, SharedResolvedToken};
use agent_state::{Answer, KeyFilter, KvReader, Outcome, Query, Store};

/// The permissions of a caller. There is deliberately no default, so that code must choose a variant explicitly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Permissions {
    /// Everything is allowed: ACLs are disabled, or a server acts for itself.
    ///
    /// Other crates can match this variant, but create it only with [`Permissions::unrestricted`].
    #[non_exhaustive]
    Unrestricted,
    /// The rules of this token apply.
    Token(SharedResolvedToken),
    /// The caller's token has not been resolved, so everything is denied.
    Unresolved,
}

/// The rows of a list that a caller may read.
#[derive(Debug)]
pub struct Filtered<T> {
    /// The readable rows.
    pub rows: Vec<T>,
    /// Whether ACLs hide other rows.
    pub is_partial: bool,
}

/// The outcome of a write, before ACL filtering. It can only be read through [`UnfilteredOutcome::filter`].
pub struct UnfilteredOutcome(Outcome);

impl Permissions {
    /// Permissions that allow everything, for the code that authenticates callers.
    ///
    /// That code is in another crate, and Rust visibility cannot be limited to one crate, so `clippy.toml` forbids all other
    /// calls.
    pub fn unrestricted() -> Self {
        Self::Unrestricted
    }

    /// The token that identifies the caller. `None` for both unrestricted and unresolved callers, so it must not be taken as
    /// permission.
    pub fn token(&self) -> Option<&SharedResolvedToken> {
        match self {
            Self::Token(token) => Some(token),
            Self::Unrestricted | Self::Unresolved => None,
        }
    }

    /// The accessor ID of [`Permissions::token`].
    pub fn accessor(&self) -> Option<Uuid> {
        self.token().map(|token| token.accessor())
    }

    /// If `policy` is `deny`, removes the permissions that the caller only has through a default policy of `allow`.
    #[must_use]
    pub fn limited_to(self, policy: DefaultPolicy) -> Self {
        if policy != DefaultPolicy::Deny {
            return self;
        }
        let stricter = self.token().and_then(|token| token.denying_by_default());
        stricter.map_or(self, |token| Self::Token(Arc::new(token)))
    }

    /// Whether the caller's rules satisfy a predicate. Always true for an unrestricted caller.
    pub fn satisfy(&self, test: impl FnOnce(&ResolvedToken) -> bool) -> bool {
        self.rules().is_none_or(test)
    }

    /// Applies a check to the caller's rules.
    ///
    /// # Errors
    /// The error that `check` returns.
    pub fn check(
        &self,
        check: impl FnOnce(&ResolvedToken) -> Result<(), Denied>,
    ) -> Result<(), Denied> {
        self.rules().map_or(Ok(()), check)
    }

    /// See [`ResolvedToken::may`].
    pub fn may(&self, resource: Resource, name: &str, access: Access) -> bool {
        self.satisfy(|token| token.may(resource, name, access))
    }

    /// Requires an access level on a resource.
    ///
    /// # Errors
    /// [`Denied`] with the missing permission.
    pub fn need(&self, resource: Resource, name: &str, access: Access) -> Result<(), Denied> {
        self.check(|token| token.need(resource, name, access))
    }

    /// See [`ResolvedToken::sees_catalog`].
    pub fn sees_catalog(&self) -> bool {
        self.satisfy(ResolvedToken::sees_catalog)
    }

    /// A digest of the permissions that filter the answer to `query`. Callers with the same digest get the same answer. The
    /// digest is empty for all callers who may read every row.
    pub fn digest_for(&self, query: &Query) -> &[u8] {
        let Some(token) = self.rules() else {
            return &[];
        };
        let sees_all = match query.key_prefix() {
            Some(prefix) => token.may_below(Resource::Key, prefix, Access::Read),
            None => query.is_of_catalog() && token.sees_catalog(),
        };
        if sees_all { &[] } else { token.digest() }
    }

    /// The caller as the reader of the keys with a prefix.
    pub fn kv_reader(&self, prefix: &str) -> KvReader<'_> {
        let hides_keys =
            |token: &&ResolvedToken| !token.may_below(Resource::Key, prefix, Access::Read);
        KvReader {
            accessor: self.accessor(),
            filter: self
                .rules()
                .filter(hides_keys)
                .map(|token| token as &dyn KeyFilter),
        }
    }

    /// As [`Store::rows_up_to`], for this caller. The permissions decide which keys are visited, and whether a cursor gets changes
    /// or a whole page.
    pub fn rows_up_to(&self, store: &Store, query: &Query, enough: usize) -> usize {
        if let Some(prefix) = query.key_prefix() {
            return store.readable_rows_up_to(query, self.kv_reader(prefix), enough);
        }
        let broader = self.rules().and_then(|token| token.broader_query(query));
        store.rows_up_to(broader.as_ref().unwrap_or(query), enough)
    }

    /// Whether another caller has the same permissions.
    pub fn are_same_as(&self, other: &Self) -> bool {
        match (self.rules(), other.rules()) {
            (Some(own), Some(other)) => own.has_permissions_of(other),
            (own, other) => own.is_none() && other.is_none(),
        }
    }

    /// Keeps the rows whose owner the caller may read.
    pub fn filter<T>(
        &self,
        mut rows: Vec<T>,
        owner: impl Fn(&T) -> (Resource, &str),
    ) -> Filtered<T> {
        let total = rows.len();
        rows.retain(|row| {
            let (resource, name) = owner(row);
            self.may(resource, name, Access::Read)
        });
        let is_partial = rows.len() < total;
        Filtered { rows, is_partial }
    }

    /// Answers a query that has passed [`ResolvedToken::check_query`]. Also returns whether ACLs filtered the answer.
    #[inline]
    pub fn answer(&self, store: &Store, query: &Query) -> (Answer, bool) {
        let Some(token) = self.rules() else {
            return (store.query(query), false);
        };
        // Filter before paginating; otherwise the page boundary could reveal a hidden key.
        if let Query::KvPage(page_query) = query {
            let (page, is_partial) = store.kv_page(page_query, self.kv_reader(&page_query.prefix));
            return (Answer::KvPage(Box::new(page)), is_partial);
        }
        if let Some(prefix) = query.key_prefix()
            && let Some(filter) = self.kv_reader(prefix).filter
        {
            let answer = if let Query::KvKeys { separator, .. } = query {
                Answer::Keys(store.readable_keys(prefix, separator, filter))
            } else {
                Answer::KvList(store.readable_entries(prefix, filter))
            };
            return (answer, store.has_hidden_keys(prefix, filter));
        }
        if let Query::Txn(ops) = query {
            let denied = token.check_txn(store, ops);
            if !denied.is_empty() {
                return (Answer::Txn(Err(denied)), false);
            }
        }

        let mut answer = store.query(token.broader_query(query).as_ref().unwrap_or(query));
        let is_partial = token.filter(query, &mut answer);
        (answer, is_partial)
    }

    /// The rules that restrict the caller; `None` if unrestricted. Not public, so that other crates cannot mistake a missing
    /// token for unrestricted access.
    pub(super) fn rules(&self) -> Option<&ResolvedToken> {
        static NO_RULES: LazyLock<ResolvedToken> =
            LazyLock::new(ResolvedToken::without_permissions);
        match self {
            Self::Unrestricted => None,
            Self::Token(token) => Some(token),
            Self::Unresolved => Some(&NO_RULES),
        }
    }
}

impl From<Outcome> for UnfilteredOutcome {
    fn from(outcome: Outcome) -> Self {
        Self(outcome)
    }
}

impl UnfilteredOutcome {
    /// Removes what the writer may not read. `permissions` is called only for an outcome with rows.
    pub fn filter(mut self, permissions: impl FnOnce() -> Permissions) -> Outcome {
        match &mut self.0 {
            Outcome::Txn(results) => {
                let permissions = permissions();
                results.retain(|result| permissions.satisfy(|token| token.sees_result(result)));
            }
            Outcome::Virtual {
                found: _,
                taken_from,
            } => {
                let permissions = permissions();
                taken_from.retain(|name| permissions.may(Resource::Service, name, Access::Read));
            }
            Outcome::Done
            | Outcome::Bool(_)
            | Outcome::SessionId(_)
            | Outcome::Error { .. }
            | Outcome::TxnFailed(_) => {}
        }
        self.0
    }
}
