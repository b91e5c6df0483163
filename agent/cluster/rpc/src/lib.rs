//! Requests that agents send to servers, their answers, and the types that these carry.
//!
//! May use the group `cluster` and those below it: `data`, `client`, `base`.

pub mod call;
mod cluster;
mod error;
pub mod formats;
mod grpc_status;
mod proxies;
mod read;
mod replication;
mod state_check;
pub mod traffic;
mod usage;
mod watch;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use agent_types::usage::{ServerActivity, StateUsage};
pub use call::Call;
pub use cluster::{
    ClusterHealth, Datacenter, PeerRef, PoolKeys, RaftServer, ServerHealth, ServerStatus,
};
pub use error::{Denial, Error, UnknownCause};
pub use proxies::{ProxyList, ProxyRejection, ProxyState, ProxyStatus};
pub use read::{Consistency, ReadOptions, Reply};
pub use replication::{Replicated, ReplicationProblem, ReplicationProblems};
pub use state_check::{
    FileReport, Finding, Findings, HashAnswer, ServerState, StateHash, StateReport, StateRequest,
    Verdict,
};
pub use usage::{ServerLimits, TrafficCounts, TrafficReport, TrafficRow};
pub use watch::{ListUpdate, ListVersion, WatchReply};

use agent_acl::TokenRules;
use agent_acl::login::{Login, LoginResponse, OidcMethod, OidcRequest};
use agent_acl::replication::ReplicationStatus;
use agent_ca::{Signed, Update};
use agent_client::archive::About;
use agent_gossip::{KeyringOp, UserEvent};
pub use agent_raft::FileState;
use agent_raft::RaftId;
use agent_raft::transport::{self, Pool};
use agent_state::{Outcome, Query, Session, Stamped, WriteId};
use agent_types::Secret;
use agent_types::coordinate::Coordinate;

/// Version of the wire format. It is the first byte of each message, so that a server can report an unsupported version by its
/// number.
pub const VERSION: u8 = 1;

/// Size above which the response to a read is decoded on the thread pool.
const SMALL_RESPONSE_BYTES_MAX: usize = 64 << 10;

/// An optional byte after a request that tells the receiver which rate limits still apply. A receiver ignores marks that it does
/// not know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    /// A server in the receiver's datacenter has already counted the request and applied the per-client limits.
    Counted = 1,
    /// The sending agent makes the request for itself, so no rate limit applies.
    Unlimited = 2,
    /// Both `Counted` and `Unlimited`.
    CountedUnlimited = 3,
}

/// A request to a server. Append only: the variant's number is its wire form.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Request {
    /// Proposes an encoded command. Only the leader accepts it; a follower answers [`Error::NoLeader`].
    Propose(Bytes),
    /// Runs a query. A follower forwards it to the leader if the options require that.
    Read(Query, ReadOptions),
    /// Returns the addresses of the leader and the voters.
    Peers,
    /// Returns the Raft configuration as this server knows it. With `true`, only the leader answers.
    RaftConfiguration(bool),
    /// Removes a server from the Raft configuration.
    RemovePeer(PeerRef),
    /// Transfers leadership, to the server with this node id if one is given.
    TransferLeader(Option<Uuid>),
    /// Asks the receiver to promise to join this new cluster and no other (`-bootstrap-expect`).
    Promise(Promise),
    /// Releases the receiver from its promise, because the sender has not formed that cluster and never will.
    Release(Promise),
    /// Asks the initiator whether the promise still holds, or the cluster has been formed.
    Confirm(Promise),
    /// Renews a session's TTL. Answered by the leader, which runs the timers.
    RenewSession(Uuid),
    /// Asks whether this server's disk has room for more log entries.
    HasRoom,
    /// Returns the health of all servers. Answered by the leader.
    Health,
    /// Takes a snapshot of the state and holds it until the sender has fetched it.
    Save {
        /// Whether a server that is not the leader may answer.
        stale: bool,
    },
    /// Fetches one piece of a snapshot that [`Request::Save`] took.
    SnapshotPiece {
        /// Id of the snapshot, from [`Answer::Saved`].
        id: Uuid,
        /// Number of the piece, from 0. The server drops the snapshot after the last one.
        number: u32,
    },
    /// Returns a log index that includes every acknowledged write (Raft's ReadIndex). Answered by the leader.
    ReadIndex {
        /// Whether a quorum must confirm the leadership even while the lease is valid.
        quorum: bool,
    },
    /// Updates a node's network coordinate. Answered by the leader, which writes coordinates in batches.
    UpdateCoordinate(String, Box<Coordinate>),
    /// Forwards a request to another datacenter.
    InDatacenter {
        /// Name of the datacenter.
        datacenter: String,
        /// Whether the receiver belongs to that datacenter; otherwise it forwards the request there.
        forwarded: bool,
        /// The request.
        request: Box<Request>,
    },
    /// Returns the datacenters, the nearest first.
    Datacenters,
    /// Broadcasts a user event in the receiver's datacenter. Sent by other datacenters.
    Fire(UserEvent),
    /// Signs a certificate request of a service (PKCS #10, DER). Answered by the leader.
    SignLeaf(Bytes),
    /// Changes the configuration of the certificate authority. Answered by the leader.
    SetCa(Box<Update>),
    /// A request with an ACL token. Without this wrapper a request has the anonymous token.
    WithToken {
        /// The token's secret id; empty for the anonymous token.
        token: Secret,
        /// The request.
        request: Box<Request>,
    },
    /// Returns the permissions of the token with this secret id.
    TokenRules(Secret),
    /// Lists or changes the gossip keys of all members.
    Keyring {
        /// The operation.
        op: KeyringOp,
        /// Whether to use the receiver's datacenter only.
        own_only: bool,
    },
    /// Signs an intermediate certificate for another datacenter's authority (PKCS #10, DER). Answered by the leader of the
    /// primary datacenter, with [`Answer::Signed`].
    SignIntermediate(Bytes),
    /// Logs in with an auth method and creates a token. Answered by the leader.
    Login(Box<Login>),
    /// Deletes the token that the request is made with. Answered by the leader.
    Logout,
    /// Returns the status of ACL replication. Answered by the leader, which replicates.
    ReplicationStatus,
    /// A step of a browser login. Answered by the leader, which keeps the state of pending logins.
    Oidc(Box<OidcRequest>),
    /// Compares the state of all servers. Answered by the leader.
    VerifyState,
    /// A step of a state comparison, sent between servers.
    StateCheck {
        /// Raft id of the receiver: another server may have its address by now.
        to: RaftId,
        /// The step.
        request: StateRequest,
    },
    /// Returns this server's local status, which needs no leader.
    Status {
        /// Whether to include catalog counts. The request needs a token only if this is set, and a server without data cannot
        /// resolve a token.
        catalog: bool,
    },
    /// Returns the status of the proxies.
    Proxies {
        /// Whether the receiver also collects the proxy status from the other servers.
        all_servers: bool,
    },
    /// Reports to a server the status of the proxies that a client agent serves.
    ReportProxies {
        /// Node name of the client.
        agent: String,
        /// All proxies that the client serves.
        proxies: Vec<ProxyStatus>,
    },
    /// Returns statistics about the requests of the last minute.
    Traffic {
        /// Whether the receiver adds the statistics of the other servers.
        all_servers: bool,
    },
    /// Returns the size of the state and its quota. Answered by the leader.
    StateUsage {
        /// Whether to list the largest parts of the state, even if the state is far from its quota.
        is_detailed: bool,
    },
    /// Returns the receiver's memory limit. The leader computes the state quota from it.
    ServerLimits,
    /// Returns the replication errors of a secondary datacenter. Answered by the leader.
    ReplicationProblems,
    /// Returns the servers that do not respond to Raft's messages. Answered by the leader.
    SilentServers,
    /// Makes all servers verify their files and repair damaged ones. Answered by the leader.
    VerifyFiles,
    /// A blocking query on a list, which may be answered with [`Answer::Watched`]. It is always the outermost wrapper.
    Watch {
        /// The version of the list that the sender has.
        copy: Option<ListVersion>,
        /// The read.
        request: Box<Request>,
    },
    /// Returns the totals of requests and commits.
    Activity {
        /// Whether the receiver adds the totals of the other servers.
        all_servers: bool,
    },
    /// Returns the era for the IDs of new writes. Answered by the leader.
    WriteEra,
    /// A copy of a write that is applied at most once. It is always the innermost wrapper.
    Identified {
        /// The ID of the write.
        id: WriteId,
        /// A request that has a [`Request::write_kind`].
        request: Box<Request>,
    },
    /// Returns the result of a write if a copy was applied, and otherwise keeps all its copies from being applied. Answered by
    /// the leader. No limit or permission applies, because knowing the ID proves that the sender is the origin.
    Settle {
        /// The ID of the write.
        id: WriteId,
        /// The kind of its request.
        kind: WriteKind,
    },
}

/// The kind of a request that can have a write ID. It decides how a receipt is turned into a response. Append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteKind {
    /// A request whose result is the outcome of its command.
    Command,
    /// An undo, which the leader may have turned into a transaction.
    Undo,
    /// A login with a bearer token or a browser.
    Login,
    /// A logout.
    Logout,
}

/// A server's promise to join a new cluster. With `-bootstrap-expect`, every server must promise before one of them forms the
/// cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// Id of the future cluster.
    pub cluster: Uuid,
    /// Node id of the server that will form the cluster.
    pub initiator: Uuid,
    /// Number of servers that the initiator expects.
    pub expect: u32,
}

/// An answer to a [`Request`]. Append only: the variant's number is its wire form.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Answer {
    /// To [`Request::Propose`].
    Applied(Outcome),
    /// To [`Request::Read`].
    Read(Box<Reply>),
    /// To [`Request::Peers`].
    Peers {
        /// Address of the leader, if one is known.
        leader: Option<SocketAddr>,
        /// Addresses of the voters.
        voters: Vec<SocketAddr>,
    },
    /// To [`Request::RaftConfiguration`]: the servers, and the index of the configuration.
    RaftConfiguration(Vec<RaftServer>, u64),
    /// Success without a result.
    Done,
    /// To [`Request::RenewSession`]: the session, unless it has expired.
    Session(Option<Arc<Session>>),
    /// To [`Request::Health`].
    Health(ClusterHealth),
    /// To [`Request::Save`].
    Saved {
        /// Id for [`Request::SnapshotPiece`].
        id: Uuid,
        /// Metadata of the snapshot.
        about: About,
        /// Number of pieces.
        pieces: u32,
    },
    /// To [`Request::SnapshotPiece`].
    Bytes(Bytes),
    /// To [`Request::ReadIndex`].
    ReadIndex(u64),
    /// To [`Request::Datacenters`].
    Datacenters(Vec<Datacenter>),
    /// To [`Request::SignLeaf`] and [`Request::SignIntermediate`].
    Signed(Box<Signed>),
    /// To [`Request::Read`], when ACLs removed something from the result.
    Filtered(Box<Reply>),
    /// To [`Request::TokenRules`].
    TokenRules(TokenRules),
    /// To [`Request::Keyring`].
    Keyring(Vec<PoolKeys>),
    /// To [`Request::Login`] and [`OidcRequest::Callback`].
    LoginResponse(Box<LoginResponse>),
    /// To [`Request::ReplicationStatus`].
    ReplicationStatus(Box<ReplicationStatus>),
    /// To [`OidcRequest::Methods`].
    OidcMethods(Vec<OidcMethod>),
    /// To [`OidcRequest::Start`]: the address of the provider's login page.
    OidcLoginPage(String),
    /// To [`Request::VerifyState`].
    StateReport(StateReport),
    /// To [`StateRequest::Hash`].
    StateHash(HashAnswer),
    /// To [`StateRequest::Findings`] and [`StateRequest::Finished`].
    StateFindings(Findings),
    /// To [`Request::Status`].
    Status(Box<ServerStatus>),
    /// To [`Request::Proxies`].
    Proxies(ProxyList),
    /// To [`Request::Traffic`].
    Traffic(Box<TrafficReport>),
    /// To [`Request::StateUsage`].
    StateUsage(Box<StateUsage>),
    /// To [`Request::ServerLimits`].
    ServerLimits(ServerLimits),
    /// To [`Request::ReplicationProblems`].
    ReplicationProblems(ReplicationProblems),
    /// To [`Request::SilentServers`].
    SilentServers(Vec<SocketAddr>),
    /// To [`Request::VerifyFiles`].
    FileReport(FileReport),
    /// To [`StateRequest::VerifyFiles`].
    FileState(FileState),
    /// To [`Request::Watch`].
    Watched(Box<WatchReply>),
    /// To [`Request::Activity`].
    Activity(Vec<ServerActivity>),
    /// To [`Request::WriteEra`].
    WriteEra(u64),
    /// To [`Request::Settle`]: the response to the copy that was applied, if there is one.
    Settled(Option<Box<Response>>),
}

/// The response to a [`Request`] on the wire.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Response(pub Result<Answer, Error>);

impl From<Response> for Result<Answer, Error> {
    fn from(response: Response) -> Self {
        response.0
    }
}

impl Request {
    /// Method number of all these requests in the transport; the variant tells them apart.
    pub const METHOD: u8 = 0;

    /// Whether the receiver must belong to a cluster to answer. The other requests also go to servers that have no cluster yet.
    pub fn needs_cluster(&self) -> bool {
        !matches!(
            self,
            Self::Promise(_) | Self::Release(_) | Self::Confirm(_) | Self::HasRoom
        )
    }

    /// Whether this request is a blocking query.
    pub fn is_blocking(&self) -> bool {
        matches!(self, Self::Read(_, options) if options.min_index > 0)
    }

    /// The secret ID of the token that must be resolved to answer this request; empty for the anonymous token. `None` if the
    /// answer depends on no token.
    pub fn token_to_resolve(&self) -> Option<&str> {
        match self {
            Self::WithToken { request, .. } if matches!(**request, Self::Peers) => None,
            Self::InDatacenter { request, .. } if matches!(**request, Self::WriteEra) => None,
            Self::WithToken { token, .. } | Self::TokenRules(token) => Some(&token.0),
            // Servers send these requests to each other. They must not wait for the primary datacenter to resolve a token.
            Self::Peers
            | Self::RaftConfiguration(_)
            | Self::ReadIndex { .. }
            | Self::ServerLimits
            | Self::SilentServers
            | Self::WriteEra
            | Self::Status { catalog: false }
            | Self::StateCheck { .. } => None,
            _ => self.needs_cluster().then_some(""),
        }
    }

    /// Returns the secret ID of the request's token (empty if it has none), and the request without its wrappers.
    pub fn unwrapped(&self) -> (&str, &Self) {
        match self {
            Self::WithToken { token, request } => (&token.0, request.unwrapped().1),
            Self::InDatacenter { request, .. } | Self::Identified { request, .. } => {
                request.unwrapped()
            }
            request => ("", request),
        }
    }

    /// The kind of this write; `None` for a request that cannot have a write ID.
    pub fn write_kind(&self) -> Option<WriteKind> {
        match self {
            Self::Propose(command) if Stamped::undo(command).is_some() => Some(WriteKind::Undo),
            Self::Propose(_) | Self::SetCa(_) => Some(WriteKind::Command),
            Self::Login(_) => Some(WriteKind::Login),
            Self::Oidc(request) if matches!(**request, OidcRequest::Callback(_)) => {
                Some(WriteKind::Login)
            }
            Self::Logout => Some(WriteKind::Logout),
            _ => None,
        }
    }

    /// Whether this is a copy of a write with an ID, in any wrappers.
    pub fn is_identified(&self) -> bool {
        match self {
            Self::WithToken { request, .. } | Self::InDatacenter { request, .. } => {
                request.is_identified()
            }
            request => matches!(request, Self::Identified { .. }),
        }
    }

    /// The encoded command of a proposal, with or without an ID.
    pub fn command(&self) -> Option<&Bytes> {
        match self {
            Self::Propose(command) => Some(command),
            Self::Identified { request, .. } => request.command(),
            _ => None,
        }
    }

    /// The datacenter named by the request's wrappers, if any.
    pub fn datacenter(&self) -> Option<&str> {
        match self {
            Self::WithToken { request, .. } => request.datacenter(),
            Self::InDatacenter { datacenter, .. } => Some(datacenter),
            _ => None,
        }
    }

    /// Sends the request to the server at `address`.
    ///
    /// # Errors
    /// [`transport::Error::never_sent`] says whether it is safe to send the request to another server.
    pub async fn send(
        &self,
        pool: &Pool,
        address: SocketAddr,
        timeout: Duration,
    ) -> Result<Response, transport::Error> {
        self.send_as(pool, address, timeout, None).await
    }

    /// As [`Request::send`], with a mark.
    pub async fn send_as(
        &self,
        pool: &Pool,
        address: SocketAddr,
        timeout: Duration,
        mark: Option<Mark>,
    ) -> Result<Response, transport::Error> {
        let encode = |_version: u8| match mark {
            Some(mark) => encode(&(self, mark as u8)),
            None => self.encode(),
        };
        let answer = pool.call(address, Self::METHOD, encode, timeout);
        let answer = answer.await?;
        if answer.len() > SMALL_RESPONSE_BYTES_MAX && self.is_read_of_many() {
            agent_env::move_to_pool().await;
        }
        Response::decode(&answer).ok_or_else(|| {
            transport::Error::Protocol(format!("{address} sent a response that cannot be decoded"))
        })
    }

    /// Whether this is a read that can return many rows, so that its answer grows with the state.
    pub fn is_read_of_many(&self) -> bool {
        match self {
            Request::Read(query, _) => {
                query.is_of_many() || matches!(query, Query::Txn(_) | Query::AddressOwners { .. })
            }
            Request::Proxies { .. } => true,
            Request::WithToken { request, .. }
            | Request::InDatacenter { request, .. }
            | Request::Watch { request, .. } => request.is_read_of_many(),
            _ => false,
        }
    }

    /// Encodes the wire form.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Decodes the wire form.
    ///
    /// # Errors
    /// [`transport::Error::Foreign`] for another version of the wire format; [`transport::Error::Protocol`] for bytes that do not
    /// decode, such as a request that only a newer agent knows.
    pub fn decode(bytes: &[u8]) -> Result<Self, transport::Error> {
        Self::decode_marked(bytes).map(|(request, _)| request)
    }

    /// As [`Request::decode`], with the mark of [`Request::send_as`].
    pub fn decode_marked(bytes: &[u8]) -> Result<(Self, Option<Mark>), transport::Error> {
        let decode = |bytes: &[u8]| {
            let (request, rest) = postcard::take_from_bytes(bytes.get(1..)?).ok()?;
            let mut marks = [Mark::Counted, Mark::Unlimited, Mark::CountedUnlimited].into_iter();
            Some((request, marks.find(|mark| rest == [*mark as u8])))
        };
        match bytes.first() {
            Some(&other) if other != VERSION => Err(transport::Error::Foreign(format!(
                "received a request in format version {other}, but this node reads {VERSION}"
            ))),
            _ => decode(bytes).ok_or_else(|| {
                transport::Error::Protocol(
                    "the request does not decode: the sender may run another version".to_owned(),
                )
            }),
        }
    }
}

impl Response {
    /// Encodes the wire form.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Decodes the wire form; `None` for bytes that are not of this version.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes)
    }
}

fn encode<T: Serialize>(message: &T) -> Bytes {
    let mut bytes = vec![VERSION];
    agent_state::encoding::append(message, &mut bytes);
    bytes.into()
}

fn decode<T: for<'a> Deserialize<'a>>(bytes: &[u8]) -> Option<T> {
    match bytes.split_first()? {
        (&VERSION, body) => postcard::from_bytes(body).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_state::{Command, KvCommand, KvOp, KvWrite};

    /// Agents of the previous release send and expect these bytes.
    #[test]
    fn messages_keep_their_wire_format() {
        let write = KvWrite {
            value: "v".into(),
            flags: 7,
        };
        let write = Stamped {
            unix_ms: 5,
            command: Command::Kv(KvCommand {
                key: "k".into(),
                op: KvOp::Set(write),
            }),
        };
        let options = ReadOptions {
            min_index: 300,
            wait: Duration::from_secs(5),
            ..ReadOptions::default()
        };
        let session = Uuid::from_bytes([9; 16]);
        let with_token = Request::WithToken {
            token: Secret("t".into()),
            request: Box::new(Request::Peers),
        };
        let in_datacenter = Request::InDatacenter {
            datacenter: "dc2".into(),
            forwarded: true,
            request: Box::new(Request::ReplicationStatus),
        };
        let requests: [(Request, &[u8]); 6] = [
            (
                Request::Propose(write.encode()),
                b"\x01\x00\x09\x01\x05\x01\x01k\x00\x01v\x07",
            ),
            (
                Request::Read(Query::KvGet { key: "k".into() }, options),
                b"\x01\x01\x01\x01k\x00\xAC\x02\x05\x00\x00",
            ),
            (
                Request::RenewSession(session),
                b"\x01\x09\x10\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09",
            ),
            (Request::ReadIndex { quorum: true }, b"\x01\x0E\x01"),
            (with_token, b"\x01\x15\x01t\x02"),
            (in_datacenter, b"\x01\x10\x03dc2\x01\x1B"),
        ];
        for (request, bytes) in requests {
            assert_eq!(&request.encode()[..], bytes, "{request:?}");
            let decoded = Request::decode(bytes).unwrap();
            assert_eq!(format!("{decoded:?}"), format!("{request:?}"));
        }
        let responses: [(Response, &[u8]); 3] = [
            (
                Response(Ok(Answer::Applied(Outcome::Bool(true)))),
                b"\x01\x00\x00\x01\x01",
            ),
            (Response(Ok(Answer::Done)), b"\x01\x00\x04"),
            (
                Response(Err(Error::NoRoom("x".into()))),
                b"\x01\x01\x08\x01x",
            ),
        ];
        for (response, bytes) in responses {
            assert_eq!(&response.encode()[..], bytes, "{response:?}");
            let decoded = Response::decode(bytes).unwrap();
            assert_eq!(format!("{decoded:?}"), format!("{response:?}"));
        }
    }

    #[test]
    fn request_decoders_do_not_panic_on_any_input() {
        let command = Stamped {
            unix_ms: 5,
            command: Command::SetClusterId(Uuid::from_u128(1)),
        };
        let seeds = [
            Request::Propose(command.encode()).encode().to_vec(),
            Request::Read(Query::KvGet { key: "k".into() }, ReadOptions::default())
                .encode()
                .to_vec(),
            Request::RemovePeer(PeerRef::Id("x".into()))
                .encode()
                .to_vec(),
            Request::SetCa(Box::default()).encode().to_vec(),
            Request::Login(Box::default()).encode().to_vec(),
            Response(Err(Error::NoLeader)).encode().to_vec(),
        ];
        agent_testing::fuzz::run("rpc-call", &seeds, |bytes| {
            let request = match Request::decode(bytes) {
                Err(error) => error.to_string(),
                Ok(Request::Propose(command)) => match Stamped::decode(&command) {
                    Ok(stamped) => variant(&stamped.command),
                    Err(error) => error.to_string(),
                },
                Ok(other) => variant(&other),
            };
            let answer = Response::decode(bytes).map(|Response(result)| variant(&result));
            format!("{request}, {answer:?}")
        });
    }

    /// The variant name in a value's debug output.
    fn variant(value: &impl std::fmt::Debug) -> String {
        let text = format!("{value:?}");
        let end = text.find(|c: char| !c.is_alphanumeric());
        text[..end.unwrap_or(text.len())].to_owned()
    }
}
