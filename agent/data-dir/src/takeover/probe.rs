//! Asks a former follower of Consul whether it waits for the data of a takeover.
//!
//! The request goes to the server port without TLS, because `agent takeover save` has no server certificate. It names the
//! new cluster and the node, and the response is the node's Raft ID. A server responds only until it has data.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures::future::join_all;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::Error;
use super::plan::{Plan, Server};
use agent_env::{BoxStream, Env};
use agent_raft::{PeerNode, RaftId};

/// Begins the request and the response. Neither TLS nor the server protocols of Consul and this agent begin with a `t`.
const MAGIC: &[u8; 8] = b"takeover";

/// How long the followers may take to start.
const START_TIME_MAX: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Waits until all followers of the plan respond, and returns them as Raft peers.
pub async fn waiting_followers(
    env: &Env,
    plan: &Plan,
) -> Result<BTreeMap<RaftId, PeerNode>, Error> {
    let responses = plan.followers.iter().map(|server| {
        timeout(START_TIME_MAX, async move {
            loop {
                match ask(env, plan.cluster(), server).await {
                    Ok(raft_id) => return raft_id,
                    Err(_) => sleep(RETRY_PAUSE).await,
                }
            }
        })
    });
    let (mut peers, mut missing) = (BTreeMap::new(), Vec::new());
    for (server, response) in plan.followers.iter().zip(join_all(responses).await) {
        match response {
            Ok(raft_id) => drop(peers.insert(raft_id, peer(server))),
            Err(_) => missing.push(format!("{} ({})", server.name, server.address)),
        }
    }
    if missing.is_empty() {
        Ok(peers)
    } else {
        Err(Error::NotWaiting(missing.join(", ")))
    }
}

/// Responds if the connection is a probe. Returns any other connection, with nothing consumed.
pub async fn intercept(
    stream: BoxStream,
    cluster: Uuid,
    node_id: Uuid,
    raft_id: RaftId,
) -> io::Result<Option<BoxStream>> {
    let mut stream = BufReader::new(stream);
    if stream.fill_buf().await?.first() != MAGIC.first() {
        return Ok(Some(Box::new(stream)));
    }
    let expected = request(cluster, node_id);
    let mut received = vec![0; expected.len()];
    stream.read_exact(&mut received).await?;
    if received == expected {
        stream
            .write_all(&[*MAGIC, raft_id.to_be_bytes()].concat())
            .await?;
        stream.flush().await?;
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
