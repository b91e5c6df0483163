//! Typed requests. Each type here stands for one [`Request`], and knows which [`Answer`] belongs to it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

use crate::{
    Answer, ClusterHealth, Datacenter, Error, FileReport, FileState, Findings, HashAnswer, PeerRef,
    PoolKeys, ProxyList, ProxyStatus, RaftServer, ReadOptions, Reply, Request, Response,
    ServerActivity, ServerStatus, StateReport, StateRequest, TrafficReport, WriteKind,
};
use agent_acl::login::{self, LoginResponse, OidcMethod, OidcRequest};
use agent_ca::{Signed, Update};
use agent_client::archive::About;
use agent_gossip::{KeyringOp, UserEvent};
use agent_raft::RaftId;
use agent_raft::transport::{self, Pool};
use agent_state::{Outcome, Query, Session, WriteId};
use agent_types::Secret;
use agent_types::coordinate::Coordinate;

/// A request with the type of its result.
pub trait Call: Into<Request> {
    /// The result of a successful request.
    type Output;

    /// The result in an answer; `None` if the answer belongs to another kind of request.
    fn output(answer: Answer) -> Option<Self::Output>;

    /// The result in a response.
    ///
    /// # Errors
    /// The server's error, or [`Error::UNEXPECTED_RESPONSE`] if the answer belongs to another kind of request.
    fn result(response: impl Into<Result<Answer, Error>>) -> Result<Self::Output, Error> {
        Self::output(response.into()?).ok_or(Error::UNEXPECTED_RESPONSE)
    }
}

/// The result of [`Peers`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerAddresses {
    /// Address of the leader, if one is known.
    pub leader: Option<SocketAddr>,
    /// Addresses of the voters.
    pub voters: Vec<SocketAddr>,
}

/// The result of [`Save`].
#[derive(Debug, Clone)]
pub struct SavedSnapshot {
    /// ID for [`SnapshotPiece`].
    pub id: Uuid,
    /// Metadata of the snapshot.
    pub about: About,
    /// Number of pieces.
    pub pieces: u32,
}

/// Sends a request to the server at `address`, without routing or retries.
///
/// # Errors
/// The outer error is that of [`Request::send`]; the inner one is the server's.
pub async fn send<C: Call>(
    call: C,
    pool: &Pool,
    address: SocketAddr,
    timeout: Duration,
) -> Result<Result<C::Output, Error>, transport::Error> {
    let request: Request = call.into();
    let response = request.send(pool, address, timeout).await?;
    Ok(C::result(response))
}

/// Declares a struct that implements [`Call`] for each entry of this form:
///
/// ```text
/// Name { arguments } -> Output {
///     request;
///     answer => output,
/// }
/// ```
macro_rules! calls {
    ($(
        $name:ident $({ $($field:ident: $type:ty),+ })? -> $output:ty {
            $request:expr;
            $($answer:pat => $value:expr,)+
        }
    )+) => {$(
        calls!(@struct $name, stringify!($request), $($($field: $type),+)?);

        impl From<$name> for Request {
            fn from($name { $($($field),+)? }: $name) -> Self {
                $request
            }
        }

        impl Call for $name {
            type Output = $output;

            #[inline]
            fn output(answer: Answer) -> Option<Self::Output> {
                match answer {
                    $($answer => Some($value),)+
                    _ => None,
                }
            }
        }
    )+};
    (@struct $name:ident, $request:expr,) => {
        #[doc = concat!("The typed form of `", $request, "`.")]
        pub struct $name;
    };
    (@struct $name:ident, $request:expr, $($field:ident: $type:ty),+) => {
        #[doc = concat!("The typed form of `", $request, "`.")]
        #[allow(missing_docs, reason = "`Request` documents the arguments")]
        pub struct $name {
            $(pub $field: $type),+
        }
    };
}

// The state.
calls! {
    Propose { command: Bytes } -> Outcome {
        Request::Propose(command);
        Answer::Applied(outcome) => outcome,
    }
    WriteEra -> u64 {
        Request::WriteEra;
        Answer::WriteEra(era) => era,
    }
    Settle { id: WriteId, kind: WriteKind } -> Option<Response> {
        Request::Settle { id, kind };
        Answer::Settled(response) => response.map(|response| *response),
    }
    Read { query: Query, options: ReadOptions } -> Reply {
        Request::Read(query, options);
        Answer::Read(reply) => *reply,
        Answer::Filtered(reply) => Reply { filtered: true, ..*reply },
    }
    ReadIndex { quorum: bool } -> u64 {
        Request::ReadIndex { quorum };
        Answer::ReadIndex(index) => index,
    }
    RenewSession { id: Uuid } -> Option<Arc<Session>> {
        Request::RenewSession(id);
        Answer::Session(session) => session,
    }
    Save { stale: bool } -> SavedSnapshot {
        Request::Save { stale };
        Answer::Saved { id, about, pieces } => SavedSnapshot { id, about, pieces },
    }
    SnapshotPiece { id: Uuid, number: u32 } -> Bytes {
        Request::SnapshotPiece { id, number };
        Answer::Bytes(piece) => piece,
    }
}

// Raft and gossip.
calls! {
    Peers -> PeerAddresses {
        Request::Peers;
        Answer::Peers { leader, voters } => PeerAddresses { leader, voters },
    }
    RaftConfiguration { leader_only: bool } -> (Vec<RaftServer>, u64) {
        Request::RaftConfiguration(leader_only);
        Answer::RaftConfiguration(servers, index) => (servers, index),
    }
    RemovePeer { peer: PeerRef } -> () {
        Request::RemovePeer(peer);
        Answer::Done => (),
    }
    TransferLeader { to: Option<Uuid> } -> () {
        Request::TransferLeader(to);
        Answer::Done => (),
    }
    SilentServers -> Vec<SocketAddr> {
        Request::SilentServers;
        Answer::SilentServers(addresses) => addresses,
    }
    Datacenters -> Vec<Datacenter> {
        Request::Datacenters;
        Answer::Datacenters(datacenters) => datacenters,
    }
    UpdateCoordinate { node: String, coordinate: Coordinate } -> () {
        Request::UpdateCoordinate(node, Box::new(coordinate));
        Answer::Done => (),
    }
    Fire { event: UserEvent } -> () {
        Request::Fire(event);
        Answer::Done => (),
    }
    Keyring { op: KeyringOp, own_only: bool } -> Vec<PoolKeys> {
        Request::Keyring { op, own_only };
        Answer::Keyring(pools) => pools,
    }
}

// The certificate authority and ACLs.
calls! {
    SignLeaf { csr: Bytes } -> Signed {
        Request::SignLeaf(csr);
        Answer::Signed(signed) => *signed,
    }
    SignIntermediate { csr: Bytes } -> Signed {
        Request::SignIntermediate(csr);
        Answer::Signed(signed) => *signed,
    }
    SetCa { update: Update } -> bool {
        Request::SetCa(Box::new(update));
        Answer::Applied(Outcome::Bool(is_applied)) => is_applied,
    }
    TokenRules { secret: Secret } -> agent_acl::TokenRules {
        Request::TokenRules(secret);
        Answer::TokenRules(rules) => rules,
    }
    Login { login: login::Login } -> LoginResponse {
        Request::Login(Box::new(login));
        Answer::LoginResponse(response) => response.decoded(),
    }
    Logout -> () {
        Request::Logout;
        Answer::Done => (),
    }
    OidcMethods -> Vec<OidcMethod> {
        Request::Oidc(Box::new(OidcRequest::Methods));
        Answer::OidcMethods(methods) => methods,
    }
    OidcStart { start: login::OidcStart } -> String {
        Request::Oidc(Box::new(OidcRequest::Start(start)));
        Answer::OidcLoginPage(url) => url,
    }
    OidcCallback { callback: login::OidcCallback } -> LoginResponse {
        Request::Oidc(Box::new(OidcRequest::Callback(callback)));
        Answer::LoginResponse(response) => response.decoded(),
    }
}

// Status and statistics.
calls! {
    Health -> ClusterHealth {
        Request::Health;
        Answer::Health(health) => health,
    }
    Status { catalog: bool } -> ServerStatus {
        Request::Status { catalog };
        Answer::Status(status) => *status,
    }
    ReplicationStatus -> agent_acl::replication::ReplicationStatus {
        Request::ReplicationStatus;
        Answer::ReplicationStatus(status) => *status,
    }
    ReplicationProblems -> crate::ReplicationProblems {
        Request::ReplicationProblems;
        Answer::ReplicationProblems(problems) => problems,
    }
    Proxies { all_servers: bool } -> ProxyList {
        Request::Proxies { all_servers };
        Answer::Proxies(list) => list,
    }
    ReportProxies { agent: String, proxies: Vec<ProxyStatus> } -> () {
        Request::ReportProxies { agent, proxies };
        Answer::Done => (),
    }
    Traffic { all_servers: bool } -> TrafficReport {
        Request::Traffic { all_servers };
        Answer::Traffic(report) => *report,
    }
    Activity { all_servers: bool } -> Vec<ServerActivity> {
        Request::Activity { all_servers };
        Answer::Activity(servers) => servers,
    }
    StateUsage { is_detailed: bool } -> crate::StateUsage {
        Request::StateUsage { is_detailed };
        Answer::StateUsage(usage) => *usage,
    }
    ServerLimits -> crate::ServerLimits {
        Request::ServerLimits;
        Answer::ServerLimits(limits) => limits,
    }
}

// Verification of the state and the files.
calls! {
    VerifyState -> StateReport {
        Request::VerifyState;
        Answer::StateReport(report) => report,
    }
    VerifyFiles -> FileReport {
        Request::VerifyFiles;
        Answer::FileReport(report) => report,
    }
    HashState { to: RaftId, index: u64 } -> HashAnswer {
        Request::StateCheck { to, request: StateRequest::Hash(index) };
        Answer::StateHash(hash) => hash,
    }
    StateFindings { to: RaftId } -> Findings {
        Request::StateCheck { to, request: StateRequest::Findings };
        Answer::StateFindings(findings) => findings,
    }
    StateCheckFinished { to: RaftId } -> Findings {
        Request::StateCheck { to, request: StateRequest::Finished };
        Answer::StateFindings(findings) => findings,
    }
    VerifyServerFiles { to: RaftId } -> FileState {
        Request::StateCheck { to, request: StateRequest::VerifyFiles };
        Answer::FileState(state) => state,
    }
}
