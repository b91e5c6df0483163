//! ACL checks. Each handle of a node has a caller; the server that answers a request checks the caller's permissions.

pub(crate) mod policy;
mod primary;
pub(crate) mod resolver;
mod waiting;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::{Caller, Error, Found, Node, Server};
use agent_acl::login::{AuthMethodConfig, check_binding_rule};
use agent_acl::replication::is_of_primary;
use agent_acl::{
    Access, Decision, Denied, Permissions, Resolver, Resource, TokenRules, UnfilteredOutcome,
};
use agent_ca as ca;
use agent_config::AclReplication;
use agent_env::Env;
use agent_gossip::KeyringOp;
use agent_metrics::{Metrics, Timer};
use agent_rpc::Request;
use agent_state::{
    Acl, AclBindingRule, AclCommand, AclPolicy, AclQuery, AclToken, Command, Outcome, Query,
    Stamped, Store,
};
use primary::PrimaryTokens;

/// Maximum length of an unknown secret that is cached. Any caller can send secrets of any length, whereas real secrets have 36
/// bytes.
const UNKNOWN_SECRET_BYTES_MAX: usize = 256;

/// Maximum time for which a secret is cached as unknown. It is short because the token may be created or replicated at any
/// moment.
const UNKNOWN_TTL_MAX: Duration = Duration::from_secs(1);

/// Checks permissions on a server.
pub(crate) struct Authorizer {
    resolver: Resolver,
    env: Env,
    /// File with which an administrator allows another ACL bootstrap.
    reset_file: PathBuf,
    datacenter: String,
    primary_datacenter: String,
    replication: AclReplication,
    primary_tokens: PrimaryTokens,
    /// `acl.enable_insecure_jwks`.
    allows_insecure_jwks: bool,
    resolve_time: Timer,
}

/// Result of the authorization of a command.
pub(crate) enum Authorized {
    /// Propose this command.
    Command(Bytes),
    /// Propose this ACL bootstrap, and delete the reset file when it has succeeded.
    Bootstrap(Bytes),
    /// Return this outcome without a proposal.
    Refused(UnfilteredOutcome),
}

impl Authorizer {
    /// The index in the reset file; 0 if there is none.
    fn reset_index(&self) -> u64 {
        let found = self.env.disk.read(&self.reset_file);
        let text = found.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        match text {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => 0,
            Err(error) => {
                tracing::error!(target: "acl", "bootstrap reset: cannot read {}: {error}", self.reset_file.display());
                0
            }
            Ok(text) => text.trim().parse().unwrap_or_else(|_| {
                tracing::error!(target: "acl", "bootstrap reset: {} does not contain the reset index from the bootstrap error", self.reset_file.display());
                0
            }),
        }
    }

    /// Why an ACL command is invalid, by itself or in the current state.
    fn invalid(&self, store: &Store, step: &AclCommand) -> Option<String> {
        let acl = store.acl();
        if let Some(why) = self.belongs_to_primary(acl, step) {
            return Some(why);
        }
        if let Some(why) = agent_acl::invalid_step(step, self.env.clock.unix_ms()) {
            return Some(why);
        }

        if let AclCommand::SetToken { token, cas: 0 }
        | AclCommand::SetNamedToken { token, cas: 0, .. } = step
        {
            return exposed_secret(acl, token)
                .map(|field| format!("Invalid Token: {field} is already in use"));
        }
        if let AclCommand::SetMethod { method, .. } = step {
            let settings = AuthMethodConfig::of(method).ok()?;
            let checked = settings
                .key_endpoint()?
                .check_secure(self.allows_insecure_jwks);
            return checked
                .err()
                .map(|why| format!("Invalid Auth Method: {why}"));
        }

        let AclCommand::SetBindingRule { rule, .. } = step else {
            return None;
        };
        // The state machine refuses a rule for a method that does not exist.
        let method = acl.method(&rule.auth_method)?;
        // Accept an unchanged rule, even if its method no longer maps the claims that the rule uses.
        let is_unchanged = |old: &Arc<AclBindingRule>| {
            (
                old.id,
                &old.selector,
                &old.bind_type,
                &old.bind_name,
                &old.bind_vars,
            ) == (
                rule.id,
                &rule.selector,
                &rule.bind_type,
                &rule.bind_name,
                &rule.bind_vars,
            )
        };
        if acl.rules_of(&method.name).iter().any(is_unchanged) {
            return None;
        }
        check_binding_rule(method, rule)
            .err()
            .map(|error| error.to_string())
    }

    /// Why a secondary datacenter refuses an ACL command, if it does.
    fn belongs_to_primary(&self, acl: &Acl, step: &AclCommand) -> Option<String> {
        let primary = &self.primary_datacenter;
        let local = |accessor: &_| acl.token(accessor).is_none_or(|token| token.local);
        let is_first_bootstrap =
            matches!(step, AclCommand::Bootstrap { .. }) && acl.bootstrapped() == 0;
        if self.replication == AclReplication::Tokens && is_of_primary(step, local) {
            Some(format!(
                "policies, roles, and tokens that are not local are replicated from the primary datacenter {primary:?}: change them there"
            ))
        } else if self.is_secondary() && is_first_bootstrap {
            Some(format!(
                "ACLs are bootstrapped in the primary datacenter {primary:?}: use a token from there"
            ))
        } else if self.resolves_in_primary(acl) {
            Some(format!(
                "this datacenter uses the ACLs of the primary datacenter {primary:?}: change them there. Local tokens and auth methods need acl.enable_token_replication"
            ))
        } else {
            // Refuse writes until the first tokens have been replicated. Once any token is stored here, this server stops
            // fetching tokens from the primary, so the primary's tokens would stop working.
            self.awaits_tokens(acl)
        }
    }

    /// Returns the error for requests that need replicated tokens, while no tokens have been replicated yet.
    fn awaits_tokens(&self, acl: &Acl) -> Option<String> {
        (self.replication == AclReplication::Tokens && !acl.is_in_use()).then(|| {
            format!(
                "the tokens of the primary datacenter {:?} are not replicated yet: see /v1/acl/replication, and check acl.tokens.replication",
                self.primary_datacenter
            )
        })
    }

    fn is_secondary(&self) -> bool {
        self.datacenter != self.primary_datacenter
    }

    /// Whether this secondary datacenter resolves tokens in the primary, because it replicates only policies. A secondary that
    /// already has its own tokens keeps using those.
    pub(crate) fn resolves_in_primary(&self, acl: &Acl) -> bool {
        self.replication == AclReplication::Policies && !acl.is_in_use()
    }

    /// Whether tokens are fetched from the primary datacenter. With token replication, that lasts until the first tokens are
    /// replicated.
    fn asks_primary(&self, acl: &Acl) -> bool {
        self.replication != AclReplication::None && !acl.is_in_use()
    }

    fn forget_reset_index(&self) {
        // A failure is harmless: the reset index has changed, so the file no longer matches.
        let _ = self.env.disk.remove_file(&self.reset_file);
    }

    pub(crate) fn new(config: &agent_config::Config, env: &Env, metrics: &Metrics) -> Option<Self> {
        config.acl.enabled.then(|| Self {
            resolver: new_resolver(&config.acl, &config.datacenter),
            env: env.clone(),
            reset_file: config.data_dir.join("acl-bootstrap-reset"),
            datacenter: config.datacenter.clone(),
            primary_datacenter: config.primary_datacenter.clone(),
            replication: config.acl_replication(),
            primary_tokens: PrimaryTokens::new(&config.acl),
            allows_insecure_jwks: config.acl.enable_insecure_jwks,
            resolve_time: resolve_timer(metrics),
        })
    }
}

/// Returns the field of a new token that would make one token's secret equal to another token's accessor ID. That would expose
/// the secret, because `acl:read` shows accessor IDs.
fn exposed_secret(acl: &Acl, token: &AclToken) -> Option<&'static str> {
    let accessor = token.accessor.to_string();
    if [accessor.to_uppercase(), accessor]
        .iter()
        .any(|text| acl.token_of(text).is_some())
    {
        return Some("AccessorID");
    }
    acl.token(&token.secret.parse().ok()?).map(|_| "SecretID")
}

/// The rules for `down_policy = "allow"`. They deny access to ACLs; otherwise any caller could obtain secrets that stay valid
/// after the outage.
fn allow_all_rules() -> TokenRules {
    let [management, _] = AclPolicy::builtin();
    TokenRules {
        accessor: uuid::Uuid::nil(),
        rules: vec![management.rules, "acl = \"deny\"".to_owned()],
        expires_ms: None,
    }
}

impl Node {
    /// The permissions of this handle on the agent's own data, if it has no token.
    ///
    /// They are unrestricted for the handle that [`start`](crate::start) returns, and deny everything for a handle with a token.
    pub fn permissions_without_token(&self) -> Permissions {
        match self.scope.caller {
            Caller::Agent => Permissions::unrestricted(),
            Caller::Token(_) => Permissions::Unresolved,
        }
    }

    /// Whether this server has deleted a token that it has accepted before. Unlike [`Node::permissions`], this does not wait in
    /// case the token is new. False on a client.
    pub fn has_deleted_token(&self) -> bool {
        let secret = self.scope.caller.secret();
        let is_missing = |server: &Server| server.lacks_token(secret) && !server.is_behind();
        self.server().is_some_and(is_missing) && !self.tokens().is_recovery(secret)
    }
}

impl Server {
    /// Resolves the caller's token.
    pub(crate) fn permissions(&self, store: &Store, caller: &Caller) -> Result<Permissions, Error> {
        let (Some(authorizer), Caller::Token(secret)) = (&self.authorizer, caller) else {
            return Ok(Permissions::unrestricted());
        };
        self.resolve(authorizer, store, secret, authorizer.env.clock.unix_ms())
    }

    /// As [`Server::permissions`], and records the duration. Further checks of the same request use [`Server::permissions`].
    fn timed_permissions(&self, store: &Store, caller: &Caller) -> Result<Permissions, Error> {
        let (Some(authorizer), Caller::Token(secret)) = (&self.authorizer, caller) else {
            return Ok(Permissions::unrestricted());
        };
        let now_ms = authorizer.env.clock.unix_ms();
        let started = Instant::now();
        let holder = self.resolve(authorizer, store, secret, now_ms);
        authorizer
            .resolve_time
            .record_at(now_ms, started.elapsed(), 1);
        holder
    }

    fn resolve(
        &self,
        authorizer: &Authorizer,
        store: &Store,
        secret: &str,
        now_ms: u64,
    ) -> Result<Permissions, Error> {
        if authorizer.uses_fetched_token(store, secret) {
            return authorizer
                .primary_holder(store, secret)
                .map(Permissions::Token);
        }
        let holder = authorizer.resolver.resolve(store.acl(), secret, now_ms);
        Ok(Permissions::Token(
            holder.map_err(|denied| self.unless_behind(denied))?,
        ))
    }

    /// Converts a denial to [`Error::NoLeader`] if this server has not caught up with a leader. Only a server that has caught up
    /// may report a token as unknown (safety rule 15).
    fn unless_behind(&self, denied: Denied) -> Error {
        if self.is_behind() {
            Error::NoLeader
        } else {
            denied.into()
        }
    }

    /// Whether this server resolves tokens from its own state, and has none with this secret.
    pub(crate) fn lacks_token(&self, secret: &str) -> bool {
        let Some(authorizer) = &self.authorizer else {
            return false;
        };
        let store = self.shared.load();
        let acl = store.acl();
        !secret.is_empty() && !authorizer.asks_primary(acl) && acl.token_of(secret).is_none()
    }

    /// Answers [`Request::TokenRules`].
    pub(crate) fn token_rules(&self, secret: &str) -> Result<TokenRules, Error> {
        let Some(authorizer) = &self.authorizer else {
            return Err(Error::AclDisabled);
        };
        // Refuse if this server is new, because its rules may be incomplete and the caller would cache them. A voter is not new:
        // it has caught up at least once.
        if self.consensus.state_age().is_none() {
            let status = self.consensus.status();
            if !status.voters.contains(&status.id) {
                return Err(Error::NoLeader);
            }
        }
        let store = self.shared.load();
        if authorizer.uses_fetched_token(&store, secret) {
            return authorizer.primary_rules(&store, secret);
        }
        let now_ms = authorizer.env.clock.unix_ms();
        authorizer
            .resolver
            .token_rules(store.acl(), secret, now_ms)
            .map_err(|denied| self.unless_behind(denied))
    }

    /// Checks the caller's permissions for a command, and whether the command is valid.
    /// `decoded` saves decoding `bytes` again, and may be changed.
    pub(crate) fn authorize(
        &self,
        caller: &Caller,
        bytes: Bytes,
        decoded: Option<&mut Stamped>,
    ) -> Result<Authorized, Error> {
        // ACLs are disabled here, but the request comes from an agent that has them enabled. Refuse it. Otherwise any caller
        // could create a token that becomes valid when ACLs are enabled.
        if self.authorizer.is_none()
            && matches!(caller, Caller::Token(_))
            && Stamped::is_acl(&bytes)
        {
            return Err(Error::Refused(
                "ACL support disabled: enable ACLs on the servers of the primary datacenter first"
                    .to_owned(),
            ));
        }

        let (Some(authorizer), Caller::Token(_)) = (&self.authorizer, caller) else {
            return Ok(Authorized::Command(bytes));
        };
        let store = self.shared.load();
        let permissions = self.timed_permissions(&store, caller)?;
        let stamped = match decoded {
            Some(stamped) => stamped,
            None => &mut Stamped::decode_shared(&bytes)
                .map_err(|error| Error::Refused(error.to_string()))?,
        };
        match permissions.authorize(&store, &mut stamped.command)? {
            Decision::Propose => {}
            Decision::ProposeChanged => return Ok(Authorized::Command(stamped.encode())),
            Decision::Respond(outcome) => return Ok(Authorized::Refused(outcome)),
        }

        let Command::Acl(step) = &mut stamped.command else {
            return Ok(Authorized::Command(bytes));
        };
        if let Some(text) = authorizer.invalid(&store, step) {
            let code = agent_state::Refusal::InvalidAcl;
            return Ok(Authorized::Refused(Outcome::Error { code, text }.into()));
        }
        if let AclCommand::Bootstrap { reset, .. } = step {
            *reset = authorizer.reset_index();
            if ![0, *reset].contains(&store.acl().reset_index()) {
                return Ok(Authorized::Refused(store.acl().bootstrap_refusal().into()));
            }
            return Ok(Authorized::Bootstrap(stamped.encode()));
        }
        if let AclCommand::DeleteTokens(accessors) = step
            && let Some(why) = self.leader.acl_duty.refuse_deletion(store.acl(), accessors)
        {
            let code = agent_state::Refusal::InvalidAcl;
            let text = why.to_owned();
            return Ok(Authorized::Refused(Outcome::Error { code, text }.into()));
        }
        Ok(Authorized::Command(bytes))
    }

    /// Filters the outcome of a write by the caller's permissions. If the token has since expired or been deleted, all rows are
    /// hidden.
    pub(crate) fn filter_outcome(&self, caller: &Caller, outcome: UnfilteredOutcome) -> Outcome {
        outcome.filter(|| {
            self.permissions(&self.shared.load(), caller)
                .unwrap_or(Permissions::Unresolved)
        })
    }

    /// Deletes the reset file after an ACL bootstrap, so that it allows only one.
    pub(crate) fn after_acl_bootstrap(&self) {
        if let Some(authorizer) = &self.authorizer {
            authorizer.forget_reset_index();
        }
    }

    /// The result of a query on the current state, if the caller may run the query.
    pub(crate) fn found(
        &self,
        caller: &Caller,
        query: &Query,
        last_contact: Duration,
    ) -> Result<Found, Error> {
        let known_leader = self.consensus.has_active_leader();
        self.found_with(caller, query, last_contact, known_leader)
    }

    /// As [`Server::found`], with `known_leader` already determined.
    pub(crate) fn found_with(
        &self,
        caller: &Caller,
        query: &Query,
        last_contact: Duration,
        known_leader: bool,
    ) -> Result<Found, Error> {
        let store = self.shared.load();
        let permissions = self.timed_permissions(&store, caller)?;
        if let (Query::Acl(AclQuery::Tokens(_)), Some(authorizer)) = (query, &self.authorizer)
            && let Some(why) = authorizer.awaits_tokens(store.acl())
        {
            self.check_query(caller, query)?;
            return Err(Error::Refused(why));
        }
        Ok(Found::in_state(
            store,
            query,
            permissions,
            known_leader,
            last_contact,
        )?)
    }

    /// Checks the caller's permission for a query, before a blocking query waits.
    pub(crate) fn check_query(&self, caller: &Caller, query: &Query) -> Result<(), Error> {
        let permissions = self.permissions(&self.shared.load(), caller)?;
        Ok(permissions.check(|token| token.check_query(query))?)
    }

    /// Whether the caller may read the whole catalog, so that nothing is filtered from answers.
    pub(crate) fn sees_catalog(&self, caller: &Caller) -> bool {
        self.permissions(&self.shared.load(), caller)
            .is_ok_and(|permissions| permissions.sees_catalog())
    }

    /// Checks the caller's permissions for a request other than a read or a proposal.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(crate) fn check_request(&self, caller: &Caller, request: &Request) -> Result<(), Error> {
        // These requests need no token. Clients use them to find the leader, even while their token cannot be resolved. One read
        // index serves the readers of many tokens.
        if matches!(
            request,
            Request::Peers
                | Request::ReadIndex { .. }
                | Request::Status { catalog: false }
                | Request::ServerLimits
                | Request::SilentServers
        ) {
            return Ok(());
        }

        // The write may have deleted its own token, also while a server forwards these requests.
        if matches!(
            request.unwrapped().1,
            Request::WriteEra | Request::Settle { .. }
        ) {
            return Ok(());
        }

        // Only a server that is up to date may refuse these, because this one may lack a new token.
        let is_checked_later = if let Request::InDatacenter { datacenter, .. } = request {
            let inner = request.unwrapped().1;
            *datacenter == self.config.datacenter
                && (inner.write_kind().is_some()
                    || matches!(inner, Request::Read(..) | Request::TokenRules(_)))
        } else {
            matches!(
                request,
                Request::Propose(_) | Request::Identified { .. } | Request::Logout
            )
        };
        if is_checked_later {
            return Ok(());
        }

        let store = self.shared.load();
        let permissions = self.permissions(&store, caller)?;
        if matches!(permissions, Permissions::Unrestricted { .. }) {
            return Ok(());
        }
        let need = |resource, name: &str, access| Ok(permissions.need(resource, name, access)?);
        match request {
            Request::RaftConfiguration(_)
            | Request::Health
            | Request::Status { .. }
            | Request::Traffic { .. }
            | Request::Activity { .. }
            | Request::ReplicationProblems
            | Request::StateUsage { .. } => need(Resource::Operator, "", Access::Read),
            Request::RemovePeer(_)
            | Request::TransferLeader(_)
            | Request::VerifyState
            | Request::VerifyFiles
            | Request::SetCa(_)
            | Request::SignIntermediate(_) => need(Resource::Operator, "", Access::Write),
            // A snapshot contains all keys and tokens.
            Request::Save { .. } => need(Resource::Acl, "", Access::Write),
            Request::UpdateCoordinate(node, _) | Request::ReportProxies { agent: node, .. } => {
                Ok(permissions.check(|token| {
                    token.need_on_node(&store, Resource::Node, node, Access::Write)
                })?)
            }
            Request::Keyring { op, .. } => {
                let access = match op {
                    KeyringOp::List => Access::Read,
                    KeyringOp::Install(_) | KeyringOp::Use(_) | KeyringOp::Remove(_) => {
                        Access::Write
                    }
                };
                need(Resource::Keyring, "", access)
            }
            Request::Fire(event) => need(Resource::Event, &event.name, Access::Write),
            Request::SignLeaf(csr) => match ca::subject_of(csr) {
                Some(ca::Subject::Service(name)) => need(Resource::Service, &name, Access::Write),
                Some(ca::Subject::Agent(name)) => need(Resource::Node, &name, Access::Write),
                // An invalid request is refused when it is signed.
                None => Ok(()),
            },
            // These requests are checked elsewhere, are allowed to everybody, or are sent only between servers.
            Request::Propose(_)
            | Request::Identified { .. }
            | Request::WriteEra
            | Request::Settle { .. }
            | Request::Read(..)
            | Request::RenewSession(_)
            | Request::InDatacenter { .. }
            | Request::WithToken { .. }
            | Request::Watch { .. }
            | Request::TokenRules(_)
            | Request::Peers
            | Request::Datacenters
            | Request::Promise(_)
            | Request::Release(_)
            | Request::Confirm(_)
            | Request::HasRoom
            | Request::ServerLimits
            | Request::SilentServers
            | Request::Proxies { .. }
            | Request::StateCheck { .. }
            | Request::Login(_)
            | Request::Oidc(_)
            | Request::Logout
            | Request::ReplicationStatus
            | Request::ReadIndex { .. }
            | Request::SnapshotPiece { .. } => Ok(()),
        }
    }
}

fn resolve_timer(metrics: &Metrics) -> Timer {
    metrics.recent_timer("acl.ResolveToken", &[])
}

fn new_resolver(settings: &agent_config::Acl, datacenter: &str) -> Resolver {
    let agent_config::Acl {
        default_policy,
        enable_key_list_policy,
        ..
    } = settings;
    Resolver::new(*default_policy, *enable_key_list_policy, datacenter)
}
