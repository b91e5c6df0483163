//! The ACL tables and their constraints.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::terms::{self, Term};
use super::{
    ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET, AclAnswer, AclBindingRule, AclCommand, AclMethod,
    AclPolicy, AclQuery, AclRole, AclToken, TokenFilter,
};
use crate::store::command::{Outcome, Refusal};
use crate::store::secondary_index::SecondaryIndex;
use crate::store::{Change, Indexes};
use agent_entries::name::is_same_name;

static BUILTIN_POLICIES: LazyLock<[Arc<AclPolicy>; 2]> =
    LazyLock::new(|| AclPolicy::builtin().map(Arc::new));

/// A row of an ACL table.
trait Row: Clone {
    type Key: Ord + Clone + Default;
    fn key(&self) -> Self::Key;
    fn terms(&self) -> Vec<Term>;
    /// Create and modify index.
    fn indexes(&mut self) -> (&mut u64, &mut u64);
}

macro_rules! row {
    ($row:ty, $key:ty, $field:ident, $terms:path) => {
        impl Row for $row {
            type Key = $key;
            fn key(&self) -> $key {
                self.$field.clone()
            }
            fn terms(&self) -> Vec<Term> {
                $terms(self)
            }
            fn indexes(&mut self) -> (&mut u64, &mut u64) {
                (&mut self.create_index, &mut self.modify_index)
            }
        }
    };
}

row!(AclToken, Uuid, accessor, terms::of_token);
row!(AclPolicy, Uuid, id, terms::of_policy);
row!(AclRole, Uuid, id, terms::of_role);
row!(AclMethod, String, name, terms::of_method);
row!(AclBindingRule, Uuid, id, terms::of_rule);

#[derive(Clone, PartialEq)]
struct Table<R: Row> {
    rows: OrdMap<R::Key, Arc<R>>,
    by_term: SecondaryIndex<Term, R::Key>,
    /// The last index that changed this table.
    index: u64,
}

impl<R: Row> Default for Table<R> {
    fn default() -> Self {
        Self {
            rows: OrdMap::new(),
            by_term: SecondaryIndex::default(),
            index: 0,
        }
    }
}

impl<R: Row> Table<R> {
    fn restore(rows: Vec<Arc<R>>, index: u64) -> Self {
        let mut table = Self {
            index,
            ..Self::default()
        };
        for row in rows {
            table.insert(row);
        }
        table
    }

    fn insert(&mut self, row: Arc<R>) {
        let key = row.key();
        let terms = row.terms();
        if let Some(old) = self.rows.insert(key.clone(), row) {
            self.by_term.remove(old.terms(), &key);
        }
        self.by_term.insert(terms, &key);
    }

    fn modified(&self, key: &R::Key) -> u64 {
        let row = self.rows.get(key);
        row.map_or(0, |row| *R::clone(row).indexes().1)
    }

    /// Writes a row, if its modify index is `cas`.
    fn set(&mut self, index: u64, row: &R, cas: u64) -> Result<Arc<R>, Outcome> {
        let mut row = row.clone();
        let key = row.key();
        if self.modified(&key) != cas {
            return Err(Outcome::refuse(
                Refusal::AclChanged,
                "it was modified or deleted concurrently: read it again and retry",
            ));
        }
        let old = self.rows.get(&key);
        let created = old.map_or(index, |old| *R::clone(old).indexes().0);
        *row.indexes().0 = created;
        *row.indexes().1 = index;
        let row = Arc::new(row);
        self.insert(row.clone());
        self.index = index;
        Ok(row)
    }

    fn remove(&mut self, index: u64, key: &R::Key) -> Option<Arc<R>> {
        let gone = self.rows.remove(key)?;
        debug_assert!(
            self.index <= index,
            "an ACL table's index is above the applied index {index}"
        );
        self.by_term.remove(gone.terms(), key);
        self.index = index;
        Some(gone)
    }

    fn all(&self) -> Vec<Arc<R>> {
        self.rows.values().cloned().collect()
    }

    fn one(&self, key: &R::Key) -> Vec<Arc<R>> {
        self.rows.get(key).into_iter().cloned().collect()
    }

    /// The rows with this term, by key.
    fn with(&self, term: Term) -> impl Iterator<Item = &Arc<R>> {
        self.by_term.get(term).filter_map(|key| self.rows.get(key))
    }

    /// The rows with this term, or all rows without one.
    fn select(&self, term: Option<Term>) -> Vec<Arc<R>> {
        match term {
            Some(term) => self.with(term).cloned().collect(),
            None => self.all(),
        }
    }

    /// The length of [`Table::select`]. Counting stops at `enough`.
    fn count(&self, term: Option<Term>, enough: usize) -> usize {
        match term {
            Some(term) => self.by_term.get(term).take(enough).count(),
            None => self.rows.len(),
        }
    }

    /// A copy in which every row was last modified at `index`.
    fn moved_to(&self, index: u64) -> Self {
        let rows = self.rows.values().map(|row| {
            let mut row = R::clone(row);
            let (created, modified) = row.indexes();
            *created = (*created).min(index);
            *modified = index;
            Arc::new(row)
        });
        Self::restore(rows.collect(), index)
    }
}

/// The ACL tables.
#[derive(Clone, Default, PartialEq)]
pub struct Acl {
    tokens: Table<AclToken>,
    policies: Table<AclPolicy>,
    roles: Table<AclRole>,
    methods: Table<AclMethod>,
    rules: Table<AclBindingRule>,
    /// Accessors by secret.
    secrets: OrdMap<Arc<str>, Uuid>,
    /// Index of the last bootstrap; 0 for none.
    bootstrapped: u64,
}

/// The tables as a snapshot holds them.
#[derive(Default)]
pub(in crate::store) struct Parts {
    pub(in crate::store) tokens: Vec<Arc<AclToken>>,
    /// Names of tokens, by accessor.
    pub(in crate::store) token_names: Vec<(Uuid, String)>,
    pub(in crate::store) policies: Vec<Arc<AclPolicy>>,
    pub(in crate::store) roles: Vec<Arc<AclRole>>,
    pub(in crate::store) methods: Vec<Arc<AclMethod>>,
    pub(in crate::store) rules: Vec<Arc<AclBindingRule>>,
    pub(in crate::store) state: AclState,
}

/// The indexes of the tables.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::store) struct AclState {
    tokens: u64,
    policies: u64,
    roles: u64,
    methods: u64,
    rules: u64,
    bootstrapped: u64,
}

impl Acl {
    pub(in crate::store) fn restore(parts: Parts) -> Self {
        let Parts {
            mut tokens,
            token_names,
            policies,
            roles,
            methods,
            rules,
            state,
        } = parts;
        let mut token_names: BTreeMap<_, _> = token_names.into_iter().collect();
        for token in &mut tokens {
            if let Some(name) = token_names.remove(&token.accessor) {
                Arc::make_mut(token).name = name;
            }
        }
        let secret = |row: &Arc<AclToken>| (Arc::from(row.secret.as_str()), row.accessor);
        Self {
            secrets: tokens.iter().map(secret).collect(),
            tokens: Table::restore(tokens, state.tokens),
            policies: Table::restore(policies, state.policies),
            roles: Table::restore(roles, state.roles),
            methods: Table::restore(methods, state.methods),
            rules: Table::restore(rules, state.rules),
            bootstrapped: state.bootstrapped,
        }
    }

    /// Builds the tables from imported rows, with all table indexes set to `index`.
    pub(in crate::store) fn import(parts: Parts, index: u64) -> Self {
        let state = AclState {
            tokens: index,
            policies: index,
            roles: index,
            methods: index,
            rules: index,
            // A restore lowers this value to the restore's own index.
            bootstrapped: u64::MAX,
        };
        Self::restore(Parts { state, ..parts })
    }

    pub(in crate::store) fn parts(&self) -> Parts {
        let tokens = self.tokens.all();
        let named = tokens.iter().filter(|token| !token.name.is_empty());
        Parts {
            token_names: named.map(|row| (row.accessor, row.name.clone())).collect(),
            tokens,
            policies: self.policies.all(),
            roles: self.roles.all(),
            methods: self.methods.all(),
            rules: self.rules.all(),
            state: self.state(),
        }
    }

    fn state(&self) -> AclState {
        AclState {
            tokens: self.tokens.index,
            policies: self.policies.index,
            roles: self.roles.index,
            methods: self.methods.index,
            rules: self.rules.index,
            bootstrapped: self.bootstrapped,
        }
    }

    /// A copy in which every row was last modified at `index`. The bootstrap index is kept.
    pub(in crate::store) fn moved_to(&self, index: u64) -> Self {
        Self {
            tokens: self.tokens.moved_to(index),
            policies: self.policies.moved_to(index),
            roles: self.roles.moved_to(index),
            methods: self.methods.moved_to(index),
            rules: self.rules.moved_to(index),
            secrets: self.secrets.clone(),
            bootstrapped: self.bootstrapped.min(index),
        }
    }

    /// Whether nothing was ever written.
    pub fn is_empty(&self) -> bool {
        self.state() == AclState::default()
    }

    /// Whether ACLs were bootstrapped here, or a token other than the anonymous one is stored.
    pub fn is_in_use(&self) -> bool {
        let mut tokens = self.tokens.rows.values();
        self.bootstrapped() != 0 || tokens.any(|row| row.accessor != ANONYMOUS_ACCESSOR)
    }

    /// Whether any token has a name.
    pub fn has_token_names(&self) -> bool {
        self.tokens.with(Term::HasName).next().is_some()
    }

    /// Index of the last bootstrap; 0 for none.
    pub fn bootstrapped(&self) -> u64 {
        self.bootstrapped
    }

    /// The index that an administrator must supply to allow another bootstrap; 0 if none is needed. This is the index of the last
    /// bootstrap. A former secondary datacenter has ACL rows but was never bootstrapped, so it uses the index of its oldest row.
    pub fn reset_index(&self) -> u64 {
        if self.bootstrapped != 0 {
            return self.bootstrapped;
        }
        let tokens = self.tokens.rows.values().map(|row| row.create_index);
        let policies = self.policies.rows.values().map(|row| row.create_index);
        let roles = self.roles.rows.values().map(|row| row.create_index);
        tokens.chain(policies).chain(roles).min().unwrap_or(0)
    }

    /// The refusal of a bootstrap that does not supply the [`Self::reset_index`].
    pub fn bootstrap_refusal(&self) -> Outcome {
        let text = format!(
            "Permission denied: ACL bootstrap no longer allowed (reset index: {})",
            self.reset_index()
        );
        Outcome::refuse(Refusal::AclBootstrapped, text)
    }

    /// Last index at which the permissions of any token changed.
    pub fn grants_index(&self) -> u64 {
        let tokens = self.tokens.index.max(self.roles.index);
        tokens.max(self.policies.index)
    }

    /// Last index at which a token, or one of its roles or policies, was written. It rises even if a change is taken back.
    pub(in crate::store) fn grants_index_of(&self, accessor: &Uuid) -> Option<u64> {
        let token = self.tokens.rows.get(accessor)?;
        let roles = || token.roles.iter().filter_map(|id| self.role(id));
        let of_roles = roles().flat_map(|role| &role.grants.policies);
        let policies = token.grants.policies.iter().chain(of_roles);
        let policies = policies.filter_map(|id| self.policies.rows.get(id));

        let indexes = policies.map(|policy| policy.modify_index);
        let indexes = indexes.chain(roles().map(|role| role.modify_index));
        Some(indexes.fold(token.modify_index, u64::max))
    }

    /// Finds a token by secret. The anonymous token always exists.
    pub fn token_of(&self, secret: &str) -> Option<Arc<AclToken>> {
        match self.secrets.get(secret) {
            Some(accessor) => self.tokens.rows.get(accessor).cloned(),
            None if secret == ANONYMOUS_SECRET => Some(Arc::new(AclToken::anonymous())),
            None => None,
        }
    }

    /// Finds a token by accessor id. The anonymous token always exists.
    pub fn token(&self, accessor: &Uuid) -> Option<Arc<AclToken>> {
        match self.tokens.rows.get(accessor) {
            Some(row) => Some(row.clone()),
            None if *accessor == ANONYMOUS_ACCESSOR => Some(Arc::new(AclToken::anonymous())),
            None => None,
        }
    }

    /// Finds a policy, including the built-in ones.
    pub fn policy(&self, id: &Uuid) -> Option<Arc<AclPolicy>> {
        self.policies.rows.get(id).or_else(|| builtin(id)).cloned()
    }

    /// Finds a role.
    pub fn role(&self, id: &Uuid) -> Option<&Arc<AclRole>> {
        self.roles.rows.get(id)
    }

    /// One policy by name.
    pub fn policy_named(&self, name: &str) -> Option<Arc<AclPolicy>> {
        self.policies_named(name).next().cloned()
    }

    fn policies_named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Arc<AclPolicy>> {
        let builtin = BUILTIN_POLICIES
            .iter()
            .filter(|row| row.name.eq_ignore_ascii_case(name));
        builtin.chain(self.policies.with(Term::name(name)))
    }

    /// One role by name.
    pub fn role_named(&self, name: &str) -> Option<&Arc<AclRole>> {
        self.roles.with(Term::name(name)).next()
    }

    /// One auth method by name, ignoring case. The exact spelling wins, because stored names may differ only in case.
    pub fn method_named(&self, name: &str) -> Option<&Arc<AclMethod>> {
        self.method(name)
            .or_else(|| self.methods.with(Term::name(name)).next())
    }

    /// The stored spelling of an auth method's name, which binding rules and tokens use.
    fn method_spelling<'a>(&'a self, name: &'a str) -> &'a str {
        self.method_named(name).map_or(name, |row| &row.name)
    }

    /// Finds an auth method by its exact, case-sensitive name, as commands do.
    pub fn method(&self, name: &str) -> Option<&Arc<AclMethod>> {
        self.methods.rows.get(name)
    }

    /// All auth methods, by name.
    pub fn methods(&self) -> impl Iterator<Item = &Arc<AclMethod>> {
        self.methods.rows.values()
    }

    /// Binding rules of an auth method.
    pub fn rules_of(&self, method: &str) -> Vec<Arc<AclBindingRule>> {
        self.rules.select(Some(Term::Method(method.into())))
    }

    /// The accessor IDs of up to `limit` expired tokens.
    pub fn expired(&self, unix_ms: u64, limit: usize) -> Vec<Uuid> {
        let rows = self.tokens.rows.values();
        let expired = rows.filter(|row| row.is_expired(unix_ms));
        expired.map(|row| row.accessor).take(limit).collect()
    }

    fn policies(&self) -> Vec<Arc<AclPolicy>> {
        BUILTIN_POLICIES
            .iter()
            .chain(self.policies.rows.values())
            .cloned()
            .collect()
    }

    pub(in crate::store) fn apply(
        &mut self,
        change: &mut Change<'_>,
        step: &AclCommand,
    ) -> Outcome {
        change.changed_topics.acl();
        let done = match step {
            AclCommand::Bootstrap { token, reset } => self.bootstrap(change.index, token, *reset),
            AclCommand::SetToken { token, cas } => self.set_token(change.index, token, "", *cas),
            AclCommand::SetNamedToken { token, name, cas } => {
                self.set_token(change.index, token, name, *cas)
            }
            AclCommand::DeleteTokens(accessors) => self.delete_tokens(change.index, accessors),
            AclCommand::SetPolicy { policy, cas } => self.set_policy(change.index, policy, *cas),
            AclCommand::DeletePolicy(id) => self.delete_policy(change.index, id),
            AclCommand::SetRole { role, cas } => self.set_role(change.index, role, *cas),
            AclCommand::DeleteRole(id) => {
                self.roles.remove(change.index, id);
                Ok(())
            }
            AclCommand::SetMethod { method, cas } => {
                self.methods.set(change.index, method, *cas).map(drop)
            }
            AclCommand::DeleteMethod(name) => {
                self.delete_method(change.index, name);
                Ok(())
            }
            AclCommand::SetBindingRule { rule, cas } => self.set_rule(change.index, rule, *cas),
            AclCommand::DeleteBindingRule(id) => {
                self.rules.remove(change.index, id);
                Ok(())
            }
        };
        match done {
            Ok(()) => Outcome::Done,
            Err(refusal) => refusal,
        }
    }

    fn bootstrap(&mut self, index: u64, token: &AclToken, reset: u64) -> Result<(), Outcome> {
        if self.bootstrapped != 0 && self.bootstrapped != reset {
            return Err(self.bootstrap_refusal());
        }
        self.set_token(index, token, "", 0)?;
        self.bootstrapped = index;
        Ok(())
    }

    fn set_token(
        &mut self,
        index: u64,
        token: &AclToken,
        name: &str,
        cas: u64,
    ) -> Result<(), Outcome> {
        let owner = self.secrets.get(token.secret.as_str());
        let is_anonymous = token.accessor == ANONYMOUS_ACCESSOR;
        if owner.is_some_and(|owner| *owner != token.accessor)
            || (token.secret == ANONYMOUS_SECRET) != is_anonymous
        {
            return Err(invalid("Invalid Token: SecretID is already in use"));
        }
        if let Some(old) = self.tokens.rows.get(&token.accessor)
            && old.secret != token.secret
        {
            return Err(invalid(match cas {
                0 => "Invalid Token: AccessorID is already in use",
                _ => "Changing a token's SecretID is not permitted",
            }));
        }

        self.check_policies(&token.grants.policies)?;
        if let Some(id) = token.roles.iter().find(|id| self.role(id).is_none()) {
            return Err(invalid(format!("No such ACL role with ID \"{id}\"")));
        }
        if !token.auth_method.is_empty() && self.method(&token.auth_method).is_none() {
            let method = &token.auth_method;
            return Err(invalid(format!("No such ACL auth method {method:?}")));
        }

        let token = AclToken {
            name: name.to_owned(),
            ..token.clone()
        };
        let row = self.tokens.set(index, &token, cas)?;
        self.secrets
            .insert(row.secret.as_str().into(), row.accessor);
        Ok(())
    }

    fn check_policies(&self, policies: &[Uuid]) -> Result<(), Outcome> {
        match policies.iter().find(|id| self.policy(id).is_none()) {
            Some(id) => Err(invalid(format!("No such ACL policy with ID \"{id}\""))),
            None => Ok(()),
        }
    }

    fn delete_tokens(&mut self, index: u64, accessors: &[Uuid]) -> Result<(), Outcome> {
        if accessors.contains(&ANONYMOUS_ACCESSOR) {
            return Err(invalid(
                "Delete operation not permitted on the anonymous token",
            ));
        }
        for accessor in accessors {
            if let Some(gone) = self.tokens.remove(index, accessor) {
                self.secrets.remove(gone.secret.as_str());
            }
        }
        Ok(())
    }

    fn set_policy(&mut self, index: u64, policy: &AclPolicy, cas: u64) -> Result<(), Outcome> {
        if builtin(&policy.id).is_some() {
            return Err(invalid(
                "Changing the Rules for the builtin policies is not permitted",
            ));
        }
        let name = &policy.name;
        if self.policies_named(name).any(|row| row.id != policy.id) {
            return Err(invalid(format!(
                "Invalid Policy: A Policy with Name {name:?} already exists"
            )));
        }
        self.policies.set(index, policy, cas).map(drop)
    }

    fn delete_policy(&mut self, index: u64, id: &Uuid) -> Result<(), Outcome> {
        if let Some(policy) = builtin(id) {
            return Err(invalid(format!(
                "Delete operation not permitted on the builtin {} policy",
                policy.name
            )));
        }
        self.policies.remove(index, id);
        Ok(())
    }

    fn set_role(&mut self, index: u64, role: &AclRole, cas: u64) -> Result<(), Outcome> {
        let name = &role.name;
        if self
            .roles
            .with(Term::name(name))
            .any(|row| row.id != role.id)
        {
            return Err(invalid(format!(
                "Invalid Role: A Role with Name {name:?} already exists"
            )));
        }
        self.check_policies(&role.grants.policies)?;
        self.roles.set(index, role, cas).map(drop)
    }

    fn delete_method(&mut self, index: u64, name: &str) {
        if self.methods.remove(index, &name.to_owned()).is_none() {
            return;
        }
        for rule in self.rules_of(name) {
            self.rules.remove(index, &rule.id);
        }
        for token in self.tokens.select(Some(Term::Method(name.into()))) {
            self.tokens.remove(index, &token.accessor);
            self.secrets.remove(token.secret.as_str());
        }
    }

    fn set_rule(&mut self, index: u64, rule: &AclBindingRule, cas: u64) -> Result<(), Outcome> {
        if self.method(&rule.auth_method).is_none() {
            let method = &rule.auth_method;
            return Err(invalid(format!(
                "cannot find auth method with name {method:?}"
            )));
        }
        self.rules.set(index, rule, cas).map(drop)
    }

    pub(in crate::store) fn query(&self, query: &AclQuery) -> AclAnswer {
        match query {
            AclQuery::Grants => AclAnswer::Nothing,
            AclQuery::Tokens(filter) => self.named_tokens(self.filtered(filter)),
            AclQuery::Token(accessor) => {
                self.named_tokens(self.token(accessor).into_iter().collect())
            }
            AclQuery::SecretToken(secret) => {
                self.named_tokens(self.token_of(secret).into_iter().collect())
            }
            AclQuery::Policies => AclAnswer::Policies(self.policies()),
            AclQuery::Policy(id) => AclAnswer::Policies(self.policy(id).into_iter().collect()),
            AclQuery::PolicyNamed(name) => {
                AclAnswer::Policies(self.policy_named(name).into_iter().collect())
            }
            AclQuery::Roles(policy) => {
                self.named_roles(self.roles.select(policy.map(Term::Policy)))
            }
            AclQuery::Role(id) => self.named_roles(self.roles.one(id)),
            AclQuery::RoleNamed(name) => {
                self.named_roles(self.role_named(name).into_iter().cloned().collect())
            }
            AclQuery::Methods => AclAnswer::Methods(self.methods.all()),
            AclQuery::Method(name) => {
                AclAnswer::Methods(self.method_named(name).into_iter().cloned().collect())
            }
            AclQuery::BindingRules(None) => AclAnswer::BindingRules(self.rules.all()),
            AclQuery::BindingRules(Some(method)) => {
                AclAnswer::BindingRules(self.rules_of(self.method_spelling(method)))
            }
            AclQuery::BindingRule(id) => AclAnswer::BindingRules(self.rules.one(id)),
        }
    }

    fn filtered(&self, filter: &TokenFilter) -> Vec<Arc<AclToken>> {
        let TokenFilter {
            policy,
            role,
            method,
            service,
        } = filter;
        let method = method.as_ref().map(|name| self.method_spelling(name));
        let wanted = |row: &AclToken| {
            let has_service = |name: &String| {
                let identities = &row.grants.service_identities;
                identities
                    .iter()
                    .any(|identity| is_same_name(&identity.service_name, name))
            };
            let has_policy = |id| row.grants.policies.contains(id);
            policy.as_ref().is_none_or(has_policy)
                && role.as_ref().is_none_or(|id| row.roles.contains(id))
                && method.is_none_or(|name| row.auth_method == name)
                && service.as_ref().is_none_or(has_service)
        };
        let mut rows = self.tokens.select(self.term_of(filter));
        rows.retain(|row| wanted(row));
        let anonymous = AclToken::anonymous();
        if !self.tokens.rows.contains_key(&anonymous.accessor) && wanted(&anonymous) {
            let at = rows.partition_point(|row| row.accessor < anonymous.accessor);
            rows.insert(at, Arc::new(anonymous));
        }
        rows
    }

    /// A term that all tokens have which match the filter.
    fn term_of(&self, filter: &TokenFilter) -> Option<Term> {
        let method = filter.method.as_deref().filter(|name| !name.is_empty());
        let terms = [
            filter.policy.map(Term::Policy),
            filter.role.map(Term::Role),
            method.map(|name| Term::Method(self.method_spelling(name).into())),
            filter.service.as_deref().map(Term::service),
        ];
        terms.into_iter().flatten().next()
    }

    /// The number of rows that a query visits. Counting stops at `enough`.
    pub(in crate::store) fn rows_of(&self, query: &AclQuery, enough: usize) -> usize {
        match query {
            AclQuery::Tokens(filter) => self.tokens.count(self.term_of(filter), enough),
            AclQuery::Policies => self.policies.rows.len(),
            AclQuery::Roles(policy) => self.roles.count(policy.map(Term::Policy), enough),
            AclQuery::Methods => self.methods.rows.len(),
            AclQuery::BindingRules(_) => self.rules.rows.len(),
            _ => 1,
        }
    }

    fn named_tokens(&self, rows: Vec<Arc<AclToken>>) -> AclAnswer {
        let mut names = BTreeMap::new();
        for row in &rows {
            self.name_token(row, &mut names);
        }
        AclAnswer::Tokens(rows, names)
    }

    /// The names of a token's policies and roles, and of the token itself. See [`AclToken::restore_name`].
    pub fn names_of(&self, token: &AclToken) -> BTreeMap<Uuid, String> {
        let mut names = BTreeMap::new();
        self.name_token(token, &mut names);
        names
    }

    fn name_token(&self, token: &AclToken, names: &mut BTreeMap<Uuid, String>) {
        names.extend(token.name_entry());
        self.name_policies(&token.grants.policies, names);
        add_names(&token.roles, names, |id| Some(self.role(id)?.name.clone()));
    }

    fn named_roles(&self, rows: Vec<Arc<AclRole>>) -> AclAnswer {
        let mut names = BTreeMap::new();
        for row in &rows {
            self.name_policies(&row.grants.policies, &mut names);
        }
        AclAnswer::Roles(rows, names)
    }

    fn name_policies(&self, ids: &[Uuid], names: &mut BTreeMap<Uuid, String>) {
        add_names(ids, names, |id| Some(self.policy(id)?.name.clone()));
    }

    pub(in crate::store) fn indexes(&self, query: &AclQuery) -> Indexes {
        Indexes::same(match query {
            AclQuery::Grants => self.grants_index(),
            // Tokens show the names of policies and roles.
            AclQuery::Tokens(_) | AclQuery::Token(_) | AclQuery::SecretToken(_) => {
                self.grants_index()
            }
            AclQuery::Policies | AclQuery::Policy(_) | AclQuery::PolicyNamed(_) => {
                self.policies.index
            }
            AclQuery::Roles(_) | AclQuery::Role(_) | AclQuery::RoleNamed(_) => {
                self.roles.index.max(self.policies.index)
            }
            AclQuery::Methods | AclQuery::Method(_) => self.methods.index,
            AclQuery::BindingRules(_) | AclQuery::BindingRule(_) => self.rules.index,
        })
    }
}

fn builtin(id: &Uuid) -> Option<&'static Arc<AclPolicy>> {
    BUILTIN_POLICIES.iter().find(|row| row.id == *id)
}

/// Adds the missing names of these IDs. `name_of` returns `None` for a deleted object.
fn add_names(
    ids: &[Uuid],
    names: &mut BTreeMap<Uuid, String>,
    name_of: impl Fn(&Uuid) -> Option<String>,
) {
    for id in ids {
        if !names.contains_key(id) {
            names.extend(name_of(id).map(|name| (*id, name)));
        }
    }
}

fn invalid(text: impl Into<String>) -> Outcome {
    Outcome::refuse(Refusal::InvalidAcl, text)
}
