//! The ACL permission that each route requires.
//!
//! Cluster state is authorized by the server that answers the request, even if another agent forwards it. State of this
//! agent is authorized here. The matches have no wildcard for whole families that mix permissions, so that the compiler
//! reports a route without one.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{BoxStream, Stream};
use futures::{FutureExt as _, StreamExt as _};
use hyper::StatusCode;

use super::route::{
    Acl, Agent as AgentRoute, Catalog, Connect, Coordinate, Event, Local, Operator, Route, Session,
    Tokens, Ui, Unsupported,
};
use super::{ResponseFuture, Server};
use crate::Api;
use crate::error::Error;
use crate::response::Response;
use agent_acl::{Access, Resource, SharedResolvedToken};
use agent_config::service_definition::ServiceDefinition;
use agent_node::ReadOptions;
use agent_state::{AclQuery, GLOBAL_MANAGEMENT, Query};

/// The permission that a route requires, and where it is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permission {
    /// None: the route is public.
    Public,
    /// Checked by the server that answers the request: `agent_acl` has the permission of each query and command.
    CheckedByServer,
    /// This access to this resource, checked before the handler runs. The resource's name is this agent's node name.
    Agent(Resource, Access),
    /// Checked by the handler on this agent, because it depends on the request or filters the response.
    CheckedByHandler,
}

impl Permission {
    /// Whether this agent must resolve the request's token in order to check it.
    pub(crate) fn is_checked_here(self) -> bool {
        matches!(self, Agent(..) | CheckedByHandler)
    }
}

use Access::{Read, Write};
use Permission::{Agent, CheckedByHandler, CheckedByServer, Public};

/// The permission that a route requires for a method.
pub(crate) fn required_permission(route: Route, method: &str) -> Permission {
    let is_read = matches!(method, "GET" | "HEAD");
    match route {
        Route::Kv
        | Route::History(_)
        | Route::Undo(_)
        | Route::Health(_)
        | Route::Session(
            Session::Create
            | Session::Destroy
            | Session::Renew
            | Session::Info
            | Session::Node
            | Session::List,
        )
        | Route::Query(_)
        | Route::Config(_)
        | Route::Mesh(_)
        | Route::Ui(
            Ui::Nodes
            | Ui::Node
            | Ui::Services
            | Ui::Topology
            | Ui::GatewayServices
            | Ui::GatewayIntentions,
        )
        | Route::Txn => CheckedByServer,
        Route::Ui(Ui::Overview | Ui::Cluster) => Agent(Resource::Operator, Read),
        Route::Ui(Ui::Syntax) => CheckedByHandler,
        // A snapshot holds every key and every token. Checked before a body of any size is read.
        Route::Snapshot => Agent(Resource::Acl, Write),
        // Clients must find the leader before they can do anything else.
        Route::Status(_) => Public,
        Route::Agent(route) => agent_permission(route),
        Route::Local(_) => CheckedByHandler,
        Route::Catalog(Catalog::Datacenters) => Public,
        Route::Catalog(_) => CheckedByServer,
        Route::Operator(Operator::Usage) => Agent(Resource::Operator, Read),
        Route::Operator(Operator::Keyring) if is_read => Agent(Resource::Keyring, Read),
        Route::Operator(Operator::Keyring) => Agent(Resource::Keyring, Write),
        Route::Operator(_) => CheckedByServer,
        Route::Coordinate(Coordinate::Datacenters) => Public,
        Route::Coordinate(_) => CheckedByServer,
        Route::Connect(Connect::AgentCaLeaf | Connect::Authorize) => CheckedByHandler,
        Route::Connect(Connect::Intentions | Connect::Intention) if !is_read => CheckedByHandler,
        Route::Connect(_) => CheckedByServer,
        // Depends on the event's name; lists are filtered.
        Route::Event(Event::Fire | Event::List) => CheckedByHandler,
        Route::Acl(route) => acl_permission(route, is_read),
        Route::Tokens(Tokens::SetAgentToken) => Agent(Resource::Agent, Write),
        // Anybody may ask what their own token allows. The handler has it resolved in the request's datacenter.
        Route::Tokens(Tokens::Authorize) => CheckedByServer,
        Route::Unsupported(
            Unsupported::Peering | Unsupported::Peerings | Unsupported::PeeredServices,
        ) if is_read => Agent(Resource::Peering, Read),
        Route::Unsupported(
            Unsupported::Peering
            | Unsupported::Peerings
            | Unsupported::PeeredServices
            | Unsupported::PeeringWrite,
        ) => Agent(Resource::Peering, Write),
        Route::Unsupported(Unsupported::Profile) => Agent(Resource::Operator, Read),
        Route::Unsupported(Unsupported::MetricsProxy) => Public,
    }
}

/// As [`required_permission`], for a request to another datacenter, where the token may have other permissions.
pub(super) fn remote_permission(route: Route, method: &str) -> Permission {
    match route {
        // No server is asked for these.
        Route::Acl(
            Acl::TemplatedPolicies | Acl::TemplatedPolicyByName | Acl::TemplatedPolicyPreview,
        ) => required_permission(route, method),
        Route::Acl(_) | Route::Snapshot | Route::Event(Event::Fire) => CheckedByServer,
        _ if is_operator_summary(route) => CheckedByServer,
        _ => required_permission(route, method),
    }
}

/// Whether a route needs `operator:read`, but is computed from reads that do not.
fn is_operator_summary(route: Route) -> bool {
    matches!(
        route,
        Route::Ui(Ui::Overview | Ui::Cluster) | Route::Operator(Operator::Usage)
    )
}

/// Whether a route sets the status of a TTL check.
pub(super) fn is_ttl_report(route: Route) -> bool {
    matches!(
        route,
        Route::Local(Local::CheckPass | Local::CheckWarn | Local::CheckFail | Local::CheckUpdate)
    )
}

fn acl_permission(route: Acl, is_read: bool) -> Permission {
    match route {
        // Bootstrap is protected by the reset index, and a token may always read itself.
        Acl::Bootstrap | Acl::TokenSelf => CheckedByServer,
        // A client that logs in has no token yet; one that it sends anyway is ignored.
        Acl::Login | Acl::OidcAuthUrl | Acl::OidcCallback => Public,
        // Names alone: people choose one before they log in.
        Acl::OidcMethods => Public,
        // Checked against the token that is being logged out.
        Acl::Logout => CheckedByServer,
        Acl::Replication => Public,
        Acl::Tokens
        | Acl::TokenCreate
        | Acl::Token
        | Acl::Policies
        | Acl::PolicyCreate
        | Acl::PolicyByName
        | Acl::Policy
        | Acl::Roles
        | Acl::RoleCreate
        | Acl::RoleByName
        | Acl::Role
        | Acl::AuthMethods
        | Acl::AuthMethodCreate
        | Acl::AuthMethod
        | Acl::BindingRules
        | Acl::BindingRuleCreate
        | Acl::BindingRule => Agent(Resource::Acl, if is_read { Read } else { Write }),
        // Templates are constants of the program.
        Acl::TemplatedPolicies | Acl::TemplatedPolicyByName | Acl::TemplatedPolicyPreview => {
            Agent(Resource::Acl, Read)
        }
    }
}

fn agent_permission(route: AgentRoute) -> Permission {
    match route {
        // `ready` is not in Consul. Probes have no token, and learn no more than from an open port.
        AgentRoute::Ready | AgentRoute::Version => Public,
        AgentRoute::SelfInfo
        | AgentRoute::Metrics
        | AgentRoute::MetricsStream
        | AgentRoute::Monitor => Agent(Resource::Agent, Read),
        AgentRoute::Members => CheckedByHandler,
        AgentRoute::Join | AgentRoute::Leave | AgentRoute::Reload => Agent(Resource::Agent, Write),
        AgentRoute::ForceLeave => Agent(Resource::Operator, Write),
        AgentRoute::Host => Agent(Resource::Operator, Read),
    }
}

/// Time between two checks of the token of an endless response.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Checks for handlers of routes that are `Permission::CheckedByHandler`.
impl<A: Api> Server<A> {
    /// Checks that the request's token allows this.
    ///
    /// # Errors
    /// 403 if it does not.
    pub(crate) fn authorize(
        &self,
        resource: Resource,
        name: &str,
        access: Access,
    ) -> Result<(), Error> {
        match self.holder() {
            Some(holder) => Ok(holder
                .need(resource, name, access)
                .map_err(agent_node::Error::from)?),
            None => Ok(()),
        }
    }

    /// Lets the other datacenter check what the handler's own requests would not, by a read that needs that permission.
    ///
    /// # Errors
    /// 403 if the token lacks it there.
    pub(crate) async fn authorize_remotely(&self, route: Route, method: &str) -> Result<(), Error> {
        if is_operator_summary(route) {
            self.api().raft_configuration(true).await?;
        } else if route == Route::Snapshot && method == "PUT" {
            // Before a body of any size is read. The leader checks `acl:write` for each part.
            let query = Query::Acl(AclQuery::Policy(GLOBAL_MANAGEMENT));
            self.api().read(query, ReadOptions::default()).await?;
        }
        Ok(())
    }

    /// Returns the response to a request that may have waited, if its token still has a [`Permission::Agent`].
    ///
    /// # Errors
    /// Those of the response, and 403 if the token has lost the permission.
    pub(crate) async fn authorize_again(
        &self,
        response: ResponseFuture<'_>,
        resource: Resource,
        access: Access,
    ) -> Result<Response, Error> {
        let response = response.await?;
        let after_wait = self.with_current_permissions().await?;
        after_wait.authorize(resource, &self.settings().node_name, access)?;
        Ok(response)
    }

    /// Ends an endless response when its token may no longer read this agent.
    pub(crate) fn until_denied(
        &self,
        lines: impl Stream<Item = Bytes> + Send + 'static,
    ) -> BoxStream<'static, Bytes> {
        if !self.settings().acl {
            return lines.boxed();
        }
        let server = self.for_datacenter(self.datacenter());
        // A server knows without a request. No line waits for one, because the log matters most in an outage.
        let lines = lines.take_while(move |_| {
            let is_denied =
                server.settings().server && server.is_denied().now_or_never() == Some(true);
            std::future::ready(!is_denied)
        });
        let server = self.for_datacenter(self.datacenter());
        let denied = async move {
            while !server.is_denied().await {
                tokio::time::sleep(RECHECK_INTERVAL).await;
            }
        };
        lines.take_until(denied).boxed()
    }

    async fn is_denied(&self) -> bool {
        let now = self.with_current_permissions().await;
        let checked =
            now.and_then(|now| now.authorize(Resource::Agent, &self.settings().node_name, Read));
        checked.is_err_and(|error| error.status == StatusCode::FORBIDDEN)
    }

    /// Whether the request's token may read this. Used to filter lists.
    pub(crate) fn can_read(&self, resource: Resource, name: &str) -> bool {
        let may = |holder: &SharedResolvedToken| holder.may(resource, name, Read);
        self.holder().is_none_or(may)
    }

    /// Checks that the token may write a service by name, or this agent's node if the name is empty.
    pub(crate) fn authorize_service_write(&self, service: &str) -> Result<(), Error> {
        match service {
            "" => self.authorize(Resource::Node, &self.settings().node_name, Write),
            service => self.authorize(Resource::Service, service, Write),
        }
    }

    /// Checks that the token may register a service, and replace what has its id or the ids of its checks.
    pub(crate) fn authorize_registration(
        &self,
        definition: &ServiceDefinition,
    ) -> Result<(), Error> {
        let service = &definition.service;
        if let Some(holder) = self.holder() {
            let checked = holder.check_service_names(service);
            checked.map_err(agent_node::Error::from)?;
        }
        self.authorize_service_id_write(&service.id)?;
        let mut checks = definition.checks.iter();
        checks.try_for_each(|check| self.authorize_check_write(&check.id))
    }

    /// Checks that the token may write what a check belongs to. An unknown check passes: the handler reports it.
    pub(crate) fn authorize_check_write(&self, id: &str) -> Result<(), Error> {
        match self.api().local().check(id) {
            Some(check) => self.authorize_service_write(&check.row.service_name),
            None => Ok(()),
        }
    }

    /// Checks that the token may write a service by id. An unknown service passes: the handler reports it.
    pub(crate) fn authorize_service_id_write(&self, id: &str) -> Result<(), Error> {
        match self.api().local().service(id) {
            Some(own) => self.authorize_service_write(&own.row.service),
            None => Ok(()),
        }
    }
}
