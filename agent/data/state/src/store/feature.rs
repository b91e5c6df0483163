//! Features of the state that not every release supports. A server stops when it has to apply a command of a feature that it
//! lacks.

use strum::VariantArray;

use super::{
    AclCommand, CaCommand, CaRoot, CatalogVerb, Command, ConfigEntryCommand, Deregister, KvCommand,
    KvOp, KvRead, PreparedQueryCommand, RestoreCommand, RevisionCommand, Store, TxnOp,
    VirtualIpCommand, WriteCommand,
};

/// A feature of the replicated state. Each server announces the features that it supports in its gossip tags.
#[derive(Debug, Clone, Copy, PartialEq, Eq, VariantArray)]
pub enum Feature {
    /// The ACL tables.
    Acl,
    /// The history of the cluster's servers.
    History,
    /// State indexes that are offset above the Raft log's indexes.
    IndexOffset,
    /// Intermediate certificates of the CA.
    Intermediate,
    /// Virtual IPs and the CA.
    Mesh,
    /// A secondary datacenter's record of the primary datacenter's cluster.
    Primary,
    /// Virtual IPs that outlast the proxies of their service.
    RetainedIps,
    /// The history of keys and config entries.
    Revisions,
    /// Checks of type `session`, whose status follows a session.
    SessionChecks,
    /// Names of ACL tokens.
    TokenNames,
    /// Writes with an ID, which are applied once.
    WriteIds,
}

impl Feature {
    /// All features of this release.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::VARIANTS.iter().copied()
    }

    /// Whether the previous release lacks this feature.
    pub fn is_new(self) -> bool {
        match self {
            Self::Acl
            | Self::History
            | Self::IndexOffset
            | Self::Intermediate
            | Self::Mesh
            | Self::Primary
            | Self::RetainedIps
            | Self::Revisions
            | Self::SessionChecks
            | Self::TokenNames
            | Self::WriteIds => false,
        }
    }

    /// The gossip tag.
    pub fn tag(self) -> &'static str {
        match self {
            Self::Acl => "ft_acl",
            Self::History => "ft_history",
            Self::IndexOffset => "ft_index_offset",
            Self::Intermediate => "ft_intermediate",
            Self::Mesh => "ft_mesh",
            Self::Primary => "ft_primary",
            Self::RetainedIps => "ft_retained_ips",
            Self::Revisions => "ft_revisions",
            Self::SessionChecks => "ft_session_checks",
            Self::TokenNames => "ft_token_names",
            Self::WriteIds => "ft_write_ids",
        }
    }
}

impl Store {
    /// Whether the state has data of a feature, which a server without the feature could not read.
    pub fn uses(&self, feature: Feature) -> bool {
        match feature {
            Feature::Acl => !self.acl().is_empty(),
            Feature::History => !self.history().is_empty(),
            Feature::IndexOffset => self.has_index_offset(),
            Feature::Intermediate => self.ca_roots().iter().any(|root| has_intermediate(root)),
            Feature::Mesh => self.has_virtual_ips() || self.ca_config().is_some(),
            Feature::Primary => self.primary().is_some(),
            Feature::RetainedIps => self.tables.retains_virtual_ips,
            Feature::Revisions => self.has_used_revisions(),
            Feature::SessionChecks => self.has_session_checks(),
            Feature::TokenNames => self.acl().has_token_names(),
            Feature::WriteIds => self.tables.writes.era.is_some(),
        }
    }
}

impl Command {
    /// The feature that a server needs to apply this command.
    ///
    /// The match has no wildcard, so a new command or operation does not compile until its feature is specified here.
    pub fn feature(&self) -> Option<Feature> {
        match self {
            Self::Noop
            | Self::Reserved(_)
            | Self::Deregister(
                Deregister::Node { .. } | Deregister::Service { .. } | Deregister::Check { .. },
            )
            | Self::SessionCreate(_)
            | Self::SessionDestroy { .. }
            | Self::ReapTombstones { .. }
            | Self::SetClusterId(_)
            | Self::EndLockDelays(_)
            | Self::SetAutopilot { .. }
            | Self::Register(_)
            | Self::Prepared(
                PreparedQueryCommand::Create { .. }
                | PreparedQueryCommand::Update { .. }
                | PreparedQueryCommand::Delete { .. },
            )
            | Self::SetCoordinates(_) => None,
            Self::Kv(command) => kv_feature(command),
            Self::Txn(ops) => ops.iter().find_map(txn_feature),
            Self::Entry(step) | Self::CheckedEntry(step) => match step {
                ConfigEntryCommand::Set { .. } | ConfigEntryCommand::Delete { .. } => None,
            },
            // The agent that receives a snapshot checks the features of its contents.
            Self::Restore(RestoreCommand::Part { .. } | RestoreCommand::Commit { .. }) => None,
            Self::Restore(RestoreCommand::RaiseIndexes { .. }) => Some(Feature::IndexOffset),
            Self::Ca(CaCommand::Set { roots, .. }) if roots.iter().any(has_intermediate) => {
                Some(Feature::Intermediate)
            }
            Self::Ca(CaCommand::Set { .. })
            | Self::Virtual(VirtualIpCommand::Begin | VirtualIpCommand::Assign { .. }) => {
                Some(Feature::Mesh)
            }
            Self::Virtual(VirtualIpCommand::Retain) => Some(Feature::RetainedIps),
            Self::Acl(AclCommand::SetNamedToken { .. }) => Some(Feature::TokenNames),
            Self::Acl(
                AclCommand::Bootstrap { .. }
                | AclCommand::SetToken { .. }
                | AclCommand::DeleteTokens(_)
                | AclCommand::SetPolicy { .. }
                | AclCommand::DeletePolicy(_)
                | AclCommand::SetRole { .. }
                | AclCommand::DeleteRole(_)
                | AclCommand::SetMethod { .. }
                | AclCommand::DeleteMethod(_)
                | AclCommand::SetBindingRule { .. }
                | AclCommand::DeleteBindingRule(_),
            ) => Some(Feature::Acl),
            Self::History(_) => Some(Feature::History),
            Self::SetPrimary(_) => Some(Feature::Primary),
            Self::Writes(WriteCommand::Cancel(_) | WriteCommand::EndEra(_)) => {
                Some(Feature::WriteIds)
            }
            Self::BeginSessionChecks => Some(Feature::SessionChecks),
            Self::Revisions(step) => match **step {
                RevisionCommand::Configure(_)
                | RevisionCommand::Expire(_)
                | RevisionCommand::Purge(_)
                | RevisionCommand::Undo(_) => Some(Feature::Revisions),
            },
            Self::Attributed { command, .. } => command.feature().or(Some(Feature::Revisions)),
        }
    }
}

fn kv_feature(command: &KvCommand) -> Option<Feature> {
    match command.op {
        KvOp::Set(_)
        | KvOp::Cas { .. }
        | KvOp::Lock { .. }
        | KvOp::Unlock { .. }
        | KvOp::Delete
        | KvOp::DeleteCas { .. }
        | KvOp::DeleteTree => None,
    }
}

fn txn_feature(op: &TxnOp) -> Option<Feature> {
    match op {
        TxnOp::Kv(command) => kv_feature(command),
        TxnOp::KvRead { read, .. } => match read {
            KvRead::Get
            | KvRead::GetOrEmpty
            | KvRead::GetTree
            | KvRead::CheckIndex(_)
            | KvRead::CheckSession(_)
            | KvRead::CheckNotExists => None,
        },
        TxnOp::Node { verb, .. } | TxnOp::Service { verb, .. } | TxnOp::Check { verb, .. } => {
            match verb {
                CatalogVerb::Get
                | CatalogVerb::Set
                | CatalogVerb::Cas(_)
                | CatalogVerb::Delete
                | CatalogVerb::DeleteCas(_) => None,
            }
        }
        TxnOp::SessionDelete { .. } => None,
    }
}

fn has_intermediate(root: &CaRoot) -> bool {
    !root.intermediate_certs.is_empty()
}
