//! Calls the handler of a route: one function for each family of routes.
//!
//! The matches are exhaustive, so that the compiler reports a route without a handler.

use super::route::{
    Agent, Catalog, Config, Connect, Coordinate, Event, Health, Local, Mesh, Operator, Query,
    Route, Session, Status, Tokens, Ui, Unsupported,
};
use super::{Context, ResponseFuture};
use crate::endpoints::{
    acl, agent, autopilot, catalog, config, connect, coordinate, event, health, history,
    intentions, keyring, kv, local, mesh, query, raft, session, snapshot, status, tokens, txn, ui,
    unsupported, usage,
};
use crate::request::Request;
use agent_state::CheckStatus;

/// Boxes each handler's future separately, so that no request allocates as much as the largest handler needs.
macro_rules! boxed {
    ($response:expr) => {
        Box::pin(async move { $response })
    };
}

impl Context {
    /// Calls the handler of a route; `rest` is the path after the endpoint's pattern.
    pub(crate) fn dispatch(
        &self,
        route: Route,
        request: Request,
        rest: String,
    ) -> ResponseFuture<'_> {
        match route {
            Route::Kv => Box::pin(kv::handle(self, request, rest)),
            Route::History(table) => boxed!(history::history(self, request, table, rest).await),
            Route::Undo(table) => boxed!(history::undo(self, request, table, rest).await),
            Route::Status(route) => self.dispatch_status(route, request),
            Route::Agent(route) => self.dispatch_agent(route, request, rest),
            Route::Local(route) => self.dispatch_local(route, request, rest),
            Route::Catalog(route) => self.dispatch_catalog(route, request, rest),
            Route::Health(route) => self.dispatch_health(route, request, rest),
            Route::Session(route) => self.dispatch_session(route, request, rest),
            Route::Operator(route) => self.dispatch_operator(route, request),
            Route::Query(route) => self.dispatch_query(route, request, rest),
            Route::Coordinate(route) => self.dispatch_coordinate(route, request, rest),
            Route::Config(route) => self.dispatch_config(route, request, rest),
            Route::Connect(route) => self.dispatch_connect(route, request, rest),
            Route::Event(route) => self.dispatch_event(route, request, rest),
            Route::Mesh(route) => self.dispatch_mesh(route, request, rest),
            Route::Ui(route) => self.dispatch_ui(route, request, rest),
            Route::Snapshot => boxed!(snapshot::handle(self, request).await),
            Route::Txn => boxed!(txn::handle(self, request).await),
            Route::Acl(route) => boxed!(acl::handle(self, route, request, rest).await),
            Route::Tokens(Tokens::SetAgentToken) => {
                boxed!(tokens::set_agent_token(self, request, rest).await)
            }
            Route::Tokens(Tokens::Authorize) => boxed!(tokens::authorize(self, request).await),
            Route::Unsupported(route) => self.dispatch_unsupported(route, request, rest),
        }
    }

    fn dispatch_status(&self, route: Status, request: Request) -> ResponseFuture<'_> {
        match route {
            Status::Leader => boxed!(status::leader(self, &request).await),
            Status::Peers => boxed!(status::peers(self, &request).await),
        }
    }

    fn dispatch_agent(&self, route: Agent, request: Request, rest: String) -> ResponseFuture<'_> {
        match route {
            Agent::SelfInfo => boxed!(Ok(agent::self_(self, &request))),
            Agent::Members => boxed!(agent::members(self, &request)),
            Agent::Join => boxed!(agent::join(self, &request, rest).await),
            Agent::Leave => boxed!(agent::leave(self, &request).await),
            Agent::ForceLeave => boxed!(agent::force_leave(self, &request, rest).await),
            Agent::Reload => boxed!(agent::reload(self).await),
            Agent::Metrics => boxed!(Ok(agent::metrics(self, &request))),
            Agent::Host => boxed!(Ok(agent::host(self, &request))),
            Agent::Version => boxed!(Ok(agent::version(self, &request))),
            Agent::Ready => boxed!(Ok(agent::ready(self))),
            Agent::Monitor => boxed!(agent::monitor(self, &request)),
            Agent::MetricsStream => boxed!(Ok(agent::metrics_stream(self))),
        }
    }

    fn dispatch_local(&self, route: Local, request: Request, rest: String) -> ResponseFuture<'_> {
        match route {
            Local::Services => boxed!(local::services(self, &request).await),
            Local::Service => boxed!(local::service(self, &request, rest).await),
            Local::ServiceRegister => boxed!(local::register_service(self, request).await),
            Local::ServiceDeregister => {
                boxed!(local::deregister_service(self, &request, rest).await)
            }
            Local::ServiceMaintenance => {
                boxed!(local::set_maintenance(self, &request, Some(rest)).await)
            }
            Local::Maintenance => boxed!(local::set_maintenance(self, &request, None).await),
            Local::Checks => boxed!(local::checks(self, &request)),
            Local::CheckRegister => boxed!(local::register_check(self, request).await),
            Local::CheckDeregister => boxed!(local::deregister_check(self, &request, rest).await),
            Local::CheckPass => {
                boxed!(local::set_check_status(self, &request, rest, CheckStatus::Passing).await)
            }
            Local::CheckWarn => {
                boxed!(local::set_check_status(self, &request, rest, CheckStatus::Warning).await)
            }
            Local::CheckFail => {
                boxed!(local::set_check_status(self, &request, rest, CheckStatus::Critical).await)
            }
            Local::CheckUpdate => boxed!(local::update_check(self, request, rest).await),
            Local::HealthById => boxed!(local::health_by_id(self, &request, rest)),
            Local::HealthByName => boxed!(local::health_by_name(self, &request, rest)),
        }
    }

    fn dispatch_catalog(
        &self,
        route: Catalog,
        request: Request,
        rest: String,
    ) -> ResponseFuture<'_> {
        match route {
            Catalog::Register => boxed!(catalog::register(self, request).await),
            Catalog::Deregister => boxed!(catalog::deregister(self, request).await),
            Catalog::Datacenters => boxed!(catalog::datacenters(self, &request).await),
            Catalog::Nodes => catalog::nodes(self, request),
            Catalog::Services => catalog::services(self, request),
            Catalog::Service => catalog::service(self, request, rest),
            Catalog::Node => catalog::node(self, request, rest),
            Catalog::NodeServices => catalog::node_services(self, request, rest),
            Catalog::Connect => catalog::connect(self, request, rest),
            Catalog::GatewayServices => {
                boxed!(mesh::gateway_services(self, &request, rest).await)
            }
        }
    }

    fn dispatch_health(&self, route: Health, request: Request, rest: String) -> ResponseFuture<'_> {
        match route {
            Health::Node => health::node(self, request, rest),
            Health::Checks => health::service_checks(self, request, rest),
            Health::State => health::state(self, request, rest),
            Health::Service => health::service(self, request, rest),
            Health::Connect => health::connect(self, request, rest),
            Health::Ingress => health::ingress(self, request, rest),
        }
    }

    fn dispatch_session(
        &self,
        route: Session,
        request: Request,
        rest: String,
    ) -> ResponseFuture<'_> {
        match route {
            Session::Create => boxed!(session::create(self, request).await),
            Session::Destroy => boxed!(session::destroy(self, &request, rest).await),
            Session::Renew => boxed!(session::renew(self, &request, rest).await),
            Session::Info => boxed!(session::info(self, &request, rest).await),
            Session::Node => boxed!(session::list_of_node(self, &request, rest).await),
            Session::List => boxed!(session::list(self, &request).await),
        }
    }

    fn dispatch_operator(&self, route: Operator, request: Request) -> ResponseFuture<'_> {
        match route {
            Operator::AutopilotConfiguration => {
                boxed!(autopilot::configuration(self, request).await)
            }
            Operator::AutopilotHealth => boxed!(autopilot::health(self, &request).await),
            Operator::AutopilotState => boxed!(autopilot::state(self, &request).await),
            Operator::RaftConfiguration => boxed!(raft::configuration(self, &request).await),
            Operator::RaftPeer => boxed!(raft::remove_peer(self, &request).await),
            Operator::RaftTransferLeader => {
                boxed!(raft::transfer_leader(self, &request).await)
            }
            Operator::RaftVerify => boxed!(raft::verify(self, &request).await),
            Operator::Usage => boxed!(usage::usage(self, &request).await),
            Operator::StateUsage => boxed!(usage::state(self, &request).await),
            Operator::Top => boxed!(usage::top(self, &request).await),
            Operator::Keyring => boxed!(keyring::handle(self, request).await),
        }
    }

    fn dispatch_unsupported(
        &self,
        route: Unsupported,
        request: Request,
        rest: String,
    ) -> ResponseFuture<'_> {
        match route {
            Unsupported::Peerings | Unsupported::PeeredServices => {
                boxed!(unsupported::empty_list(self, &request).await)
            }
            Unsupported::Peering => boxed!(unsupported::peering(&request, rest)),
            Unsupported::PeeringWrite => boxed!(Err(unsupported::peering_disabled())),
            Unsupported::Profile => boxed!(unsupported::profile(self, &rest)),
            Unsupported::MetricsProxy => boxed!(Err(unsupported::no_metrics_proxy(self))),
        }
    }

    fn dispatch_query(&self, route: Query, request: Request, rest: String) -> ResponseFuture<'_> {
        match route {
            Query::All => boxed!(query::all(self, request).await),
            Query::One => boxed!(query::one(self, request, rest).await),
        }
    }

    fn dispatch_coordinate(
        &self,
        route: Coordinate,
        request: Request,
        rest: String,
    ) -> ResponseFuture<'_> {
        match route {
            Coordinate::Datacenters => boxed!(coordinate::datacenters(self, &request).await),
            Coordinate::Nodes => boxed!(coordinate::nodes(self, &request).await),
            Coordinate::Node => boxed!(coordinate::node(self, &request, rest).await),
            Coordinate::Update => boxed!(coordinate::update(self, request).await),
        }
    }

    fn dispatch_config(&self, route: Config, request: Request, rest: String) -> ResponseFuture<'_> {
        match route {
            Config::Apply => boxed!(config::apply(self, request).await),
            Config::Entries => boxed!(config::entries_of_kind(self, request, rest).await),
        }
    }

    fn dispatch_connect(
        &self,
        route: Connect,
        request: Request,
        rest: String,
    ) -> ResponseFuture<'_> {
        match route {
            Connect::Intentions => boxed!(intentions::all(self, request).await),
            Connect::Intention => boxed!(intentions::one(self, request, rest).await),
            Connect::CaRoots => boxed!(connect::roots(self, &request).await),
            Connect::AgentCaRoots => boxed!(connect::agent_roots(self, &request).await),
            Connect::CaConfiguration => boxed!(connect::configuration(self, request).await),
            Connect::AgentCaLeaf => boxed!(connect::leaf(self, &request, rest).await),
            Connect::Authorize => boxed!(connect::authorize(self, request).await),
        }
    }

    fn dispatch_mesh(&self, route: Mesh, request: Request, rest: String) -> ResponseFuture<'_> {
        match route {
            Mesh::DiscoveryChain => boxed!(mesh::discovery_chain(self, request, rest).await),
            Mesh::ExportedServices => boxed!(mesh::exported_services(self, &request).await),
            Mesh::ProxyStatus => boxed!(mesh::proxy_status(self, &request).await),
            Mesh::VirtualIp => boxed!(mesh::assign_virtual_ips(self, request).await),
        }
    }

    fn dispatch_ui(&self, route: Ui, request: Request, rest: String) -> ResponseFuture<'_> {
        match route {
            Ui::Nodes => ui::nodes(self, request),
            Ui::Node => ui::node(self, request, rest),
            Ui::Services => ui::services::services(self, request),
            Ui::Overview => ui::overview(self, request),
            Ui::Cluster => boxed!(ui::cluster::cluster(self, &request).await),
            Ui::Syntax => boxed!(ui::syntax::syntax(self, request, rest).await),
            Ui::Topology => ui::topology::topology(self, request, rest),
            Ui::GatewayServices => ui::topology::gateway_services(self, request, rest),
            Ui::GatewayIntentions => ui::topology::gateway_intentions(self, request, rest),
        }
    }

    fn dispatch_event(&self, route: Event, request: Request, rest: String) -> ResponseFuture<'_> {
        match route {
            Event::Fire => boxed!(event::fire(self, request, rest).await),
            Event::List => boxed!(event::list(self, &request).await),
        }
    }
}
