//! Looks up the answer to a question in the state.

mod prepared_query;
mod read;

use std::net::IpAddr;

use hickory_proto::op::{Query as Question, ResponseCode};
use hickory_proto::rr::{Name, RecordType};

use super::answer::{Basis, Content, Group, RecordBuilder, is_healthy, select_port};
use super::name::{Domains, NameTarget};
use agent_config::Dns;
use agent_entries::Kind;
use agent_entries::gateways::GatewayService;
use agent_entries::name::fold;
use agent_env::{Env, Random as _, SeededRandom};
use agent_node::Node;
use agent_rpc as rpc;
use agent_state::ServiceHealth;
use agent_state::queries::{self, AddressOwners, TypedQuery};
use agent_types::Secret;

pub(super) use read::Reader;

/// Name of the service under which servers are registered.
const SERVER_SERVICE: &str = "consul";

/// Looks up names in the configured domains.
pub(super) struct Lookup {
    pub(super) node: Node,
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

impl Lookup {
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
                let found = if uuid::Uuid::try_parse(&node).is_ok() {
                    let services = self.read(queries::node_services(node)).await?.answer;
                    services.map(|found| found.node)
                } else {
                    self.read(queries::node(node)).await?.answer
                };
                match found {
                    Some(node) => builder.node(&node),
                    None => builder.nx_domain(),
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
                let basis = index.map(|index| Basis {
                    query: query.into(),
                    index,
                });
                Content { basis, ..content }
            }
            NameTarget::Connect(service) => {
                let query = queries::mesh_health(service.clone(), Vec::new(), false);
                builder.service(&service, &self.instances(query).await?.0)
            }
            NameTarget::Ingress(service) => {
                let query = queries::ingress_health(service.clone(), Vec::new(), false);
                builder.service(&service, &self.instances(query).await?.0)
            }
            NameTarget::ApiGateway(service) => {
                builder.service(&service, &Box::pin(self.api_gateways(&service)).await?)
            }
            NameTarget::Virtual(service) => {
                match self.read(queries::virtual_ip(service)).await?.answer {
                    Some(ips) => builder.address(ips.address().into()),
                    None => builder.nx_domain(),
                }
            }
            NameTarget::Address(ip) => builder.address(ip),
            NameTarget::Query(name) => self.prepared(&name, client, &builder).await?,
            NameTarget::Unknown | NameTarget::OtherDatacenter(..) => builder.nx_domain(),
        })
    }

    /// The healthy instances of the API gateways that have a route to a service, in random order.
    async fn api_gateways(&self, service: &str) -> Result<Vec<ServiceHealth>, rpc::Error> {
        let gateways = self
            .read(queries::entries(Kind::ApiGateway.into()))
            .await?
            .answer;
        let mut instances = Vec::new();
        for entry in gateways {
            let gateway = entry.name.clone();
            let rows = self.read(queries::gateway_services(gateway)).await?.answer;
            let is_route = |row: &GatewayService| {
                row.kind == Kind::ApiGateway && fold(&row.service) == service
            };
            if rows.iter().any(is_route) {
                instances.extend(self.instances(instances_of(&entry.name, None)).await?.0);
            }
        }
        // A service of another kind may have the same name.
        instances.retain(|instance| instance.service.kind == Kind::ApiGateway);
        self.shuffle(&mut instances);
        Ok(instances)
    }

    /// The same lookup in another datacenter.
    fn at(&self, datacenter: String) -> Self {
        Self {
            node: self.node.for_datacenter(&datacenter),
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
            node: self.node.clone(),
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
        let query = queries::address_owners(ip.to_string());
        let AddressOwners { nodes, services } = self.read(query).await?.answer;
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
        query: TypedQuery<Vec<ServiceHealth>>,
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
    pub(super) fn random_numbers(&self) -> impl FnMut(u64) -> u64 + use<> {
        let random = SeededRandom::new(self.env.random.next_u64());
        move |bound| random.below(bound)
    }

    /// Returns all instances, healthy or not, and the index as described for [`Lookup::instances`].
    async fn read_instances(
        &self,
        query: TypedQuery<Vec<ServiceHealth>>,
    ) -> Result<(Vec<ServiceHealth>, Option<u64>), rpc::Error> {
        let reply = self.read(query).await?;
        let index = (!reply.filtered).then_some(reply.index);
        Ok((reply.answer, index))
    }
}

/// The query for all instances of a service with their checks.
fn instances_of(service: &str, tag: Option<String>) -> TypedQuery<Vec<ServiceHealth>> {
    queries::service_health(service.to_owned(), tag.into_iter().collect(), false)
}
