//! Parses the JSON of an agent's HTTP API into [`Answers`].

use agent_types::alarm;
use agent_types::formats::Formats;
use agent_types::repair::{self, Repair};
use operator_api::agent::Address;
use serde::Deserialize;
use serde_json::Value;
use uuid::Uuid;

use super::{Answers, GossipMember, GossipStatus, Peer, QuotaUse, Raft, RaftRole};
use operator_api::agent::api::agent::{MEMBERS_PATH, SELF_PATH};
use operator_api::agent::api::raft::CONFIGURATION_PATH;
use operator_api::names;

/// Error for a response that is not a valid agent response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the response to {path} is not a valid agent response: {problem}")]
pub struct Unreadable {
    /// Path of the request.
    pub path: &'static str,
    /// What is wrong with the response.
    pub problem: String,
}

/// Default port for a server that has no `port` tag.
const SERVER_PORT: u16 = 8300;

/// Entry of `/v1/agent/members`, and `Member` of `/v1/agent/self`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Member {
    name: String,
    #[serde(default)]
    addr: String,
    #[serde(default)]
    port: u16,
    #[serde(default)]
    tags: std::collections::BTreeMap<String, String>,
    #[serde(default)]
    status: u8,
}

impl Member {
    fn cluster(&self) -> Option<Uuid> {
        // Ignore a server's `member_of` tag: a new server has it too, but only belongs to the cluster once it has the cluster's
        // data.
        let tag = if self.server() {
            "cluster"
        } else {
            "member_of"
        };
        self.tags.get(tag)?.parse().ok()
    }

    fn server(&self) -> bool {
        self.tags.get("role").is_some_and(|role| role == "consul")
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Configuration {
    servers: Vec<Server>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Server {
    #[serde(rename = "ID")]
    id: String,
    #[serde(default)]
    node: String,
    #[serde(default)]
    address: String,
    voter: bool,
}

fn last_repair(own: &Value) -> Option<Repair> {
    let block = Deserialize::deserialize(&own["Stats"][repair::INFO_BLOCK]).ok()?;
    Repair::from_info(&block)
}

/// Parses the responses to `/v1/agent/self`, `/v1/agent/members` and
/// `/v1/operator/raft/configuration`. The last one is absent for a client, or if the server knows
/// no configuration.
///
/// # Errors
/// A response has an unexpected format, which means that another program listens at the agent's address. The first such response
/// is reported.
pub fn answers(
    own: &Value,
    members: &Value,
    configuration: Option<&Value>,
) -> Result<Answers, Unreadable> {
    let unreadable = |path, problem: serde_json::Error| Unreadable {
        path,
        problem: problem.to_string(),
    };

    let member = Member::deserialize(&own["Member"]).map_err(|e| unreadable(SELF_PATH, e))?;
    let all = Vec::<Member>::deserialize(members).map_err(|e| unreadable(MEMBERS_PATH, e))?;
    let configuration = configuration.map(Configuration::deserialize).transpose();
    let configuration = configuration.map_err(|e| unreadable(CONFIGURATION_PATH, e))?;
    let servers = configuration.unwrap_or_default().servers;

    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let port: Option<u16> = member.tags.get("port").and_then(|port| port.parse().ok());
    Ok(Answers {
        node_id: text(&own["Config"]["NodeID"]),
        version: agent_version(own),
        address: Address::host_and_port(&member.addr, port.unwrap_or(SERVER_PORT)),
        cluster: member.cluster(),
        raft: if member.server() {
            Some(raft(&own["Stats"]["raft"])?)
        } else {
            None
        },
        members: all.into_iter().map(seen).collect(),
        last_repair: last_repair(own),
        peers: servers.into_iter().map(peer).collect(),
        tls_files: tls_files(own),
        live_settings: live_settings(own),
        // A newer agent may write versions that this operator cannot read.
        formats: Formats::deserialize(&own["Stats"]["formats"]).unwrap_or_default(),
        alarms: Deserialize::deserialize(&own["Stats"][alarm::INFO_BLOCK]).unwrap_or_default(),
        quota: quota_use(&own["Stats"]["state"]),
        ..Answers::default()
    })
}

fn quota_use(state: &Value) -> Option<QuotaUse> {
    let bytes = |name: &str| state[name].as_str()?.parse::<u64>().ok();
    let is_reached = bytes("bytes")? >= bytes("quota_bytes")?;
    Some(if state["near_quota"] != "true" {
        QuotaUse::Low
    } else if is_reached && state["quota_enforced"] == "true" {
        QuotaUse::Full
    } else {
        QuotaUse::High
    })
}

/// The agent's own version, from `/v1/agent/self`. `Config.Version` is not used: it holds the compatible Consul version.
fn agent_version(own: &Value) -> String {
    let build = own["Stats"]["build"]["version_metadata"].as_str();
    let version = build.and_then(|build| build.strip_prefix("agent "));
    version.unwrap_or_default().to_owned()
}

/// Digest of the certificates that an agent uses, from `/v1/agent/self`. Empty if it has none.
pub fn tls_files(own: &Value) -> String {
    let digest = own["Stats"]["tls"]["files_sha256"].as_str();
    digest.unwrap_or_default().to_owned()
}

/// Hash of the live settings that an agent uses, from `/v1/agent/self` or its node in the catalog.
pub fn live_settings(node: &Value) -> String {
    let hash = node["Meta"][names::LIVE_SETTINGS].as_str();
    hash.unwrap_or_default().to_owned()
}

fn seen(member: Member) -> GossipMember {
    GossipMember {
        address: Address::host_and_port(&member.addr, member.port),
        // These are Serf's status codes. To be safe, 0 ("none") and unknown codes count as failed.
        status: match member.status {
            1 => GossipStatus::Alive,
            2 => GossipStatus::Leaving,
            3 => GossipStatus::Left,
            _ => GossipStatus::Failed,
        },
        server: member.server(),
        bootstrap: member.tags.contains_key("bootstrap"),
        cluster: member.cluster(),
        name: member.name,
    }
}

fn peer(server: Server) -> Peer {
    // Consul's placeholder for a server that is not in the catalog yet.
    let name = if server.node == "(unknown)" {
        String::new()
    } else {
        server.node
    };
    Peer {
        name,
        node_id: server.id,
        address: server.address,
        voter: server.voter,
    }
}

/// Parses `Stats.raft`. All values are strings, as in `info`.
fn raft(stats: &Value) -> Result<Raft, Unreadable> {
    let unreadable = |problem| Unreadable {
        path: SELF_PATH,
        problem,
    };
    let text = |key: &'static str| {
        let problem = format!("Stats.raft has no {key}");
        stats[key].as_str().ok_or(unreadable(problem))
    };
    let number = |key: &'static str| {
        let value = text(key)?;
        let problem = format!("Stats.raft.{key} is \"{value}\"");
        value.parse::<u64>().map_err(|_| unreadable(problem))
    };

    let role = match text("state")? {
        "Leader" => RaftRole::Leader,
        "Candidate" => RaftRole::Candidate,
        "Shutdown" => RaftRole::Shutdown,
        _ => RaftRole::Follower,
    };
    Ok(Raft {
        role,
        term: number("term")?,
        num_peers: number("num_peers")?,
        raft_id: stats["raft_id"].as_str().unwrap_or_default().to_owned(),
        configuration_index: number("latest_configuration_index")?,
        last_log_term: number("last_log_term")?,
        last_log_index: number("last_log_index")?,
        commit_index: number("commit_index")?,
        joint_voters: ["voters_outgoing", "voters_incoming"]
            .into_iter()
            .filter_map(|key| stats[key].as_str())
            .map(|ids| ids.split(',').map(str::to_owned).collect())
            .collect(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn own() -> Value {
        json!({
            "Config": {"NodeName": "a", "NodeID": "0e3c", "Version": "1.19.0", "Server": true},
            "Member": {"Name": "a", "Addr": "127.0.0.1", "Port": 8301, "Status": 1,
                "Tags": {"role": "consul", "port": "8300", "bootstrap": "1", "cluster": "6f0b0b4e-6f77-4b8b-9a3b-0d8f0a1c2d3e"}},
            "Stats": {"build": {"version": "1.19.0", "version_metadata": "agent 0.7.0"},
                "raft": {"state": "Leader", "term": "2", "num_peers": "0", "last_log_index": "7", "commit_index": "7",
                    "raft_id": "18446744073709551615", "last_log_term": "1",
                    "latest_configuration_index": "5", "voters_outgoing": "0e3c,77", "voters_incoming": "0e3c"}},
        })
    }

    #[test]
    fn parses_the_responses_of_a_server() {
        let members = json!([own()["Member"], {"Name": "b", "Addr": "fd00::2", "Port": 8301, "Status": 3, "Tags": {"role": "node"}}]);
        let configuration = json!({"Servers": [{"ID": "0e3c", "Node": "(unknown)", "Address": "127.0.0.1:8300", "Leader": true, "Voter": true}]});
        let read = answers(&own(), &members, Some(&configuration)).unwrap();
        assert_eq!(
            (read.node_id.as_str(), read.address.as_str()),
            ("0e3c", "127.0.0.1:8300")
        );
        assert_eq!(read.version, "0.7.0");
        assert_eq!(
            read.raft,
            Some(Raft {
                role: RaftRole::Leader,
                term: 2,
                num_peers: 0,
                raft_id: "18446744073709551615".into(),
                configuration_index: 5,
                last_log_term: 1,
                last_log_index: 7,
                commit_index: 7,
                joint_voters: vec![vec!["0e3c".into(), "77".into()], vec!["0e3c".into()]],
            })
        );
        assert!(read.cluster.is_some() && read.sees_alive("A"));
        assert_eq!(
            read.member("b").map(|b| (b.status, b.server, b.bootstrap)),
            Some((GossipStatus::Left, false, false))
        );
        let addresses = read.members.iter().map(|member| member.address.as_str());
        assert!(addresses.eq(["127.0.0.1:8301", "[fd00::2]:8301"]));
        assert_eq!(
            read.peers,
            [Peer {
                name: String::new(),
                node_id: "0e3c".into(),
                address: "127.0.0.1:8300".into(),
                voter: true
            }]
        );
    }

    #[test]
    fn parses_the_alarms_and_the_cluster_id_of_a_client() {
        let mut own = own();
        let id = Uuid::from_u128(7);
        own["Member"]["Tags"] = json!({"role": "node", "member_of": id});
        own["Stats"]["alarms"] = json!({"foreign_cluster.b": "Text."});
        let read = answers(&own, &json!([]), None).unwrap();
        assert_eq!(read.cluster, Some(id));
        assert_eq!(read.raft, None, "a client has no Raft");
        assert_eq!(read.alarms["foreign_cluster.b"], "Text.");
        own["Member"]["Tags"]["role"] = json!("consul");
        assert_eq!(answers(&own, &json!([]), None).unwrap().cluster, None);
    }

    #[test]
    fn parses_the_formats_that_a_server_uses() {
        let mut own = own();
        let read = |own: &Value| answers(own, &json!([]), None).unwrap().formats;
        assert!(read(&own).is_empty());
        own["Stats"]["formats"] = json!({"raft_log": "1", "rpc": "2-3"});
        let formats = read(&own);
        assert_eq!(formats.len(), 2);
        assert_eq!(formats["rpc"].to_string(), "2-3");
    }

    #[test]
    fn parses_the_live_settings_hash_from_node_metadata() {
        let mut own = own();
        let read = |own: &Value| answers(own, &json!([]), None).unwrap().live_settings;
        assert_eq!(read(&own), "");
        own["Meta"] = json!({"operator-live-settings": "0123456789", "rack": "r1"});
        assert_eq!(read(&own), "0123456789");
    }

    #[test]
    fn an_invalid_response_is_an_error_that_names_the_request() {
        let error = answers(&json!({"hello": "world"}), &json!([]), None).unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("the response to /v1/agent/self is not a valid agent response"),
            "{error}"
        );
        let mut own = own();
        own["Stats"]["raft"]["term"] = json!("two");
        assert_eq!(
            answers(&own, &json!([]), None).unwrap_err().problem,
            "Stats.raft.term is \"two\""
        );
        let error = answers(&super::tests::own(), &json!({}), None).unwrap_err();
        assert_eq!(error.path, "/v1/agent/members");
    }
}
