//! The queries that `agent takeover` sends to the local Consul agent. None of them needs a quorum.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::Error;
use crate::manual::raft_of;
use agent_client::api::{self, Request};
use agent_client::archive::ARCHIVE_BYTES_MAX;
use agent_client::{Client, MemberStatus};
use agent_data_dir::consul_snapshot::{self, ConsulSnapshot};
use agent_takeover::plan::{Plan, Server};
use agent_takeover::{self as takeover, FORMER};

/// Timeout for downloading a snapshot.
const SNAPSHOT_TIME_MAX: Duration = Duration::from_secs(600);

/// A running Consul agent whose data directory is on this machine.
pub(crate) struct Consul {
    pub(crate) client: Client,
    /// The response of `/v1/agent/self`.
    pub(crate) about: Value,
    id: Uuid,
    pub(crate) node: String,
    pub(crate) is_server: bool,
    /// The primary datacenter, if the agent is in another one.
    pub(crate) primary: Option<String>,
    pub(crate) directory: PathBuf,
}

/// The state of Raft on a server.
pub(crate) struct RaftState {
    is_leader: bool,
    term: u64,
    pub(crate) commit_index: u64,
    pub(crate) last_index: u64,
}

/// A server in the Raft configuration.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Peer {
    #[serde(rename = "ID")]
    pub(crate) id: Uuid,
    pub(crate) node: String,
    pub(crate) voter: bool,
    address: SocketAddr,
    leader: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Member {
    name: String,
    addr: IpAddr,
    port: u16,
    status: MemberStatus,
    tags: Value,
}

/// The Consul agents other than this datacenter's servers.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outsiders {
    /// The servers of each other datacenter.
    pub(crate) datacenters: BTreeMap<String, Vec<IpAddr>>,
    /// Whether Consul exits if it cannot join those servers.
    pub(crate) must_join_wan: bool,
    /// The clients of this datacenter, including failed ones, by node name.
    pub(crate) clients: BTreeMap<String, IpAddr>,
}

impl Consul {
    /// Queries the agent's identity. `given` overrides the data directory that the agent reports.
    pub(crate) async fn find(client: Client, given: Option<&Path>) -> Result<Self, Error> {
        let own = send(&client, api::agent::self_()).await?;
        let text = |block: &str, key: &str| own[block][key].as_str().unwrap_or_default();
        let node = text("Config", "NodeName");
        let id = text("Config", "NodeID");
        if is_this_agent(&client).await {
            let text = format!("{node} does not run Consul any more: see 'agent status'.");
            return Err(Error::Refused(text));
        }
        let directory = given.unwrap_or_else(|| Path::new(text("DebugConfig", "DataDir")));
        let is_own = match agent_env::bounded_file::read_to_string(directory.join("node-id")) {
            Ok(stored) => stored.trim().eq_ignore_ascii_case(id),
            // Accept a missing `node-id` file, because Consul does not write it if the node ID is set in its configuration.
            Err(error) => {
                error.kind() == std::io::ErrorKind::NotFound && directory.join("serf").exists()
            }
        };
        let (Ok(id), true) = (id.parse::<Uuid>(), is_own) else {
            return Err(Error::Refused(format!(
                "Cannot find the node ID of {node} in {}. Run this command on the machine of {node}, as the agent's user or as root; -data-dir gives another path. If Consul's configuration sets node_id, delete the outdated file node-id there.",
                directory.display()
            )));
        };
        let primary = text("DebugConfig", "PrimaryDatacenter");
        let is_secondary = !primary.is_empty() && primary != text("Config", "Datacenter");
        Ok(Self {
            client,
            id,
            node: node.to_owned(),
            is_server: own["Config"]["Server"] == true,
            primary: is_secondary.then(|| primary.to_owned()),
            directory: std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned()),
            about: own,
        })
    }

    /// Builds the takeover plan from this server's current view of the cluster.
    pub(crate) async fn plan(&self) -> Result<Plan, Error> {
        if takeover::has_former_raft(&self.directory) {
            return Err(Error::Refused(format!(
                "{} has Raft data from an earlier takeover: move it elsewhere first.",
                self.directory.join(FORMER).display()
            )));
        }
        let members = self.living_members().await?;
        let mut leader = None;
        let mut followers = Vec::new();
        let mut non_voters = Vec::new();

        for peer in self.peers().await? {
            let member = members.iter().find(|member| member.name == peer.node);
            let Some(member) = member else {
                return Err(Error::Refused(format!(
                    "Server {} ({}) is not alive, or the token may not see it: start it, or remove it with 'consul force-leave'.",
                    peer.node, peer.address
                )));
            };
            let server = Server {
                id: peer.id,
                name: peer.node,
                address: peer.address,
                gossip: SocketAddr::new(member.addr, member.port),
            };
            non_voters.extend((!peer.voter).then_some(peer.id));
            if peer.leader {
                leader = Some(server);
            } else {
                followers.push(server);
            }
        }
        followers.sort_by_key(|server| server.id);
        let raft = self.raft().await?;
        if raft_of(&self.directory)?.term()? != raft.term {
            return Err(electing());
        }
        let leader = leader.filter(|leader| (leader.id == self.id) == raft.is_leader);
        Ok(Plan {
            own: self.id,
            leader: leader.ok_or_else(electing)?,
            followers,
            term: raft.term,
            non_voters,
            saved: None,
            fenced_by: Vec::new(),
            has_formed: false,
        })
    }

    /// The alive servers that are visible to the token.
    pub(crate) async fn servers(&self) -> Result<Vec<Server>, Error> {
        let server = |member: Member| {
            let tag = |name: &str| member.tags[name].as_str();
            tag("role").filter(|role| *role == "consul")?;
            Some(Server {
                id: tag("id")?.parse().ok()?,
                address: SocketAddr::new(member.addr, tag("port")?.parse().ok()?),
                gossip: SocketAddr::new(member.addr, member.port),
                name: member.name,
            })
        };
        Ok(self
            .living_members()
            .await?
            .into_iter()
            .filter_map(server)
            .collect())
    }

    /// Returns the gossip addresses of the alive clients by name, and all agents other than this datacenter's servers.
    pub(crate) async fn clients_and_outsiders(
        &self,
        datacenter: &str,
    ) -> Result<(BTreeMap<String, SocketAddr>, Outsiders), Error> {
        let lan: Vec<Member> = send(&self.client, api::agent::members().returning()).await?;
        let mut alive = BTreeMap::new();
        let mut clients = BTreeMap::new();
        for member in lan
            .into_iter()
            .filter(|member| member.tags["role"] == "node")
        {
            if member.status == MemberStatus::Alive {
                alive.insert(
                    member.name.clone(),
                    SocketAddr::new(member.addr, member.port),
                );
            }
            clients.insert(member.name, member.addr);
        }

        // The response is null if the WAN port is disabled.
        let wan: Option<Vec<Member>> =
            send(&self.client, api::agent::members_wan().returning()).await?;
        let mut datacenters: BTreeMap<String, Vec<IpAddr>> = BTreeMap::new();
        let servers = wan.iter().flatten();
        for server in servers.filter(|server| server.status != MemberStatus::Left) {
            if let Some(name) = server.tags["dc"]
                .as_str()
                .filter(|name| *name != datacenter)
            {
                datacenters
                    .entry(name.to_owned())
                    .or_default()
                    .push(server.addr);
            }
        }

        let attempts_max = self.about["DebugConfig"]["RetryJoinMaxAttemptsWAN"].as_u64();
        let outsiders = Outsiders {
            must_join_wan: has_start_join(&self.about, "WAN") || attempts_max > Some(0),
            datacenters,
            clients,
        };
        Ok((alive, outsiders))
    }

    async fn living_members(&self) -> Result<Vec<Member>, Error> {
        let mut members: Vec<Member> =
            send(&self.client, api::agent::members().returning()).await?;
        members.retain(|member| member.status == MemberStatus::Alive);
        Ok(members)
    }

    pub(crate) async fn peers(&self) -> Result<Vec<Peer>, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Configuration {
            servers: Vec<Peer>,
        }
        let request = api::raft::configuration()
            .stale()
            .returning::<Configuration>();
        Ok(send(&self.client, request).await?.servers)
    }

    pub(crate) async fn raft(&self) -> Result<RaftState, Error> {
        let own = send(&self.client, api::agent::self_()).await?;
        let raft = &own["Stats"]["raft"];
        let number = |name: &str| {
            let number = raft[name]
                .as_str()
                .and_then(|text| text.parse::<u64>().ok());
            number.ok_or_else(|| Error::Refused(format!("Consul does not report its Raft {name}")))
        };
        Ok(RaftState {
            is_leader: raft["state"] == "Leader",
            term: number("term")?,
            commit_index: number("commit_index")?,
            last_index: number("last_log_index")?,
        })
    }

    /// Downloads a snapshot of this server's applied state. Returns the archive and the converted snapshot.
    pub(crate) async fn snapshot(&self) -> Result<(Bytes, ConsulSnapshot), Error> {
        let archive = download_snapshot(&self.client).await?;
        let snapshot = consul_snapshot::read(&archive)
            .map_err(Error::because("Error converting Consul's snapshot"))?;
        Ok((archive, snapshot))
    }
}

/// The name of the local node, if it runs this agent instead of Consul.
pub(crate) async fn swapped_node(client: &Client) -> Result<Option<String>, Error> {
    let own = send(client, api::agent::self_()).await?;
    let node = own["Config"]["NodeName"].as_str().unwrap_or_default();
    Ok(is_this_agent(client).await.then(|| node.to_owned()))
}

/// Whether the local agent is this product, detected by an endpoint that Consul lacks. The agent must already have responded to
/// `/v1/agent/self`.
async fn is_this_agent(client: &Client) -> bool {
    let ready = client.response_to(&api::agent::ready()).await;
    ready.is_ok_and(|response| response.status != StatusCode::NOT_FOUND)
}

/// Whether Consul exits if its first join of the `LAN` or `WAN` pool fails, which is the case if it reports `StartJoinAddrs`.
/// Consul versions that retry the join do not report that field.
pub(crate) fn has_start_join(about: &Value, pool: &str) -> bool {
    about["DebugConfig"][format!("StartJoinAddrs{pool}")][0].is_string()
}

pub(crate) async fn download_snapshot(client: &Client) -> Result<Bytes, Error> {
    let client = client
        .with_timeout(SNAPSHOT_TIME_MAX)
        .with_answer_bytes_max(ARCHIVE_BYTES_MAX);
    let response = client.execute(&api::snapshot::save().stale()).await;
    Ok(response
        .map_err(Error::because("Error taking a snapshot of Consul"))?
        .body)
}

fn electing() -> Error {
    Error::Refused(
        "Consul has no stable leader: try again when 'consul operator raft list-peers' shows one."
            .to_owned(),
    )
}

async fn send<T: DeserializeOwned>(client: &Client, request: Request<T>) -> Result<T, Error> {
    let found = client.send(&request).await;
    found.map_err(Error::because("Error querying Consul"))
}
