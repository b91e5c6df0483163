//! Readers of the catalog: blocking queries and DNS.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use agent_client::Client;
use agent_env::Net;
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use serde::Deserialize;
use tokio::time::{sleep, timeout};

use super::plan::NEIGHBOUR;
use super::view::{CheckJson, Meta, ServiceJson, View, version_in};
use crate::cluster::ip;

/// Longer than any run, so that only a change ends a blocking query.
const WAIT: Duration = Duration::from_secs(600);

const RETRY_PAUSE: Duration = Duration::from_millis(250);

pub(super) const DNS_PORT: u16 = 8600;
const DNS_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Watch {
    /// All rows of a node, queried on a server.
    Catalog(u8),
    /// The instances of a service, queried on a client.
    Service(&'static str),
}

/// The response to a blocking query, by host.
pub(super) type Answer = BTreeMap<u8, View>;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NodeJson {
    node: String,
    meta: Meta,
    services: Option<Vec<ServiceJson>>,
    checks: Option<Vec<CheckJson>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct InstanceJson {
    node: NodeJson,
    service: ServiceJson,
    checks: Vec<CheckJson>,
}

/// Runs a blocking query in a loop, and sends each response to `answers`, or `None` for an error.
pub(super) async fn follow(api: Client, watch: Watch, answers: Sender<(Watch, Option<Answer>)>) {
    let path = match watch {
        Watch::Catalog(host) => format!("/v1/internal/ui/node/n{host}"),
        Watch::Service(name) => format!("/v1/health/service/{name}"),
    };
    let api = api.with_timeout(WAIT * 2);
    let mut index = 0;
    loop {
        let path = format!("{path}?index={index}&wait={WAIT:?}");
        let response = api.get(&path).await.ok();
        index = response
            .as_ref()
            .and_then(|response| response.index())
            .unwrap_or(0);
        let answer = response.and_then(|response| match response.status.as_u16() {
            200 => Some(parse(watch, &response.body)),
            404 => Some(Answer::new()),
            _ => None,
        });
        answers
            .send((watch, answer))
            .expect("the run is still in progress");
        if index == 0 {
            sleep(RETRY_PAUSE).await;
        }
    }
}

fn parse(watch: Watch, body: &[u8]) -> Answer {
    let nodes = match watch {
        Watch::Catalog(_) => vec![serde_json::from_slice(body).expect("a node")],
        Watch::Service(_) => {
            let instances: Vec<InstanceJson> = serde_json::from_slice(body).expect("instances");
            let nodes = instances.into_iter().map(|instance| NodeJson {
                services: Some(vec![instance.service]),
                checks: Some(instance.checks),
                ..instance.node
            });
            nodes.collect()
        }
    };
    let mut answer = Answer::new();
    for node in nodes {
        let view = answer.entry(host_of(&node.node)).or_default();
        view.meta = version_in(node.meta);
        view.add(
            node.services.unwrap_or_default(),
            node.checks.unwrap_or_default(),
        );
    }
    answer
}

/// The hosts and ports in the SRV records of a service; `None` for an error.
pub(super) async fn resolve(net: Arc<dyn Net>, service: &str) -> Option<BTreeSet<(u8, u16)>> {
    let name = Name::from_ascii(format!("{service}.service.consul.")).expect("a name");
    let mut query = Message::query();
    query.add_query(Query::query(name, RecordType::SRV));
    // Without EDNS, an answer has at most three records.
    let mut buffer = [0; 4096];
    let edns = query.edns.get_or_insert_default();
    edns.set_max_payload(buffer.len() as u16);

    let address = |port| SocketAddr::new(ip(NEIGHBOUR), port);
    let socket = net.bind_udp(address(DNS_PORT + 1)).await.ok()?;
    let query = query.to_vec().expect("a valid query");
    socket.send_to(&query, address(DNS_PORT)).await.ok()?;
    let received = timeout(DNS_TIMEOUT, socket.recv_from(&mut buffer)).await;
    let answer = Message::from_vec(&buffer[..received.ok()?.ok()?.0]).expect("a DNS message");

    let records = answer.answers.iter().map(|record| match &record.data {
        RData::SRV(srv) => (host_of(&srv.target.to_ascii()), srv.port),
        other => panic!("not an SRV record: {other}"),
    });
    [ResponseCode::NoError, ResponseCode::NXDomain]
        .contains(&answer.metadata.response_code)
        .then(|| records.collect())
}

fn host_of(name: &str) -> u8 {
    name[1..2].parse().expect("nodes are named n1 to n5")
}
