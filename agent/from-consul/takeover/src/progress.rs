//! Asks the server port of a host whether Consul or this agent listens there, and how far the takeover has progressed.
//!
//! Consul logs an error for each request that it does not understand, and clients that wait for a takeover poll for days. So a
//! client first opens a connection and closes it without sending anything. Consul ignores that, whereas this agent responds with
//! a [`Greeting`].
//!
//! The request has `MAGIC`, a byte that says whether TLS follows, the server's node ID and a nonce. The response has the
//! [`Progress`] as JSON, with an HMAC for each gossip key of the server.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use ring::hmac;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;
use uuid::Uuid;

use super::plan::Server;
use agent_config::Config;
use agent_env::{BoxStream, Env, text_file};
use agent_tls::Tls;
use agent_types::GossipKey;

pub(super) const MAGIC: &[u8; 8] = b"takeask1";

/// Time limit for a response. A slower server counts as not responding.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(2);

/// The takeover progress of a server on which this agent has replaced Consul.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// ID of the new cluster.
    pub cluster: Uuid,
    /// Whether the server has a leader, and has applied Consul's data.
    pub is_serving: bool,
}

/// A server's response to a connection on which nothing is sent. It is cheap to get, and not authenticated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Greeting {
    /// No response: the server is Consul.
    Consul,
    /// `MAGIC` and 0: this agent, without a leader.
    Waiting,
    /// `MAGIC` and 1: this agent, with a leader and the data.
    Serving,
}

/// What runs on the host of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seen {
    /// The host runs Consul.
    Consul,
    /// This agent, with the expected node ID and credentials.
    Agent(Progress),
    /// No response, or one that cannot be verified, for this reason.
    Unknown(String),
}

#[derive(Serialize, Deserialize)]
struct Response {
    progress: Progress,
    signatures: Vec<Vec<u8>>,
}

impl Seen {
    /// Whether the new cluster has a leader and the data.
    pub fn is_serving(&self) -> bool {
        self.serving_cluster().is_some()
    }

    /// The ID of the new cluster, if it has a leader and the data.
    pub fn serving_cluster(&self) -> Option<Uuid> {
        match self {
            Self::Agent(progress) => progress.is_serving.then_some(progress.cluster),
            Self::Consul | Self::Unknown(_) => None,
        }
    }
}

/// Connects to a server port without sending anything.
pub async fn greeting(env: &Env, address: SocketAddr) -> io::Result<Greeting> {
    let exchange = async {
        let mut stream = env.net.connect(address).await?;
        stream.shutdown().await?;

        let mut greeting = Vec::new();
        let mut stream = stream.take(MAGIC.len() as u64 + 1);
        stream.read_to_end(&mut greeting).await?;
        Ok(match greeting.strip_prefix(MAGIC) {
            None => Greeting::Consul,
            Some([1]) => Greeting::Serving,
            Some(_) => Greeting::Waiting,
        })
    };
    timeout(RESPONSE_TIME_MAX, exchange).await?
}

/// Asks what runs on a server's host, and authenticates the response with the TLS settings and the gossip keys of `config`.
pub async fn see(env: &Env, config: &Config, server: &Server) -> Seen {
    let seen = async {
        if greeting(env, server.address).await? == Greeting::Consul {
            return Ok::<_, io::Error>(Seen::Consul);
        }
        let progress = timeout(RESPONSE_TIME_MAX, ask(env, config, server)).await??;
        Ok(Seen::Agent(progress))
    };
    seen.await
        .unwrap_or_else(|error| Seen::Unknown(error.to_string()))
}

async fn ask(env: &Env, config: &Config, server: &Server) -> io::Result<Progress> {
    let tls = Tls::load(config).map_err(io::Error::other)?;
    let mut stream = env.net.connect(server.address).await?;
    let head = [&MAGIC[..], &[u8::from(tls.verifies_servers())]].concat();
    stream.write_all(&head).await?;
    let mut stream = tls.secure(stream).await?;

    let challenge = [server.id, env.random.uuid()]
        .map(Uuid::into_bytes)
        .concat();
    stream.write_all(&challenge).await?;
    stream.flush().await?;
    let mut bytes = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut bytes).await?;

    let response: Option<Response> = serde_json::from_slice(&bytes)?;
    let response = response.ok_or_else(|| io::Error::other("the server has another node ID"))?;
    let message = signed_message(&challenge, response.progress);
    let has_signed = |key| {
        let mut signatures = response.signatures.iter();
        signatures.any(|signature| hmac::verify(key, &message, signature).is_ok())
    };
    let keys = gossip_keys(config)?;
    if keys.is_empty() || keys.iter().any(has_signed) {
        Ok(response.progress)
    } else {
        Err(io::Error::other(
            "the server has none of this host's gossip keys",
        ))
    }
}

/// Responds to a request whose `MAGIC` has been read.
pub(super) async fn respond(
    mut stream: BoxStream,
    config: &Config,
    tls: &Tls,
    node_id: Uuid,
    progress: Progress,
) -> io::Result<()> {
    if stream.read_u8().await? != 0 {
        stream = tls.accept_rpc(stream).await?.0;
    }
    let mut challenge = [0; 2 * size_of::<Uuid>()];
    stream.read_exact(&mut challenge).await?;

    let mut response = None;
    if challenge.starts_with(node_id.as_bytes()) {
        let message = signed_message(&challenge, progress);
        let sign = |key| hmac::sign(key, &message).as_ref().to_vec();
        let keys = gossip_keys(config)?;
        response = Some(Response {
            progress,
            signatures: keys.iter().map(sign).collect(),
        });
    }

    let bytes = serde_json::to_vec(&response)?;
    let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
    stream.write_u16(length).await?;
    stream.write_all(&bytes).await?;
    stream.shutdown().await
}

fn signed_message(challenge: &[u8], progress: Progress) -> Vec<u8> {
    let is_serving = [u8::from(progress.is_serving)];
    [MAGIC, challenge, progress.cluster.as_bytes(), &is_serving].concat()
}

/// The keys of the LAN pool. As in gossip, the keyring file takes precedence over `encrypt`.
fn gossip_keys(config: &Config) -> io::Result<Vec<hmac::Key>> {
    let for_hmac = |key: &GossipKey| hmac::Key::new(hmac::HMAC_SHA256, key.bytes());
    let file = config.data_dir.join("serf/local.keyring");
    if !config.encryption.keyring_file || !file.exists() {
        return Ok(config.encryption.key.iter().map(for_hmac).collect());
    }

    let text = text_file::read(&file).map_err(io::Error::other)?;
    // Discard the parser's error, because it may quote a key.
    let keys: Vec<GossipKey> = serde_json::from_str(&text)
        .map_err(|_| io::Error::other(format!("{} is damaged", file.display())))?;
    Ok(keys.iter().map(for_hmac).collect())
}
