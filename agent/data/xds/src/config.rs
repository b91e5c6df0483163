//! The configuration of one proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use serde_json::Value;

use crate::assignment::Assignment;
use crate::encode::{Draft, Encoder, Kind, Resource};
use crate::facts::{Fact, Facts, Need, View};
use crate::fields::Fields as _;
use crate::parts::tls_settings::Tls;
use crate::proxies;
use crate::registration::{Proxy, Settings};
use crate::subsets::Subsets;
use agent_entries::Kind::{ApiGateway, IngressGateway, TerminatingGateway};
use agent_entries::model::{ExposedPath, Mesh};
use agent_entries::{central_config, chain};
use agent_state::{Service, topology};

/// The settings of the serving agent that affect a proxy's configuration.
#[derive(Debug, Clone, PartialEq)]
pub struct Agent {
    /// The agent's datacenter.
    pub datacenter: String,
    /// The agent's DNS domains, without the trailing dot.
    pub domains: Vec<String>,
    /// The address from which the agent runs health checks.
    pub address: IpAddr,
    /// Whether a connection is allowed if no intention applies.
    pub allows_by_default: bool,
    /// Whether `proxy-defaults` and `service-defaults` are merged into the registration.
    pub uses_central_config: bool,
    /// The agent's checks that go through this proxy.
    pub exposed_checks: Vec<ExposedPath>,
}

/// The result of [`Config::build`].
pub struct Built {
    /// The facts that the build requested. When one of them changes, the configuration must be rebuilt.
    pub needs: BTreeSet<Need>,
    /// The configuration; `None` while a fact is missing.
    pub config: Option<Config>,
    /// Log messages about settings that are not applied and facts that are unavailable.
    pub warnings: BTreeSet<String>,
}

/// All resources of a proxy.
#[derive(Default)]
pub struct Config {
    /// Secrets, clusters, listeners and routes.
    pub resources: Vec<Arc<Resource>>,
    /// The endpoints, by the name of their cluster. They can change without the configuration being rebuilt.
    pub assignments: Vec<(Arc<str>, Assignment)>,
    /// Whether `Expose.Checks` is set, in the registration or centrally.
    pub exposes_checks: bool,
    /// The service subsets that a gateway serves, excluding removed subsets that are in their grace period.
    pub subsets: Subsets,
}

/// Collects the resources of a proxy. The modules in `parts` and `proxies` add methods.
pub(crate) struct Builder<'a> {
    pub(crate) view: &'a View<'a>,
    pub(crate) agent: &'a Agent,
    /// The registration of the proxy.
    pub(crate) service: &'a Service,
    /// The registration's `Proxy`, merged with central configuration.
    pub(crate) proxy: &'a Proxy,
    /// The `mesh` entry.
    pub(crate) mesh: &'a Mesh,
    pub(crate) trust_domain: &'a str,
    /// The trusted roots, in PEM.
    pub(crate) roots: &'a str,
    /// The subsets that earlier configurations served.
    pub(crate) recent_subsets: &'a Subsets,
    pub(crate) subsets: Subsets,
    pub(crate) drafts: BTreeMap<(Kind, String), Draft>,
    pub(crate) assignments: BTreeMap<String, Assignment>,
}

/// The service that a proxy acts as. The proxy's token needs write access to it. `None` if the service is not a proxy.
pub fn identity(service: &Service) -> Option<&str> {
    let kind = &service.kind;
    if kind == "connect-proxy" {
        return Some(&service.mesh.as_ref()?.destination);
    }
    let has_entry = [IngressGateway, TerminatingGateway, ApiGateway]
        .iter()
        .any(|gateway| kind == gateway);
    (has_entry || kind == "mesh-gateway").then_some(&service.service)
}

impl Config {
    /// Builds the configuration of a proxy or gateway.
    pub fn build(
        service: &Service,
        agent: &Agent,
        recent_subsets: &Subsets,
        facts: &dyn Facts,
        encoder: &Encoder,
    ) -> Built {
        let view = View::new(facts);
        let config = Self::from_view(service, agent, recent_subsets, &view, encoder);
        Built {
            needs: view.needs.into_inner(),
            config,
            warnings: view.warnings.into_inner(),
        }
    }

    fn from_view(
        service: &Service,
        agent: &Agent,
        recent_subsets: &Subsets,
        view: &View<'_>,
        encoder: &Encoder,
    ) -> Option<Self> {
        let proxy = merged(service, topology::proxy(service), agent, view);
        let unset = Mesh::default();
        let mesh = view.only().unwrap_or(&unset);
        let roots = view.get(Need::Roots);
        if !view.is_complete() {
            return None;
        }
        let Fact::Roots {
            trust_domain,
            certificates,
        } = roots?
        else {
            return None;
        };

        let mut builder = Builder {
            view,
            agent,
            service,
            proxy: &proxy,
            mesh,
            trust_domain,
            roots: certificates,
            recent_subsets,
            subsets: Subsets::default(),
            drafts: BTreeMap::new(),
            assignments: BTreeMap::new(),
        };
        builder.check_tls(&Tls::of_mesh(&mesh.tls.incoming));
        builder.check_tls(&Tls::of_mesh(&mesh.tls.outgoing));
        proxies::build(&mut builder)?;
        if !view.is_complete() {
            return None;
        }

        let mut config = Self {
            exposes_checks: proxy.expose.checks,
            subsets: std::mem::take(&mut builder.subsets),
            ..Self::default()
        };
        for ((kind, name), draft) in &builder.drafts {
            match encoder.encode(*kind, name, draft) {
                Ok(mut resource) => {
                    let endpoints =
                        (*kind == Kind::Cluster).then(|| builder.assignments.remove(name));
                    let endpoints = endpoints
                        .flatten()
                        .map(|assignment| (resource.name.clone(), assignment));
                    if endpoints.as_ref().is_some_and(|(_, assignment)| {
                        !assignment.is_superseded && !assignment.is_known(view.facts)
                    }) {
                        // Send the cluster only as a placeholder. The proxy's current version may contain host names as inline
                        // endpoints, which replacing it would lose.
                        resource = Arc::new(Resource {
                            is_placeholder: true,
                            ..Resource::clone(&resource)
                        });
                    }
                    config.assignments.extend(endpoints);
                    config.resources.push(resource);
                }
                Err(error) => view.warn(format!("{kind:?} {name:?} is left out: {error}")),
            }
        }
        Some(config)
    }
}

/// The `Proxy` of a registration, merged with central configuration if the agent has that enabled.
pub(crate) fn merged(service: &Service, proxy: Value, agent: &Agent, view: &View<'_>) -> Proxy {
    match identity(service) {
        Some(name) if agent.uses_central_config => {
            Proxy::read(central_config::merged(name, proxy, view))
        }
        _ => Proxy::read(proxy),
    }
}

impl<'a> Builder<'a> {
    /// The settings in `Proxy.Config`.
    pub(crate) fn settings(&self) -> &'a Settings {
        &self.proxy.config
    }

    /// The service that the proxy acts as.
    pub(crate) fn identity(&self) -> &'a str {
        identity(self.service).unwrap_or_default()
    }

    pub(crate) fn datacenter(&self) -> &'a str {
        &self.agent.datacenter
    }

    /// Adds a resource, unless one with the same name exists. A listener gets a fallback without telemetry, in case Envoy rejects
    /// it.
    pub(crate) fn add(&mut self, kind: Kind, json: Value) {
        if kind == Kind::Listener
            && let Some(fallback) = self.without_telemetry(&json)
        {
            return self.add_with_fallback(kind, json, fallback);
        }
        let draft = Draft {
            json,
            has_intentions: false,
            fallback: None,
        };
        self.add_draft(kind, draft);
    }

    /// Adds a resource, with a fallback to send if Envoy rejects it.
    pub(crate) fn add_with_fallback(&mut self, kind: Kind, json: Value, fallback: Value) {
        let draft = Draft {
            fallback: (fallback != json).then_some(fallback),
            json,
            has_intentions: false,
        };
        self.add_draft(kind, draft);
    }

    /// Adds a resource that enforces intentions, with a fallback to send if Envoy rejects it.
    pub(crate) fn add_with_intentions(&mut self, kind: Kind, json: Value, fallback: Value) {
        let draft = Draft {
            fallback: (fallback != json).then_some(fallback),
            json,
            has_intentions: true,
        };
        self.add_draft(kind, draft);
    }

    fn add_draft(&mut self, kind: Kind, draft: Draft) {
        let name = draft.json.text("name").to_owned();
        self.drafts.entry((kind, name)).or_insert(draft);
    }

    /// Whether there is a cluster with this name.
    pub(crate) fn has_cluster(&self, name: &str) -> bool {
        self.drafts.contains_key(&(Kind::Cluster, name.to_owned()))
    }

    /// The server name of a service or of one of its subsets, which is also the name of its cluster.
    pub(crate) fn sni(&self, service: &str, subset: &str, datacenter: &str) -> String {
        chain::sni(service, subset, datacenter, self.trust_domain)
    }

    /// The server name and cluster of one address of a `Destination` in `service-defaults`.
    pub(crate) fn destination_sni(&self, service: &str, address: &str) -> String {
        let address = address.replace([':', '.'], "-");
        let sni = self.sni(service, &address, self.datacenter());
        format!("destination.{sni}")
    }
}
