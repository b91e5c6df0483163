//! Looks up the answer to a question in the state.

mod prepared_query;

use std::net::IpAddr;
use std::time::Duration;

use hickory_proto::op::{Query as Question, ResponseCode};
use hickory_proto::rr::{Name, RecordType};

use super::answer::{Basis, Content, Group, RecordBuilder, is_healthy, select_port};
use super::name::{Domains, NameTarget};
use super::{Api, Reader};
use crate::config::Dns;
use crate::node::CacheControl;
use crate::rpc::{self, Consistency, ReadOptions, Reply};
use agent_env::{Env, Random as _, SeededRandom};
use agent_node::translate;
use agent_state::entries::gateways::{API, GatewayService};
use agent_state::{Answer, Query, ServiceHealth};
use agent_types::Secret;

/// Name of the service under which servers are registered.
const SERVER_SERVICE: &str = "consul";

/// Looks up names in the configured domains.
pub(super) struct Lookup<A> {
    pub(super) api: A,
    /// The identity whose ACL permissions apply to the answers.
    pub(super) reader: Reader,
    pub(super) env: Env,
    pub(super) settings: Dns,
    pub(super) domains: Domains,
    /// Whether answers from other datacenters contain WAN addresses.
    pub(super) translate_wan_addrs: bool,
    /// The agent's own datacenter. It differs from the datacenter in `domains` after [`Lookup::at`].
    pub(super) local_datacenter: String,
}

impl<A: Api> Lookup<A> {
    /// Answers a question for a name in one of the domains. `client` is the client's address.
    pub(super) async fn look_up(
        &self,
        target: NameTarget,
        question: &Question,
        domain: &Name,
        client: IpAddr,
    ) -> Result<Content, rpc::Error> {
        if let NameTarget::OtherDatacenter(datacenter, target) = target {
            // Recursion in an async function needs a box.
            let remote = self.at(datacenter);
            let found = Box::pin(remote.look_up(*target, question, domain, client)).await;
            return match found {
                Err(rpc::Error::NoPath) => Ok(self.builder(question, domain).nx_domain()),
                // Do not cache a remote answer, because the local state cannot tell whether it is still valid.
                found => found.map(|content| Content {
                    basis: None,
                    ..content
                }),
            };
        }

        let builder = self.builder(question, domain);
        match question.query_type() {
            RecordType::AXFR | RecordType::IXFR => {
                return Ok(Content::without_records(ResponseCode::NotImp));
            }
            RecordType::SOA => {
                let mut servers = builder.name_servers(&self.servers().await?);
                let mut content = builder.found(vec![Group {
                    answers: vec![builder.soa()],
                    additionals: Vec::new(),
                }]);
                content
                    .authorities
                    .extend(servers.iter_mut().flat_map(|s| s.answers.drain(..)));
                if let Some(group) = content.groups.first_mut() {
                    group.additionals = servers.into_iter().flat_map(|s| s.additionals).collect();
                }
                return Ok(content);
            }
            RecordType::NS => {
                let servers = self.servers().await?;
                return Ok(builder.found(builder.name_servers(&servers)));
            }
            _ => {}
        }

        Ok(match target {
            NameTarget::Apex => builder.found(Vec::new()),
            NameTarget::Node(node) => {
                // Only the more expensive `NodeServices` query can find a node by its ID.
                let query = if uuid::Uuid::try_parse(&node).is_ok() {
                    Query::NodeServices { node }
                } else {
                    Query::Node { node }
                };
                match self.read(query).await?.answer {
                    Answer::Node(Some(node)) => builder.node(&node),
                    Answer::NodeServices(Some(found)) => builder.node(&found.node),
                    _ => builder.nx_domain(),
                }
            }
            NameTarget::UdpService(name) => {
                let (mut instances, _) = self.read_instances(instances_of(&name, None)).await?;
                let is_udp = |entry: &ServiceHealth| {
                    entry
                        .service
                        .tags
                        .iter()
                        .any(|tag| tag.eq_ignore_ascii_case("udp"))
                };
                // Check for the tag before filtering by health, so that failing UDP instances do not send clients to a TCP port.
                if instances.iter().any(is_udp) {
                    instances.retain(is_udp);
                }
                builder.service(&name, &self.healthy(instances))
            }
            NameTarget::Service { name, tag, port } => {
                let query = instances_of(&name, tag);
                let (mut instances, index) = self.instances(query.clone()).await?;
                if let Some(port) = port {
                    instances.retain_mut(|entry| select_port(entry, &port));
                }
                let content = builder.service(&name, &instances);
                // Do not cache the answer if `a_record_limit` is set, because the selected records then depend on their order.
                let is_unlimited = self.settings.a_record_limit == 0;
                let index = if is_unlimited { index } else { None };
                let basis = index.map(|index| Basis { query, index });
                Content { basis, ..content }
            }
            NameTarget::Connect(service) => {
                let query = Query::MeshHealth {
                    service: service.clone(),
                    tags: Vec::new(),
                    passing: false,
                };
                builder.service(&service, &self.instances(query).await?.0)
            }
            NameTarget::Ingress(service) => {
                let query = Query::IngressHealth {
                    service: service.clone(),
                    tags: Vec::new(),
                    passing: false,
                };
                builder.service(&service, &self.instances(query).await?.0)
            }
            NameTarget::ApiGateway(service) => {
                builder.service(&service, &Box::pin(self.api_gateways(&service)).await?)
            }
            NameTarget::Virtual(service) => {
                match self.read(Query::VirtualIp { service }).await?.answer {
                    Answer::VirtualIp(Some(ips)) => builder.address(ips.address().into()),
                    _ => builder.nx_domain(),
                }
            }
            NameTarget::Address(ip) => builder.address(ip),
            NameTarget::Query(name) => self.prepared(&name, client, &builder).await?,
            NameTarget::Unknown | NameTarget::OtherDatacenter(..) => builder.nx_domain(),
        })
    }

    /// The healthy instances of the API gateways that have a route to a service, in random order.
    async fn api_gateways(&self, service: &str) -> Result<Vec<ServiceHealth>, rpc::Error> {
        let kind = API.to_owned();
        let Answer::Entries(gateways) = self.read(Query::Entries { kind }).await?.answer else {
            return Ok(Vec::new());
        };
        let mut instances = Vec::new();
        for entry in gateways {
            let gateway = entry.name.clone();
            let rows = self.read(Query::GatewayServices { gateway }).await?.answer;
            let is_route =
                |row: &GatewayService| row.kind == API && row.service.to_lowercase() == service;
            if matches!(rows, Answer::GatewayServices(rows) if rows.iter().any(is_route)) {
                instances.extend(self.instances(instances_of(&entry.name, None)).await?.0);
            }
        }
        // A service of another kind may have the same name.
        instances.retain(|instance| instance.service.kind == API);
        self.shuffle(&mut instances);
        Ok(instances)
    }

    /// The same lookup in another datacenter.
    fn at(&self, datacenter: String) -> Self {
        Self {
            api: self.api.at(&datacenter),
            reader: self.reader.clone(),
            env: self.env.clone(),
            settings: self.settings.clone(),
            local_datacenter: self.local_datacenter.clone(),
            translate_wan_addrs: self.translate_wan_addrs,
            domains: Domains {
                datacenter,
                ..self.domains.clone()
            },
        }
    }

    /// Whether answers from a datacenter have WAN addresses.
    fn translates(&self, datacenter: &str) -> bool {
        self.translate_wan_addrs && datacenter != self.local_datacenter
    }

    /// This lookup with other settings.
    pub(super) fn with_settings(&self, settings: Dns) -> Self {
        Self {
            api: self.api.clone(),
            reader: self.reader.clone(),
            env: self.env.clone(),
            settings,
            domains: self.domains.clone(),
            local_datacenter: self.local_datacenter.clone(),
            ..*self
        }
    }

    /// This lookup with the permissions of a token.
    pub(super) fn with_token(&self, secret: Secret) -> Self {
        Self {
            reader: Reader::Token(secret),
            ..self.at(self.domains.datacenter.clone())
        }
    }

    /// Looks up the names of an address; `None` if no node or service has it.
    pub(super) async fn reverse(
        &self,
        ip: IpAddr,
        question: &Question,
    ) -> Result<Option<Content>, rpc::Error> {
        if !matches!(question.query_type(), RecordType::PTR | RecordType::ANY) {
            return Ok(None);
        }
        let address = ip.to_string();
        let Answer::AddressOwners { nodes, services } =
            self.read(Query::AddressOwners { address }).await?.answer
        else {
            return Ok(None);
        };
        if nodes.is_empty() && services.is_empty() {
            return Ok(None);
        }
        let builder = self.builder(question, &self.domains.main);
        Ok(Some(builder.pointer(&nodes, &services)))
    }

    fn builder<'a>(&'a self, question: &'a Question, domain: &'a Name) -> RecordBuilder<'a> {
        RecordBuilder {
            settings: &self.settings,
            datacenter: &self.domains.datacenter,
            domain,
            name: question.name(),
            kind: question.query_type(),
            is_translated: self.translates(&self.domains.datacenter),
            unix_seconds: self.env.clock.unix_ms() / 1000,
        }
    }

    async fn servers(&self) -> Result<Vec<ServiceHealth>, rpc::Error> {
        Ok(self.instances(instances_of(SERVER_SERVICE, None)).await?.0)
    }

    /// Returns the healthy instances in random order, and the index with which a cached answer is validated. The index is `None`
    /// if ACLs filtered the result, because it would not change when the token gains permissions.
    async fn instances(
        &self,
        query: Query,
    ) -> Result<(Vec<ServiceHealth>, Option<u64>), rpc::Error> {
        let (instances, index) = self.read_instances(query).await?;
        Ok((self.healthy(instances), index))
    }

    /// Returns the healthy instances in random order.
    fn healthy(&self, mut instances: Vec<ServiceHealth>) -> Vec<ServiceHealth> {
        instances.retain(|entry| is_healthy(entry, self.settings.only_passing));
        self.shuffle(&mut instances);
        instances
    }

    fn shuffle(&self, instances: &mut [ServiceHealth]) {
        let mut below = self.random_numbers();
        for at in (1..instances.len()).rev() {
            let other = below(at as u64 + 1) as usize;
            instances.swap(at, other);
        }
    }

    /// Returns a generator of random numbers below a bound, for shuffling records. Shuffling needs no secure randomness, and a
    /// system call for each number would take longer than the rest of the answer.
    pub(super) fn random_numbers(&self) -> impl FnMut(u64) -> u64 + use<A> {
        let random = SeededRandom::new(self.env.random.next_u64());
        move |bound| random.below(bound)
    }

    /// Returns all instances, healthy or not, and the index as described for [`Lookup::instances`].
    async fn read_instances(
        &self,
        query: Query,
    ) -> Result<(Vec<ServiceHealth>, Option<u64>), rpc::Error> {
        let reply = self.read(query).await?;
        let index = (!reply.filtered).then_some(reply.index);
        Ok(match reply.answer {
            Answer::ServiceHealth(instances) => (instances, index),
            _ => (Vec::new(), index),
        })
    }

    /// Whether the result of an earlier read is still up to date.
    pub(super) fn is_current(&self, basis: &Basis) -> bool {
        let options = if self.settings.allow_stale {
            ReadOptions {
                max_stale: Some(self.settings.max_stale),
                ..non_blocking(Consistency::Stale)
            }
        } else {
            non_blocking(Consistency::Default)
        };
        self.api.is_unchanged(&basis.query, &options, basis.index)
    }

    /// Reads with the permissions of this lookup, see [`Lookup::read_as`].
    async fn read(&self, query: Query) -> Result<Reply, rpc::Error> {
        self.read_as(self.reader.clone(), query).await
    }

    /// Reads with the permissions of `reader`. Uses a stale read if `allow_stale` and `max_stale` permit it.
    async fn read_as(&self, reader: Reader, query: Query) -> Result<Reply, rpc::Error> {
        let mut reply = self.read_with_max_stale(reader, query).await?;
        if self.translates(&self.domains.datacenter) {
            translate::to_wan(&mut reply.answer);
        }
        Ok(reply)
    }

    async fn read_with_max_stale(&self, reader: Reader, query: Query) -> Result<Reply, rpc::Error> {
        let stale = Consistency::Stale;
        let fresh = Consistency::Default;
        let cache = self.cache_control(&query);
        if !self.settings.allow_stale {
            return self
                .api
                .read(reader, query, non_blocking(fresh), cache)
                .await;
        }

        let same_reader = reader.clone();
        let again = query.clone();
        let reply = self
            .api
            .read(reader, query, non_blocking(stale), cache)
            .await?;
        if reply.last_contact <= self.settings.max_stale {
            return Ok(reply);
        }
        // Bypass the cache, which would return the same stale result.
        self.api
            .read(same_reader, again, non_blocking(fresh), None)
            .await
    }

    /// Returns the cache options for a query, or `None` if it bypasses the agent cache.
    fn cache_control(&self, query: &Query) -> Option<CacheControl> {
        // Do not cache reverse lookups, because each cache entry would scan the catalog again after every change.
        if !self.settings.use_cache || matches!(query, Query::AddressOwners { .. }) {
            return None;
        }
        // As in Consul, the maximum age applies only to prepared queries. All other entries are refreshed in the background.
        let max_age = match query {
            Query::PreparedQuery { .. } => self.settings.cache_max_age,
            _ => None,
        };
        Some(CacheControl {
            max_age: max_age.map(|age| u32::try_from(age.as_secs()).unwrap_or(u32::MAX)),
            stale_if_error: None,
        })
    }
}

/// Options for a read that does not wait for a change.
fn non_blocking(consistency: Consistency) -> ReadOptions {
    ReadOptions {
        consistency,
        min_index: 0,
        wait: Duration::ZERO,
        max_stale: None,
    }
}

/// The query for all instances of a service with their checks.
fn instances_of(service: &str, tag: Option<String>) -> Query {
    Query::ServiceHealth {
        service: service.to_owned(),
        tags: tag.into_iter().collect(),
        passing: false,
    }
}
