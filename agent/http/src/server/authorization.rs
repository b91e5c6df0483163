//! The ACL permission that each route requires.
//!
//! Cluster state is authorized by the server that answers the request, even if another agent forwards it. State of this
//! agent is authorized here. The matches have no wildcard, so that the compiler reports a route without a permission.

#![deny(clippy::wildcard_enum_match_arm)]

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{BoxStream, Stream};
use futures::{FutureExt as _, StreamExt as _};
use hyper::StatusCode;

use super::route::{
    Acl, Agent as AgentRoute, Catalog, Config, Connect, Coordinate, Event, Health, Local, Mesh,
    Operator, Query as QueryRoute, Route, Session, Status, Tokens, Ui, Unsupported,
};
use super::{Context, ResponseFuture};
use crate::error::Error;
use crate::response::Response;
use agent_acl::{Access, Permissions, Resource};
use agent_node::{Error as NodeError, Node, ReadOptions};
use agent_state::{AclQuery, GLOBAL_MANAGEMENT, Query, RevisedTable};

/// The permission that a route requires, and where it is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permission {
    /// None: the route is public.
    Public,
    /// Checked by the server that answers the request: `agent_acl` has the permission of each query and command.
    CheckedByServer,
    /// This access to this resource, checked before the handler runs. The resource's name is this agent's node name.
    Agent(Resource, Access),
    /// Like [`Permission::Agent`], for administering this agent. Only the agent's own ACL settings apply.
    Host(Resource, Access),
    /// Checked by the handler, because the permission depends on the request or the response is filtered. The handler must pass
    /// the token's permissions to get any data.
    CheckedByHandler,
    /// Like [`Permission::CheckedByHandler`], for a TTL check update, which must not wait for unavailable servers.
    Report,
    /// `operator:read`, for the cluster diagnosis, which must also work during an outage. See [`Context::authorize_diagnosis`].
    Diagnosis,
}

use Access::{Read, Write};
use Permission::{Agent, CheckedByHandler, CheckedByServer, Diagnosis, Host, Public, Report};

/// The permission that a route requires for a method.
pub(crate) fn required_permission(route: Route, method: &str) -> Permission {
    let is_read = matches!(method, "GET" | "HEAD");
    match route {
        Route::Kv
        | Route::History(RevisedTable::Keys | RevisedTable::Entries)
        | Route::Undo(RevisedTable::Keys | RevisedTable::Entries)
        | Route::Health(
            Health::Node
            | Health::Checks
            | Health::State
            | Health::Service
            | Health::Connect
            | Health::Ingress,
        )
        | Route::Session(
            Session::Create
            | Session::Destroy
            | Session::Renew
            | Session::Info
            | Session::Node
            | Session::List,
        )
        | Route::Query(QueryRoute::All | QueryRoute::One)
        | Route::Config(Config::Apply | Config::Entries)
        | Route::Mesh(
            Mesh::DiscoveryChain | Mesh::ExportedServices | Mesh::ProxyStatus | Mesh::VirtualIp,
        )
        | Route::Ui(
            Ui::Nodes
            | Ui::Node
            | Ui::Services
            | Ui::Topology
            | Ui::GatewayServices
            | Ui::GatewayIntentions,
        )
        | Route::Txn => CheckedByServer,
        Route::Ui(Ui::Overview) => Agent(Resource::Operator, Read),
        Route::Ui(Ui::Cluster) => Diagnosis,
        Route::Ui(Ui::Syntax) => CheckedByHandler,
        // A snapshot holds every key and every token. Checked before a body of any size is read.
        Route::Snapshot => Agent(Resource::Acl, Write),
        // Clients must find the leader before they can do anything else.
        Route::Status(Status::Leader | Status::Peers) => Public,
        Route::Agent(route) => agent_permission(route),
        Route::Local(
            Local::CheckPass | Local::CheckWarn | Local::CheckFail | Local::CheckUpdate,
        ) => Report,
        Route::Local(
            Local::Services
            | Local::Service
            | Local::ServiceRegister
            | Local::ServiceDeregister
            | Local::ServiceMaintenance
            | Local::Maintenance
            | Local::Checks
            | Local::CheckRegister
            | Local::CheckDeregister
            | Local::HealthById
            | Local::HealthByName,
        ) => CheckedByHandler,
        Route::Catalog(Catalog::Datacenters) => Public,
        Route::Catalog(
            Catalog::Register
            | Catalog::Deregister
            | Catalog::Nodes
            | Catalog::Services
            | Catalog::Service
            | Catalog::Node
            | Catalog::NodeServices
            | Catalog::Connect
            | Catalog::GatewayServices,
        ) => CheckedByServer,
        Route::Operator(Operator::Usage) => Agent(Resource::Operator, Read),
        Route::Operator(Operator::Keyring) if is_read => Agent(Resource::Keyring, Read),
        Route::Operator(Operator::Keyring) => Agent(Resource::Keyring, Write),
        Route::Operator(
            Operator::AutopilotConfiguration
            | Operator::AutopilotHealth
            | Operator::AutopilotState
            | Operator::RaftConfiguration
            | Operator::RaftPeer
            | Operator::RaftTransferLeader
            | Operator::RaftVerify
            | Operator::StateUsage
            | Operator::Top,
        ) => CheckedByServer,
        Route::Coordinate(Coordinate::Datacenters) => Public,
        Route::Coordinate(Coordinate::Nodes | Coordinate::Node | Coordinate::Update) => {
            CheckedByServer
        }
        Route::Connect(Connect::AgentCaLeaf | Connect::Authorize) => CheckedByHandler,
        Route::Connect(Connect::Intentions | Connect::Intention) if !is_read => CheckedByHandler,
        Route::Connect(
            Connect::Intentions
            | Connect::Intention
            | Connect::CaRoots
            | Connect::CaConfiguration
            | Connect::AgentCaRoots,
        ) => CheckedByServer,
        // Depends on the event's name; lists are filtered.
        Route::Event(Event::Fire | Event::List) => CheckedByHandler,
        Route::Acl(route) => acl_permission(
            route,
            Agent(Resource::Acl, if is_read { Read } else { Write }),
        ),
        Route::Tokens(Tokens::SetAgentToken) => Host(Resource::Agent, Write),
        // Any caller may ask what its own token allows. The handler resolves the token in the request's datacenter.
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
        Route::Unsupported(Unsupported::Profile) => Host(Resource::Operator, Read),
        Route::Unsupported(Unsupported::MetricsProxy) => Public,
    }
}

/// As [`required_permission`], for a request to another datacenter, where the token may have other permissions.
pub(super) fn remote_permission(route: Route, method: &str) -> Permission {
    if let Route::Acl(route) = route {
        acl_permission(route, CheckedByServer)
    } else if matches!(route, Route::Snapshot | Route::Event(Event::Fire))
        || is_operator_summary(route)
    {
        CheckedByServer
    } else {
        required_permission(route, method)
    }
}

/// Whether a route needs `operator:read`, but is computed from reads that do not.
fn is_operator_summary(route: Route) -> bool {
    matches!(
        route,
        Route::Ui(Ui::Overview | Ui::Cluster) | Route::Operator(Operator::Usage)
    )
}

/// The permission of an ACL route. `for_objects` is used for routes that read or write stored ACL objects.
fn acl_permission(route: Acl, for_objects: Permission) -> Permission {
    match route {
        // Bootstrap is protected by the reset index, and a token may always read itself.
        Acl::Bootstrap | Acl::TokenSelf => CheckedByServer,
        // A client that logs in has no token yet; one that it sends anyway is ignored.
        Acl::Login | Acl::OidcAuthUrl | Acl::OidcCallback => Public,
        // This reveals only names, which users need in order to choose a method before they log in.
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
        | Acl::BindingRule => for_objects,
        // Templates are compiled into the binary, so no server is involved.
        Acl::TemplatedPolicies | Acl::TemplatedPolicyByName | Acl::TemplatedPolicyPreview => {
            Agent(Resource::Acl, Read)
        }
    }
}

fn agent_permission(route: AgentRoute) -> Permission {
    match route {
        // Probes have no token, and these routes reveal no more than an open port does. `ready` is not in Consul.
        AgentRoute::Ready | AgentRoute::Version => Public,
        AgentRoute::SelfInfo | AgentRoute::Metrics | AgentRoute::MetricsStream => {
            Host(Resource::Agent, Read)
        }
        // The log contains the names of services, checks and nodes.
        AgentRoute::Monitor => Agent(Resource::Agent, Read),
        AgentRoute::Members => CheckedByHandler,
        AgentRoute::Join | AgentRoute::Reload => Host(Resource::Agent, Write),
        // Leaving removes the instances and sessions of every team on this node.
        AgentRoute::Leave => Agent(Resource::Agent, Write),
        AgentRoute::ForceLeave => Agent(Resource::Operator, Write),
        AgentRoute::Host => Host(Resource::Operator, Read),
    }
}

/// Interval at which the token of a streaming response is checked again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Checks for handlers of routes that are `Permission::CheckedByHandler`.
impl Context {
    /// Checks that the request's token allows this access to the named resource.
    ///
    /// # Errors
    /// 403 if it does not.
    pub(crate) fn authorize(
        &self,
        resource: Resource,
        name: &str,
        access: Access,
    ) -> Result<(), Error> {
        let checked = self.permissions().need(resource, name, access);
        Ok(checked.map_err(NodeError::from)?)
    }

    /// Checks a [`Permission::Host`] for the token of `node`.
    pub(super) async fn authorize_host(
        &self,
        node: &Node,
        resource: Resource,
        access: Access,
    ) -> Result<(), Error> {
        let checked =
            node.host_permissions()
                .await?
                .need(resource, &self.settings().node_name, access);
        Ok(checked.map_err(NodeError::from)?)
    }

    /// Checks a [`Permission::Diagnosis`] for the token of `node`, and returns the token's permissions.
    ///
    /// While no server can resolve tokens, a client without ACL settings shows its diagnosis to any caller, as it does
    /// `/v1/agent/self`. The caller then has no permissions, so the names of other clients and of services stay hidden.
    pub(super) async fn authorize_diagnosis(&self, node: &Node) -> Result<Permissions, Error> {
        let permissions = match node.permissions().await {
            Err(NodeError::NoLeader | NodeError::NoServers | NodeError::Unknown(_))
                if !self.settings().acl =>
            {
                return Ok(Permissions::Unresolved);
            }
            resolved => resolved?,
        };
        permissions
            .need(Resource::Operator, "", Read)
            .map_err(NodeError::from)?;
        Ok(permissions)
    }

    /// Checks the route's permission in the remote datacenter, by sending it a read that requires that permission. This is needed
    /// for routes whose own reads require less.
    ///
    /// # Errors
    /// 403 if the token lacks the permission in that datacenter.
    pub(crate) async fn authorize_remotely(&self, route: Route, method: &str) -> Result<(), Error> {
        if is_operator_summary(route) {
            self.node().route().raft_configuration(true).await?;
        } else if route == Route::Snapshot && method == "PUT" {
            // Check before reading a possibly huge body. The leader also checks `acl:write` for each part.
            let query = Query::Acl(AclQuery::Policy(GLOBAL_MANAGEMENT));
            self.node()
                .read_untyped(query, ReadOptions::default())
                .await?;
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

    /// Ends a streaming response when its token loses read access to this agent.
    pub(crate) fn until_denied(
        &self,
        route: AgentRoute,
        lines: impl Stream<Item = Bytes> + Send + 'static,
    ) -> BoxStream<'static, Bytes> {
        if self.settings().server && !self.has_acls() {
            return lines.boxed();
        }
        let server = self.for_datacenter(self.datacenter());
        // A server agent can resolve the token locally, so it checks the token before each line. A line never waits for a lookup,
        // because the log matters most during an outage.
        let lines = lines.take_while(move |_| {
            let is_denied = server.settings().server
                && (server.node().has_deleted_token()
                    || server.is_denied(route).now_or_never() == Some(true));
            std::future::ready(!is_denied)
        });
        let server = self.for_datacenter(self.datacenter());
        let denied = async move {
            while !server.is_denied(route).await {
                tokio::time::sleep(RECHECK_INTERVAL).await;
            }
        };
        lines.take_until(denied).boxed()
    }

    async fn is_denied(&self, route: AgentRoute) -> bool {
        let checked = if let Host(resource, access) = agent_permission(route) {
            self.authorize_host(self.node(), resource, access).await
        } else {
            let now = self.with_current_permissions().await;
            now.and_then(|now| now.authorize(Resource::Agent, &self.settings().node_name, Read))
        };
        checked.is_err_and(|error| error.status == StatusCode::FORBIDDEN)
    }
}
