//! Defines the data that a watch can read (its topic), the query for each topic, and when tokens may share a result.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::sleep;

use super::prepared_query::Execution;
use agent_acl::{Access, ResolvedToken, Resource};
use agent_ca::{self as ca, spiffe};
use agent_entries::Kind;
use agent_entries::chain::Chain;
use agent_entries::intentions::End;
use agent_env::with_jitter;
use agent_filter::{Filter, schema};
use agent_node::{Error, LeafWatch, Node, ReadOptions, Reply};
use agent_state::queries::{self, FromAnswer, TypedQuery};
use agent_state::views::HealthView;
use agent_state::{Answer, CaRoots, ConfigEntry, Query, Service, ServiceHealth};
use agent_xds::{Fact, Instances, Need, Selection, Source};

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
        let may_run = |query: Query| token.check_query(&query).is_ok();
        match need {
            Need::Roots | Need::Datacenters => true,
            Need::Leaf { service, .. } => token.may(Resource::Service, service, Access::Write),
            Need::Instances(selection) if selection.source == Source::PreparedQuery => false,
            Need::Instances(_) | Need::Services { .. } | Need::GatewayServices(_) => {
                token.sees_catalog()
            }
            Need::Entries(Kind::HttpRoute | Kind::TcpRoute) => {
                token.may(Resource::Mesh, "", Access::Read)
            }
            Need::Entries(_) => false,
            Need::Entry { kind, name } => may_run(entry(*kind, name).into()),
            Need::IntentionsTo(service) => may_run(intentions(End::Destination, service).into()),
            Need::IntentionsFrom(service) => may_run(intentions(End::Source, service).into()),
            Need::Chain(request) => may_run(queries::chain(request.clone()).into()),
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
    fn next<T: FromAnswer>(
        &mut self,
        node: &Node,
        query: TypedQuery<T>,
    ) -> impl Future<Output = Result<T, Error>> {
        self.next_reply(node, query.into())
            .map(|reply| Ok(reply?.typed()?.answer))
    }

    async fn next_reply(&mut self, node: &Node, query: Query) -> Result<Reply, Error> {
        let min_index = std::mem::take(&mut self.index);
        let options = ReadOptions {
            min_index,
            wait: match min_index {
                0 => Duration::ZERO,
                _ => with_jitter(WAIT, &*node.env().random),
            },
            ..ReadOptions::default()
        };
        let reply = node.find(&query, &options, None).await?.reply(&query).await;
        if reply.filtered && self.is_shared {
            return Err(Error::Denied("a token has lost a permission".into()));
        }
        if reply.index == min_index {
            sleep(UNCHANGED_PAUSE).await;
        }
        self.visibility = Visibility::of(&reply);
        self.index = reply.index;
        Ok(reply)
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
                self.query.next(node, queries::acl_grants()).await?;
                Ok(Observation::Grants(self.query.index))
            }
            Topic::Registrations(name) => {
                let found = self
                    .query
                    .next(node, queries::node_services(name.clone()))
                    .await?;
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
        let blocking = &mut self.query;

        Ok(match need {
            Need::Roots => {
                let roots = blocking.next(node, queries::ca_roots()).await?;
                roots_of(&roots).ok_or(ca::Error::Uninitialized)?
            }
            Need::Leaf { service, hosts } => {
                let watch = self
                    .leaf
                    .get_or_insert_with(|| node.watch_leaf(service, hosts));
                let leaf = Box::pin(watch.next(node)).await?;
                Fact::Leaf {
                    certificate: leaf.signed.cert.clone(),
                    private_key: leaf.private_key.clone(),
                }
            }
            Need::Entry { kind, name } => {
                let found = blocking.next(node, entry(*kind, name)).await?;
                Fact::entries(found.as_slice())
            }
            Need::Entries(kind) => {
                let found = blocking
                    .next(node, queries::entries((*kind).into()))
                    .await?;
                entries_of(*kind, &found, blocking.visibility)
            }
            Need::IntentionsTo(service) => Fact::entries(
                &blocking
                    .next(node, intentions(End::Destination, service))
                    .await?,
            ),
            Need::IntentionsFrom(service) => Fact::entries(
                &blocking
                    .next(node, intentions(End::Source, service))
                    .await?,
            ),
            Need::Chain(request) => {
                let json = blocking.next(node, queries::chain(request.clone())).await?;
                chain_of(&request.service, json)
            }
            Need::GatewayServices(gateway) => {
                let query = queries::gateway_services(gateway.clone());
                let mut found = blocking.next(node, query).await?;
                found.iter_mut().for_each(|row| row.modify_index = 0);
                Fact::GatewayServices(found)
            }
            Need::Services { group, .. } => {
                let found = blocking.next(node, queries::service_group(*group)).await?;
                Fact::Names(found.into_keys().collect())
            }
            Need::Instances(selection) => {
                let health = match selection.source {
                    Source::PreparedQuery => {
                        let execution = self.prepared_query.get_or_insert_default();
                        return Box::pin(execution.next(node, selection)).await;
                    }
                    Source::Mesh => queries::mesh_health,
                    Source::Service | Source::MeshGateway => queries::service_health,
                };
                let query = health(selection.name.clone(), Vec::new(), false);
                Fact::Instances(subset(selection, blocking.next(node, query).await?)?)
            }
            Need::Datacenters => {
                if std::mem::replace(&mut blocking.index, 1) > 0 {
                    sleep(DATACENTERS_INTERVAL).await;
                }
                let datacenters = Box::pin(node.datacenters()).await?;
                let mut names: Vec<String> = datacenters
                    .into_iter()
                    .map(|datacenter| datacenter.name)
                    .collect();
                names.sort();
                Fact::Names(names)
            }
        })
    }
}

fn entry(kind: Kind, name: &str) -> TypedQuery<Option<Arc<ConfigEntry>>> {
    queries::entry(kind.into(), name.to_owned())
}

fn intentions(end: End, service: &str) -> TypedQuery<Vec<Arc<ConfigEntry>>> {
    queries::matching_intentions(end, vec![service.to_owned()])
}

fn entries_of(kind: Kind, found: &[Arc<ConfigEntry>], visibility: Visibility) -> Fact {
    if visibility != Visibility::All {
        return Fact::Unavailable(format!(
            "cannot read the {kind} entries: give the token the permission mesh:read"
        ));
    }
    Fact::entries(found)
}

fn chain_of(upstream: &str, json: Result<String, String>) -> Fact {
    match json.and_then(|json| Chain::parse(&json).map_err(|error| error.to_string())) {
        Ok(chain) => Fact::Chain(Box::new(chain)),
        Err(why) => Fact::Unavailable(format!("the upstream {upstream:?} is left out: {why}")),
    }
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
