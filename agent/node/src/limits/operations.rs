//! Classifies each request for the quota and the rate limits, and gives its Consul RPC name. All matches are exhaustive, so that
//! a new command, query or request does not compile until it is classified here.

use agent_acl::login::OidcRequest;
use agent_entries::Kind as EntryKind;
use agent_rpc::Request;
use agent_state::{
    AclCommand, AclQuery, Command, ConfigEntryCommand, GraphQuery, Mergeable, Query, Stamped,
    Store, VirtualIpCommand,
};

/// The class of a request. Each is a row of the table in docs/reference/limits.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    /// A write that may add application data.
    Addition,
    /// Any other write.
    Write,
    /// A session renewal. It has its own class because it writes nothing, and a flood of other requests must not make a session
    /// lose its locks.
    Renewal,
    /// A write that improves an instance's health or changes its address: see [`Store::is_recovery`]. It has its own class so
    /// that a flood of other writes cannot keep an instance out of service.
    Recovery,
    /// A failure report: see [`Store::worsens_health`].
    BadNews,
    /// A request that no limit applies to, because the cluster needs it to work, or because it shows the cluster's state.
    Exempt,
}

/// The protections that apply to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rules {
    /// Whether the quota applies: when it is full, the request is admitted only if its new rows fit into the reserve.
    pub(crate) needs_room: bool,
    /// Whether the per-token and per-address limits apply.
    pub(crate) has_client_limit: bool,
    /// The server-wide rate limit that the request counts against. If set, `limits.rpc_rate` applies too.
    pub rate: Option<ServerRate>,
}

/// A server-wide rate limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServerRate {
    Read,
    Write,
    /// A separate bucket with the same rate as writes.
    Recovery,
}

/// A classified request, with the name used in metrics and logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Operation {
    /// Consul's name of the RPC endpoint.
    pub name: &'static str,
    pub kind: Kind,
}

const fn read(name: &'static str) -> Operation {
    let kind = Kind::Read;
    Operation { name, kind }
}

const fn write(name: &'static str) -> Operation {
    let kind = Kind::Write;
    Operation { name, kind }
}

const fn addition(name: &'static str) -> Operation {
    let kind = Kind::Addition;
    Operation { name, kind }
}

const fn exempt(name: &'static str) -> Operation {
    let kind = Kind::Exempt;
    Operation { name, kind }
}

/// The operation for commands that normally only the cluster itself proposes. The leader's own proposals are not counted, so the
/// rate limit affects only other senders.
const INTERNAL: Operation = write("Internal.Apply");

impl Operation {
    /// Snapshots and restores. Consul exempts them too.
    pub(crate) const SNAPSHOT: Self = exempt("Snapshot");
    /// Addresses of the leader and the voters.
    pub(crate) const STATUS: Self = exempt("Status.Peers");
    /// The list of datacenters.
    pub(crate) const DATACENTERS: Self = read("Catalog.ListDatacenters");
    /// User events.
    pub(crate) const FIRE: Self = write("Internal.EventFire");
    /// Gossip keyring operations. As in Consul, even changes count as reads, because the keys are not in the state store.
    pub(crate) const KEYRING: Self = read("Internal.KeyringOperation");
    /// Token resolution for client agents. Exempt, because failure reports and the removal of a limit depend on it.
    pub(crate) const GRANT: Self = exempt("ACL.TokenRead");
    /// The Raft configuration.
    pub(crate) const RAFT_CONFIGURATION: Self = exempt("Operator.RaftGetConfiguration");

    /// The quota and rate limit rules for this operation.
    pub(crate) fn rules(self) -> Rules {
        let (needs_room, has_client_limit, rate) = match self.kind {
            Kind::Read => (false, true, Some(ServerRate::Read)),
            Kind::Addition => (true, true, Some(ServerRate::Write)),
            Kind::Write => (false, true, Some(ServerRate::Write)),
            Kind::Recovery => (false, true, Some(ServerRate::Recovery)),
            Kind::Renewal => (false, true, None),
            Kind::BadNews | Kind::Exempt => (false, false, None),
        };
        Rules {
            needs_room,
            has_client_limit,
            rate,
        }
    }

    /// Classifies a command by the effect that it would have on `store`.
    pub(crate) fn of_write(command: &Command, store: &Store) -> Self {
        let mut operation = Self::of_command(command);
        if store.is_recovery(command) {
            operation.kind = Kind::Recovery;
        }
        operation.or_bad_news(store.worsens_health(command))
    }

    /// Reclassifies the operation as [`Kind::BadNews`] if `is_bad_news` is set.
    pub(crate) fn or_bad_news(self, is_bad_news: bool) -> Self {
        let kind = if is_bad_news {
            Kind::BadNews
        } else {
            self.kind
        };
        Self { kind, ..self }
    }

    /// Classifies a request from another node. A wrapped request is classified like the request inside it.
    pub(crate) fn of_request(request: &Request) -> Self {
        match request {
            Request::WithToken { request, .. }
            | Request::InDatacenter { request, .. }
            | Request::Identified { request, .. }
            | Request::Watch { request, .. } => Self::of_request(request),
            Request::WriteEra => exempt("Internal.WriteEra"),
            Request::Settle { .. } => exempt("Internal.Settle"),
            Request::Propose(command) => Stamped::decode(command)
                .map_or(INTERNAL, |stamped| Self::of_command(&stamped.command)),
            Request::Read(query, _) => Self::of_query(query),
            Request::Peers => Self::STATUS,
            Request::RaftConfiguration(_) => Self::RAFT_CONFIGURATION,
            Request::RemovePeer(_) => exempt("Operator.RaftRemovePeerByAddress"),
            Request::TransferLeader(_) => exempt("Operator.TransferLeader"),
            Request::VerifyState | Request::VerifyFiles => exempt("Operator.RaftVerify"),
            Request::StateCheck { .. } => exempt("Internal.StateCheck"),
            Request::Status { .. } => exempt("Internal.ServerStatus"),
            Request::ReportProxies { .. } => exempt("Internal.ReportProxies"),
            Request::Proxies { .. } => read("Internal.ProxyStatus"),
            Request::Traffic { .. } => exempt("Operator.Top"),
            Request::Activity { .. } => exempt("Internal.Activity"),
            Request::StateUsage { .. } => exempt("Operator.StateUsage"),
            Request::ReplicationProblems => exempt("Internal.ReplicationProblems"),
            Request::ServerLimits => exempt("Internal.ServerLimits"),
            Request::SilentServers => exempt("Internal.SilentServers"),
            Request::Health => exempt("Operator.ServerHealth"),
            Request::RenewSession(_) => Self {
                name: "Session.Renew",
                kind: Kind::Renewal,
            },
            Request::Save { .. } | Request::SnapshotPiece { .. } => Self::SNAPSHOT,
            Request::UpdateCoordinate(..) => write("Coordinate.Update"),
            Request::Datacenters => Self::DATACENTERS,
            Request::Fire(_) => Self::FIRE,
            Request::SignLeaf(_) => write("ConnectCA.Sign"),
            Request::SetCa(_) => write("ConnectCA.ConfigurationSet"),
            Request::SignIntermediate(_) => write("ConnectCA.SignIntermediate"),
            Request::TokenRules(_) => Self::GRANT,
            Request::Keyring { .. } => Self::KEYRING,
            Request::Login(_) => write("ACL.Login"),
            Request::Oidc(request) => match **request {
                OidcRequest::Methods => read("Internal.OIDCAuthMethods"),
                OidcRequest::Start(_) => write("ACL.OIDCAuthURL"),
                OidcRequest::Callback(_) => write("ACL.OIDCCallback"),
            },
            Request::Logout => write("ACL.Logout"),
            Request::ReplicationStatus => exempt("ACL.ReplicationStatus"),
            // Exempt, because a ReadIndex request serves many reads that the follower has already counted.
            Request::ReadIndex { .. } => exempt("Internal.ReadIndex"),
            // Requests of servers that form a cluster.
            Request::Promise(_) | Request::Release(_) | Request::Confirm(_) => {
                exempt("Internal.Form")
            }
            Request::HasRoom => exempt("Internal.HasRoom"),
        }
    }

    /// Classifies a command.
    pub(crate) fn of_command(command: &Command) -> Self {
        match command {
            Command::Kv(_) => addition("KVS.Apply"),
            Command::Revisions(_) => write("History.Apply"),
            Command::Txn(_) => addition("Txn.Apply"),
            Command::Reserved(never) => match *never {},
            Command::Register(_) => addition("Catalog.Register"),
            Command::Deregister(_) => write("Catalog.Deregister"),
            Command::SessionCreate(_) => addition("Session.Apply"),
            Command::SessionDestroy { .. } => write("Session.Apply"),
            Command::Prepared(_) => addition("PreparedQuery.Apply"),
            Command::SetCoordinates(_) => write("Coordinate.Update"),
            Command::Entry(step) | Command::CheckedEntry(step) => match step {
                // Changes of the `rate-limit` entry are exempt. Otherwise an entry that refuses all writes could never be changed
                // or removed.
                ConfigEntryCommand::Set { entry, .. } if entry.kind == EntryKind::RateLimit => {
                    exempt("ConfigEntry.Apply")
                }
                ConfigEntryCommand::Delete { kind, .. } if *kind == EntryKind::RateLimit => {
                    exempt("ConfigEntry.Delete")
                }
                // Intentions count as plain writes rather than additions, so that a deny intention can be written even when the
                // quota is full.
                ConfigEntryCommand::Set { entry, .. }
                    if entry.kind == EntryKind::ServiceIntentions =>
                {
                    write("ConfigEntry.Apply")
                }
                ConfigEntryCommand::Set { .. } => addition("ConfigEntry.Apply"),
                ConfigEntryCommand::Delete { .. } => write("ConfigEntry.Delete"),
            },
            Command::Virtual(VirtualIpCommand::Assign { .. }) => {
                write("Internal.AssignManualServiceVIPs")
            }
            Command::Acl(step) => Self::of_acl_step(step),
            Command::SetAutopilot { .. } => exempt("Operator.AutopilotSetConfiguration"),
            Command::Restore(_) => Self::SNAPSHOT,
            Command::Attributed { .. } => addition(INTERNAL.name),
            Command::Noop
            | Command::ReapTombstones { .. }
            | Command::SetClusterId(_)
            | Command::SetPrimary(_)
            | Command::Writes(_)
            | Command::EndLockDelays(_)
            | Command::Virtual(VirtualIpCommand::Begin | VirtualIpCommand::Retain)
            | Command::Ca(_)
            | Command::History(_)
            | Command::BeginSessionChecks => INTERNAL,
        }
    }

    fn of_acl_step(step: &AclCommand) -> Self {
        write(match step {
            // Consul classifies this as a read, although it writes.
            AclCommand::Bootstrap { .. } => "ACL.BootstrapTokens",
            AclCommand::SetToken { .. } | AclCommand::SetNamedToken { .. } => "ACL.TokenSet",
            AclCommand::DeleteTokens(_) => "ACL.TokenDelete",
            AclCommand::SetPolicy { .. } => "ACL.PolicySet",
            AclCommand::DeletePolicy(_) => "ACL.PolicyDelete",
            AclCommand::SetRole { .. } => "ACL.RoleSet",
            AclCommand::DeleteRole(_) => "ACL.RoleDelete",
            AclCommand::SetMethod { .. } => "ACL.AuthMethodSet",
            AclCommand::DeleteMethod(_) => "ACL.AuthMethodDelete",
            AclCommand::SetBindingRule { .. } => "ACL.BindingRuleSet",
            AclCommand::DeleteBindingRule(_) => "ACL.BindingRuleDelete",
        })
    }

    /// Classifies a query.
    pub(crate) fn of_query(query: &Query) -> Self {
        read(match query {
            Query::Autopilot => return exempt("Operator.AutopilotGetConfiguration"),
            Query::History => return exempt("Internal.History"),
            // These queries return only an index or an ID.
            Query::Noop | Query::ClusterId => return exempt("Status.Ping"),
            Query::Txn(ops) if ops.is_empty() => return exempt("Txn.Read"),
            Query::Revisions(_) => "History.Get",
            Query::KvGet { .. } => "KVS.Get",
            Query::KvList { .. } => "KVS.List",
            Query::KvPage(query) if query.form == agent_state::KvForm::Entries => "KVS.List",
            Query::KvKeys { .. } | Query::KvPage(_) => "KVS.ListKeys",
            Query::Nodes { .. } | Query::AddressOwners { .. } => "Catalog.ListNodes",
            Query::Services { .. } => "Catalog.ListServices",
            Query::ServiceNodes { .. } | Query::Merged(Mergeable::Instances { .. }) => {
                "Catalog.ServiceNodes"
            }
            Query::NodeServices { .. } | Query::Merged(Mergeable::Node { .. }) => {
                "Catalog.NodeServices"
            }
            Query::GatewayServices { .. } => "Catalog.GatewayServices",
            Query::VirtualIp { .. } => "Catalog.VirtualIPForService",
            Query::NodeChecks { .. } => "Health.NodeChecks",
            Query::ServiceChecks { .. }
            | Query::ChecksWithMeta {
                service: Some(_), ..
            } => "Health.ServiceChecks",
            Query::StateChecks { .. } | Query::ChecksWithMeta { service: None, .. } => {
                "Health.ChecksInState"
            }
            Query::ServiceHealth { .. }
            | Query::MeshHealth { .. }
            | Query::IngressHealth { .. }
            | Query::Merged(
                Mergeable::Health { .. } | Mergeable::Mesh { .. } | Mergeable::Ingress { .. },
            ) => "Health.ServiceNodes",
            Query::Instances { .. } => "Internal.ServiceDump",
            Query::Node { .. } | Query::NodeInfos { node: Some(_) } => "Internal.NodeInfo",
            Query::NodeInventory { .. } => return exempt("Internal.NodeInventory"),
            Query::NodeInfos { node: None } | Query::CatalogSummary(_) => "Internal.NodeDump",
            Query::ServiceGroup(_) => "Catalog.ListServices",
            Query::ExportedServices => "Internal.ExportedPeeredServices",
            Query::Session { .. } => "Session.Get",
            Query::Sessions => "Session.List",
            Query::NodeSessions { .. } => "Session.NodeSessions",
            Query::Txn(_) => "Txn.Read",
            Query::PreparedQueries | Query::ListedPreparedQuery { .. } => "PreparedQuery.List",
            Query::PreparedQuery { .. } => "PreparedQuery.Get",
            Query::PreparedSearch(_) => "PreparedQuery.Execute",
            Query::Coordinates => "Coordinate.ListNodes",
            Query::NodeCoordinate { .. } => "Coordinate.Node",
            Query::Entries { .. } => "ConfigEntry.List",
            Query::Entry { kind, .. } if *kind == EntryKind::RateLimit => {
                return exempt("ConfigEntry.Get");
            }
            Query::Entry { .. } => "ConfigEntry.Get",
            Query::Chain(_) => "DiscoveryChain.Get",
            Query::Graph(GraphQuery::Topology(_)) => "Internal.ServiceTopology",
            Query::Graph(GraphQuery::Gateway { .. }) => "Internal.GatewayServiceDump",
            Query::Graph(GraphQuery::Intentions { .. }) => "Internal.GatewayIntentions",
            Query::Graph(GraphQuery::Connection { .. }) => "Intention.Check",
            Query::Graph(GraphQuery::Intention { .. }) => "ConfigEntry.List",
            Query::Graph(GraphQuery::Between { .. }) => "ConfigEntry.Get",
            Query::Graph(GraphQuery::Matching { .. }) => "Intention.Match",
            Query::CaRoots => "ConnectCA.Roots",
            Query::CaConfig => "ConnectCA.ConfigurationGet",
            Query::Acl(AclQuery::SecretToken(_)) => return Self::GRANT,
            Query::Acl(query) => of_acl_query(query),
        })
    }
}

fn of_acl_query(query: &AclQuery) -> &'static str {
    match query {
        AclQuery::Tokens(_) => "ACL.TokenList",
        AclQuery::Grants | AclQuery::Token(_) | AclQuery::SecretToken(_) => "ACL.TokenRead",
        AclQuery::Policies => "ACL.PolicyList",
        AclQuery::Policy(_) | AclQuery::PolicyNamed(_) => "ACL.PolicyRead",
        AclQuery::Roles(_) => "ACL.RoleList",
        AclQuery::Role(_) | AclQuery::RoleNamed(_) => "ACL.RoleRead",
        AclQuery::Methods => "ACL.AuthMethodList",
        AclQuery::Method(_) => "ACL.AuthMethodRead",
        AclQuery::BindingRules(_) => "ACL.BindingRuleList",
        AclQuery::BindingRule(_) => "ACL.BindingRuleRead",
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::{PeerRef, ReadOptions};
    use agent_state::{Autopilot, ConfigEntry, KvCommand, KvOp, RestoreCommand};
    use agent_types::Secret;

    fn propose(command: Command) -> Request {
        let stamped = Stamped {
            unix_ms: 1,
            command,
        };
        Request::Propose(stamped.encode())
    }

    #[test]
    fn limits_documentation_lists_the_correct_limits_for_each_request_kind() {
        let manual = include_str!("../../../../docs/reference/limits.md");
        let session = agent_state::Session::plain(Uuid::nil(), "n");
        let node = session.node.clone();
        let id = session.id;
        let deregister = Command::Deregister(agent_state::Deregister::Node { node });
        for (title, operation) in [
            ("Reads", Operation::of_query(&Query::Sessions)),
            (
                "Additions",
                Operation::of_command(&Command::SessionCreate(session.into())),
            ),
            (
                "Other writes",
                Operation::of_write(&deregister, &Store::default()),
            ),
            (
                "Renewals",
                Operation::of_request(&Request::RenewSession(id)),
            ),
            (
                "Failure reports",
                Operation::of_command(&deregister).or_bad_news(true),
            ),
            (
                "Recoveries",
                Operation {
                    kind: Kind::Recovery,
                    ..INTERNAL
                },
            ),
            ("Operation", Operation::GRANT),
        ] {
            let rules = operation.rules();
            let quota = if rules.needs_room { "reserve" } else { "pass" };
            let client = if rules.has_client_limit {
                "limited"
            } else {
                "pass"
            };
            let shared = match rules.rate {
                Some(ServerRate::Read) => "read rate",
                Some(ServerRate::Write) => "write rate",
                Some(ServerRate::Recovery) => "write rate, counted separately",
                None => "pass",
            };
            let row = format!("| {title} | {quota} | {client} | {shared} |");
            assert!(manual.contains(&row), "{row}");
        }
    }

    #[test]
    fn request_has_the_same_rate_limit_class_with_or_without_a_token_and_datacenter() {
        let delete = Command::Kv(KvCommand {
            key: "k".into(),
            op: KvOp::Delete,
        });
        let get = Request::Read(Query::KvGet { key: "k".into() }, ReadOptions::default());
        for (request, wanted) in [
            (propose(delete), addition("KVS.Apply")),
            (get, read("KVS.Get")),
            (Request::Health, exempt("Operator.ServerHealth")),
        ] {
            assert_eq!(Operation::of_request(&request), wanted);
            let inside = Request::InDatacenter {
                datacenter: "dc2".into(),
                forwarded: false,
                request: Box::new(request),
            };
            let wrapped = Request::WithToken {
                token: Secret::default(),
                request: Box::new(inside),
            };
            assert_eq!(Operation::of_request(&wrapped), wanted);
        }
    }

    #[test]
    fn restore_autopilot_and_raft_requests_are_exempt_from_rate_limits() {
        let restore = Command::Restore(RestoreCommand::Commit {
            id: Uuid::nil(),
            parts: 0,
            crc32c: 0,
        });
        let autopilot = Command::SetAutopilot {
            config: Box::new(Autopilot::default()),
            cas: None,
        };
        for request in [
            propose(restore),
            propose(autopilot),
            Request::Peers,
            Request::RaftConfiguration(true),
            Request::RemovePeer(PeerRef::Id("x".into())),
            Request::TransferLeader(None),
            Request::ReadIndex { quorum: true },
            Request::HasRoom,
            Request::Save { stale: true },
        ] {
            let operation = Operation::of_request(&request);
            assert_eq!(operation.kind, Kind::Exempt, "{operation:?}");
        }
    }

    /// Otherwise an entry that refuses everything could never be lifted.
    #[test]
    fn changes_of_the_rate_limit_config_entry_are_exempt_from_limits() {
        let entry = |kind: &str| {
            let kind = kind.to_owned();
            let name = "global".to_owned();
            let entry = ConfigEntry {
                kind: kind.clone(),
                name: name.clone(),
                ..ConfigEntry::default()
            };
            let set = ConfigEntryCommand::Set {
                entry: Box::new(entry),
                cas: None,
            };
            let delete = ConfigEntryCommand::Delete {
                kind: kind.clone(),
                name: name.clone(),
                cas: None,
            };
            let read = Request::Read(Query::Entry { kind, name }, ReadOptions::default());
            [
                propose(Command::CheckedEntry(set)),
                propose(Command::CheckedEntry(delete)),
                read,
            ]
            .map(|request| Operation::of_request(&request).kind)
        };
        assert_eq!(entry("rate-limit"), [Kind::Exempt; 3]);
        let limited = [Kind::Addition, Kind::Write, Kind::Read];
        assert_eq!(entry("proxy-defaults"), limited);
    }

    /// Otherwise clients could bypass the limit with internal commands or invalid bytes.
    #[test]
    fn internal_and_invalid_commands_count_as_writes() {
        let garbage = Request::Propose(bytes::Bytes::from_static(b"garbage"));
        for request in [propose(Command::Noop), garbage] {
            assert_eq!(Operation::of_request(&request).kind, Kind::Write);
        }
    }
}
