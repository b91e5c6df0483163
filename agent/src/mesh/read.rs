//! Defines the data that a watch can read (its topic), the query for each topic, and when tokens may share a result.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::prepared_query::Execution;
use crate::ca::{self, spiffe};
use crate::node::{Error, LeafWatch, Node, ReadOptions, Reply};
use agent_acl::{Access, ResolvedToken, Resource};
use agent_env::with_jitter;
use agent_state::entries::binding::{HTTP_ROUTE, TCP_ROUTE};
use agent_state::entries::intentions::End;
use agent_state::filter::{Filter, schema};
use agent_state::views::HealthView;
use agent_state::{AclQuery, Answer, CaRoots, GraphQuery, Query, Service, ServiceHealth, entries};
use agent_xds::{Chain, Fact, Instances, Need, Selection, Source};

/// Maximum wait time of a blocking query, before jitter. It is short because a server that has lost contact with the leader
/// reports that only on the next query.
const WAIT: Duration = Duration::from_secs(15);

/// Minimum interval between ACL change notifications. Each one wakes every stream, and every login causes one.
const GRANTS_PAUSE: Duration = Duration::from_millis(250);

/// Pause after a blocking query returns unchanged. A leaving server ends blocking queries immediately, which would cause a busy
/// loop.
const UNCHANGED_PAUSE: Duration = Duration::from_millis(50);

/// Polling interval for the list of datacenters, which does not support blocking queries.
const DATACENTERS_INTERVAL: Duration = Duration::from_secs(3);

/// The data that a watch reads.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Need(Need),
    /// The services of a node in the catalog.
    Registrations(String),
    /// A topic that signals whenever the permissions of any token may have changed.
    Grants,
}

/// The answer to a [`Topic`].
#[derive(PartialEq)]
pub(super) enum Observation {
    Fact(Fact),
    Registrations(Vec<Arc<Service>>),
    Grants(u64),
    /// Reported instead of registrations when this server has no leader and may be missing changes that other servers have.
    NoLeader,
}

/// Reads one topic repeatedly.
pub(super) struct Reader {
    topic: Arc<Topic>,
    query: Blocking,
    /// `leaf` and `prepared_query` are set only for topics of those kinds.
    leaf: Option<LeafWatch>,
    prepared_query: Option<Box<Execution>>,
}

/// A sequence of blocking queries.
#[derive(Default)]
pub(super) struct Blocking {
    /// The index of the last result, or 0 if there is none.
    index: u64,
    /// Whether several tokens share the result. If so, a result that ACLs have filtered is an error.
    is_shared: bool,
    /// The visibility of the last result.
    visibility: Visibility,
}

/// How much of a result is visible after ACL filtering.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Visibility {
    #[default]
    All,
    Some,
    None,
}

impl Visibility {
    pub(super) fn of(reply: &Reply) -> Self {
        let is_empty = match &reply.answer {
            Answer::ServiceHealth(rows) => rows.is_empty(),
            Answer::Services(names) => names.is_empty(),
            Answer::GatewayServices(rows) => rows.is_empty(),
            Answer::Entries(rows) => rows.is_empty(),
            _ => false,
        };
        match (reply.filtered, is_empty) {
            (false, _) => Self::All,
            (true, false) => Self::Some,
            (true, true) => Self::None,
        }
    }
}

impl Topic {
    /// The datacenter to query, for topics that can be remote.
    fn datacenter(&self) -> Option<&str> {
        match self {
            Self::Need(Need::Instances(selection)) => Some(&selection.datacenter),
            Self::Need(Need::Services { datacenter, .. }) => Some(datacenter),
            _ => None,
        }
    }

    pub(super) fn is_remote(&self, own_datacenter: &str) -> bool {
        self.datacenter().is_some_and(|name| name != own_datacenter)
    }

    /// Returns a message that ACLs have filtered the result, naming the required permission. `None` for topics where filtering
    /// does not matter.
    pub(super) fn hidden(&self, is_remote: bool) -> Option<String> {
        let Self::Need(need) = self else {
            return None;
        };
        let permission = match need {
            Need::Instances(of) => match of.source {
                Source::Mesh => format!(
                    "service:read on {:?} and on its proxies, and node:read on their nodes",
                    of.name
                ),
                Source::Service | Source::MeshGateway | Source::PreparedQuery => {
                    "service:read on these services, and node:read on their nodes".to_owned()
                }
            },
            Need::Entries(_) => "mesh:read".to_owned(),
            _ => "service:read on them".to_owned(),
        };
        let there = if is_remote {
            ". In another datacenter, the anonymous token is used instead of a local token"
        } else {
            ""
        };
        Some(format!(
            "ACLs hide {self}: the token needs {permission}{there}"
        ))
    }

    /// Whether `token` gets the complete, unfiltered result of this topic.
    pub(super) fn is_whole_for(&self, token: &ResolvedToken, own_datacenter: &str) -> bool {
        let need = match self {
            // A token may have different permissions in another datacenter, or none.
            _ if self.is_remote(own_datacenter) => return false,
            Self::Grants => return true,
            Self::Registrations(_) => return token.sees_catalog(),
            Self::Need(need) => need,
        };
        match need {
            Need::Roots | Need::Datacenters => true,
            Need::Leaf { service, .. } => token.may(Resource::Service, service, Access::Write),
            Need::Instances(selection) if selection.source == Source::PreparedQuery => false,
            Need::Instances(_) | Need::Services { .. } | Need::GatewayServices(_) => {
                token.sees_catalog()
            }
            Need::Entries(HTTP_ROUTE | TCP_ROUTE) => token.may(Resource::Mesh, "", Access::Read),
            Need::Entries(_) => false,
            Need::Entry { .. }
            | Need::IntentionsTo(_)
            | Need::IntentionsFrom(_)
            | Need::Chain(_) => {
                query_of(need).is_some_and(|query| token.check_query(&query).is_ok())
            }
        }
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let need = match self {
            Self::Registrations(node) => return write!(f, "the services of the node {node:?}"),
            Self::Grants => return write!(f, "changes of ACLs"),
            Self::Need(need) => need,
        };
        match need {
            Need::Roots => write!(f, "the CA roots"),
            Need::Leaf { service, .. } => write!(f, "the certificate of {service:?}"),
            Need::Entry { kind, name } => write!(f, "the {kind} entry {name:?}"),
            Need::Entries(kind) => write!(f, "the {kind} entries"),
            Need::IntentionsTo(service) => write!(f, "the intentions to {service:?}"),
            Need::IntentionsFrom(service) => write!(f, "the intentions from {service:?}"),
            Need::Chain(request) => write!(f, "the discovery chain of {:?}", request.service),
            Need::Instances(of) => write!(f, "the instances of {:?} in {}", of.name, of.datacenter),
            Need::GatewayServices(gateway) => write!(f, "the services of the gateway {gateway:?}"),
            Need::Services { datacenter, .. } => write!(f, "the services in {datacenter}"),
            Need::Datacenters => write!(f, "the list of datacenters"),
        }
    }
}

impl Blocking {
    /// Returns the first result immediately. Later calls block until the result may have changed.
    ///
    /// Stale reads are not used, because a server that has just started would answer that there are no intentions.
    pub(super) async fn next(&mut self, node: &Node, query: &Query) -> Result<Answer, Error> {
        let min_index = std::mem::take(&mut self.index);
        let options = ReadOptions {
            min_index,
            wait: match min_index {
                0 => Duration::ZERO,
                _ => with_jitter(WAIT, &*node.env().random),
            },
            ..ReadOptions::default()
        };
        let reply = node.find(query, &options, None).await?.reply(query).await;
        if reply.filtered && self.is_shared {
            return Err(Error::Denied("a token has lost a permission".into()));
        }
        if reply.index == min_index {
            sleep(UNCHANGED_PAUSE).await;
        }
        self.visibility = Visibility::of(&reply);
        self.index = reply.index;
        Ok(reply.answer)
    }
}

impl Reader {
    pub(super) fn new(topic: Arc<Topic>, is_shared: bool) -> Self {
        Self {
            topic,
            query: Blocking {
                is_shared,
                ..Blocking::default()
            },
            leaf: None,
            prepared_query: None,
        }
    }

    /// How much of the last result was visible after ACL filtering.
    pub(super) fn visibility(&self) -> Visibility {
        match &self.prepared_query {
            Some(execution) => execution.visibility,
            None => self.query.visibility,
        }
    }

    /// Returns the first result immediately. Later calls block until the result may have changed.
    pub(super) async fn next(&mut self, node: &Node) -> Result<Observation, Error> {
        match &*self.topic.clone() {
            Topic::Need(need) => self.fact(node, need).await.map(Observation::Fact),
            Topic::Grants => {
                sleep(GRANTS_PAUSE).await;
                self.query.next(node, &Query::Acl(AclQuery::Grants)).await?;
                Ok(Observation::Grants(self.query.index))
            }
            Topic::Registrations(name) => {
                let query = Query::NodeServices { node: name.clone() };
                let Answer::NodeServices(found) = self.query.next(node, &query).await? else {
                    return Err(Error::UNEXPECTED_RESPONSE);
                };
                Ok(Observation::Registrations(
                    found.map(|found| found.services).unwrap_or_default(),
                ))
            }
        }
    }

    async fn fact(&mut self, node: &Node, need: &Need) -> Result<Fact, Error> {
        let there = self
            .topic
            .datacenter()
            .map(|name| node.for_datacenter(name));
        let node = there.as_ref().unwrap_or(node);
        if let Some(query) = query_of(need) {
            let answer = self.query.next(node, &query).await?;
            return match need {
                Need::Entries(kind) if self.query.visibility != Visibility::All => {
                    Ok(Fact::Unavailable(format!(
                        "cannot read the {kind} entries: give the token the permission mesh:read"
                    )))
                }
                _ => fact_of(need, answer),
            };
        }

        match need {
            Need::Leaf { service, hosts } => {
                let watch = self
                    .leaf
                    .get_or_insert_with(|| node.watch_leaf(service, hosts));
                let leaf = Box::pin(watch.next(node)).await?;
                Ok(Fact::Leaf {
                    certificate: leaf.signed.cert.clone(),
                    private_key: leaf.private_key.clone(),
                })
            }
            Need::Instances(selection) => {
                let execution = self.prepared_query.get_or_insert_default();
                Box::pin(execution.next(node, selection)).await
            }
            _ => {
                if std::mem::replace(&mut self.query.index, 1) > 0 {
                    sleep(DATACENTERS_INTERVAL).await;
                }
                let datacenters = Box::pin(node.datacenters()).await?;
                let mut names: Vec<String> = datacenters
                    .into_iter()
                    .map(|datacenter| datacenter.name)
                    .collect();
                names.sort();
                Ok(Fact::Names(names))
            }
        }
    }
}

/// The state query that reads the data for `need`; `None` for certificates, prepared queries and datacenters.
fn query_of(need: &Need) -> Option<Query> {
    let intentions = |end: End, service: &String| {
        let services = vec![service.clone()];
        Query::Graph(GraphQuery::Matching { end, services })
    };
    Some(match need {
        Need::Leaf { .. } | Need::Datacenters => return None,
        Need::Roots => Query::CaRoots,
        Need::Entry { kind, name } => Query::Entry {
            kind: (*kind).to_owned(),
            name: name.clone(),
        },
        Need::Entries(kind) => Query::Entries {
            kind: (*kind).to_owned(),
        },
        Need::IntentionsTo(service) => intentions(End::Destination, service),
        Need::IntentionsFrom(service) => intentions(End::Source, service),
        Need::Chain(request) => Query::Chain(Box::new(request.clone())),
        Need::GatewayServices(gateway) => Query::GatewayServices {
            gateway: gateway.clone(),
        },
        Need::Services { group, .. } => Query::ServiceGroup(*group),
        Need::Instances(selection) => {
            let service = selection.name.clone();
            let tags = Vec::new();
            let passing = false;
            match selection.source {
                Source::PreparedQuery => return None,
                Source::Mesh => Query::MeshHealth {
                    service,
                    tags,
                    passing,
                },
                Source::Service | Source::MeshGateway => Query::ServiceHealth {
                    service,
                    tags,
                    passing,
                },
            }
        }
    })
}

fn fact_of(need: &Need, answer: Answer) -> Result<Fact, Error> {
    Ok(match (need, answer) {
        (_, Answer::CaRoots(roots)) => roots_of(&roots).ok_or(ca::Error::Uninitialized)?,
        // Include `CreateIndex`, because the age of a route determines its precedence.
        (Need::Entries(_), Answer::Entries(found)) => {
            let with_age = found.iter().map(|entry| {
                let mut fields = entries::body(entry);
                fields["CreateIndex"] = entry.create_index.into();
                fields
            });
            Fact::Entries(with_age.collect())
        }
        (Need::IntentionsTo(_) | Need::IntentionsFrom(_), Answer::Entries(found)) => {
            Fact::intentions(found.iter().map(|entry| entries::body(entry)))
        }
        (_, Answer::Entries(found)) => {
            Fact::Entries(found.iter().map(|entry| entries::body(entry)).collect())
        }
        (_, Answer::Services(found)) => Fact::Names(found.into_keys().collect()),
        (_, Answer::GatewayServices(mut found)) => {
            found.iter_mut().for_each(|row| row.modify_index = 0);
            Fact::GatewayServices(found)
        }
        (Need::Chain(request), Answer::Chain(json)) => {
            match json.and_then(|json| Chain::parse(&json).map_err(|error| error.to_string())) {
                Ok(chain) => Fact::Chain(chain),
                Err(why) => Fact::Unavailable(format!(
                    "the upstream {:?} is left out: {why}",
                    request.service
                )),
            }
        }
        (Need::Instances(selection), Answer::ServiceHealth(rows)) => {
            Fact::Instances(subset(selection, rows)?)
        }
        _ => return Err(Error::UNEXPECTED_RESPONSE),
    })
}

fn roots_of(roots: &CaRoots) -> Option<Fact> {
    let lines = roots
        .roots
        .iter()
        .map(|root| format!("{}\n", root.root_cert.trim_end()));
    Some(Fact::Roots {
        trust_domain: spiffe::trust_domain(roots.active().and(roots.cluster_id)?),
        certificates: lines.collect(),
    })
}

fn subset(selection: &Selection, mut rows: Vec<ServiceHealth>) -> Result<Instances, Error> {
    if !selection.filter.is_empty() {
        let filter = Filter::new(&selection.filter, &schema::SERVICE_HEALTH);
        let filter = filter.map_err(|error| Error::Refused(error.to_string()))?;
        rows.retain(|row| filter.keeps(&HealthView::of(row)));
    }
    Ok(Instances::new(
        selection,
        &selection.name,
        &selection.datacenter,
        &rows,
    ))
}
