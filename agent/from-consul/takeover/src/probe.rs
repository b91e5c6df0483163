//! Asks a former Consul follower, which now runs this agent, whether it is waiting for the data of a takeover.
//!
//! The request goes to the server port without TLS, because `agent takeover save` has no server certificate. It names the
//! new cluster and the node, and the response is the node's Raft ID. A server responds only until it has data.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::Error;
use super::consul_raft::BOLT_DB;
use super::plan::{Plan, Server, blocks_quorum};
use super::progress::{self, Progress};
use agent_config::Config;
use agent_data_dir::RAFT;
use agent_env::{BoxStream, Env};
use agent_raft::{PeerNode, RaftId};
use agent_tls::Tls;

/// Prefix of the request and the response. It is unambiguous, because neither TLS nor the server protocol of Consul or of this
/// agent begins with a `t`.
const MAGIC: &[u8; 8] = b"takeover";

/// How long the followers may take to start.
const START_TIME_MAX: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The information that a server reports about itself after this agent has replaced Consul on it.
pub struct Responder {
    /// The server's node ID.
    pub node_id: Uuid,
    /// The server's Raft ID, while it waits for Consul's data.
    pub waiting_as: Option<RaftId>,
    /// The state of the server's new cluster.
    pub progress: Progress,
}

/// Waits until all followers of the plan respond, and returns them as Raft peers.
pub async fn waiting_followers(
    env: &Env,
    plan: &Plan,
) -> Result<BTreeMap<RaftId, PeerNode>, Error> {
    let responses = plan
        .followers
        .iter()
        .map(|server| wait_for(env, plan, server));
    let mut peers = BTreeMap::new();
    let mut missing = Vec::new();
    for (server, response) in plan.followers.iter().zip(join_all(responses).await) {
        match response {
            Some(raft_id) => drop(peers.insert(raft_id, peer(server))),
            None => missing.push(format!("{} ({})", server.name, server.address)),
        }
    }
    if missing.is_empty() {
        Ok(peers)
    } else {
        Err(Error::NotWaiting(missing.join(", ")))
    }
}

/// Whether the remaining Consul servers have lost their quorum, because enough other voters now run this agent and wait for the
/// data.
pub(super) async fn others_block_elections(env: &Env, plan: &Plan) -> bool {
    let voters = plan.servers().count() - plan.non_voters.len();
    let others = plan.followers.iter();
    let others =
        others.filter(|server| server.id != plan.own && !plan.non_voters.contains(&server.id));
    let mut pending: FuturesUnordered<_> =
        others.map(|server| wait_for(env, plan, server)).collect();

    let mut waiting = 0;
    while !blocks_quorum(waiting, voters) && blocks_quorum(waiting + pending.len(), voters) {
        waiting += usize::from(pending.next().await.flatten().is_some());
    }
    blocks_quorum(waiting, voters)
}

async fn wait_for(env: &Env, plan: &Plan, server: &Server) -> Option<RaftId> {
    let response = async {
        loop {
            match ask(env, plan.cluster(), server).await {
                Ok(raft_id) => return raft_id,
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    };
    timeout(START_TIME_MAX, response).await.ok()
}

/// Whether the server with this data directory has replaced Consul, and therefore responds to probes.
pub fn is_expected(env: &Env, directory: &Path) -> bool {
    env.disk.exists(&directory.join(RAFT).join(BOLT_DB))
}

/// Responds if the connection is a probe or a [`progress`] request. Returns any other connection, with nothing consumed.
pub async fn intercept(
    stream: BoxStream,
    config: &Config,
    tls: &Tls,
    own: impl FnOnce() -> Responder,
) -> io::Result<Option<BoxStream>> {
    // Buffer a single byte, to peek at it. Later, larger reads bypass the buffer.
    let mut stream = BufReader::with_capacity(1, stream);
    match stream.fill_buf().await?.first() {
        None => {
            let greeting = [&progress::MAGIC[..], &[own().progress.is_serving.into()]].concat();
            return stream.write_all(&greeting).await.map(|()| None);
        }
        Some(first) if *first != MAGIC[0] => return Ok(Some(Box::new(stream))),
        Some(_) => {}
    }

    let magic = stream.read_u64().await?.to_be_bytes();
    let own = own();
    if magic == *progress::MAGIC {
        progress::respond(Box::new(stream), config, tls, own.node_id, own.progress).await?;
    } else if let Some(raft_id) = own.waiting_as {
        let mut ids = [0; 2 * size_of::<Uuid>()];
        stream.read_exact(&mut ids).await?;
        if [&magic[..], &ids].concat() == request(own.progress.cluster, own.node_id) {
            stream
                .write_all(&[*MAGIC, raft_id.to_be_bytes()].concat())
                .await?;
            stream.flush().await?;
        }
    }
    Ok(None)
}

pub(super) fn peer(server: &Server) -> PeerNode {
    PeerNode {
        node_id: server.id,
        name: server.name.clone(),
        addr: server.address,
    }
}

pub(super) async fn ask(env: &Env, cluster: Uuid, server: &Server) -> io::Result<RaftId> {
    let mut stream = env.net.connect(server.address).await?;
    stream.write_all(&request(cluster, server.id)).await?;
    stream.flush().await?;
    if stream.read_u64().await?.to_be_bytes() != *MAGIC {
        return Err(io::ErrorKind::InvalidData.into());
    }
    stream.read_u64().await
}

fn request(cluster: Uuid, node_id: Uuid) -> Vec<u8> {
    [&MAGIC[..], cluster.as_bytes(), node_id.as_bytes()].concat()
}
