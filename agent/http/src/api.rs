//! The HTTP API's interface to a node.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use agent_acl::Permissions;
use agent_acl::login::{Login, LoginResponse, OidcCallback, OidcMethod, OidcStart};
use agent_acl::replication::ReplicationStatus;
use agent_ca::{SharedLeaf, Update};
use agent_gossip::{JoinError, KeyringOp, Member, UserEvent};
use agent_leader::autopilot::ClusterHealth;
use agent_local::LocalView;
use agent_node::prepared::AgentGrant;
use agent_node::recent_events::Events;
use agent_node::{
    CacheControl, ClusterObservations, Datacenter, Error as NodeError, Found, Gauge, Members, Node,
    PeerRef, PoolKeys, RaftServer, ReadOptions, Reply, Snapshot, TokenUse,
};
use agent_rpc::traffic::Sample;
use agent_rpc::{ProxyList, StateReport, StateUsage, TrafficReport};
use agent_state::{AclToken, Command, Outcome, Query, Session};
use agent_types::coordinate::Coordinate;

use super::GaugeSource;

/// Declares [`Api`] and implements it for [`Node`] by delegating to the methods of the same names. `in X` delegates to the
/// component that `node.X()` returns.
macro_rules! api_of_node {
    (
        $(async fn $waits:ident(&self $(, $argument:ident: $of:ty)*) -> $later:ty $(, in $owner:ident)?;)*
        $(fn $answers:ident(&self $(, $given:ident: $type:ty)*) -> $now:ty $(, in $part:ident)?;)*
    ) => {
        /// The methods of [`Node`] that the API uses. Tests use a fake.
        pub trait Api: Send + Sync + Sized + 'static {
            $(
                #[doc = concat!("See `", stringify!($waits), "` of the node or its part.")]
                fn $waits(&self $(, $argument: $of)*) -> impl Future<Output = $later> + Send;
            )*
            $(
                #[doc = concat!("See `", stringify!($answers), "` of the node or its part.")]
                fn $answers(&self $(, $given: $type)*) -> $now;
            )*
            /// See [`Node::find`].
            fn find<'a>(
                &'a self,
                query: &'a Query,
                options: &'a ReadOptions,
                cache: Option<CacheControl>,
            ) -> impl Future<Output = Result<Found, NodeError>> + Send + 'a;
            /// [`Node::gauges`] for a stream that outlives the request.
            fn later_gauges(&self) -> GaugeSource;
        }

        impl Api for Node {
            $(
                fn $waits(&self $(, $argument: $of)*) -> impl Future<Output = $later> + Send {
                    self$(.$owner())?.$waits($($argument),*)
                }
            )*
            $(
                fn $answers(&self $(, $given: $type)*) -> $now {
                    self$(.$part())?.$answers($($given),*)
                }
            )*
            fn find<'a>(
                &'a self,
                query: &'a Query,
                options: &'a ReadOptions,
                cache: Option<CacheControl>,
            ) -> impl Future<Output = Result<Found, NodeError>> + Send + 'a {
                Node::find(self, query, options, cache)
            }
            fn later_gauges(&self) -> GaugeSource {
                let node = self.clone();
                Box::new(move || node.gauges())
            }
        }
    };
}

api_of_node! {
    async fn keyring(&self, op: KeyringOp, own_only: bool) -> Result<Vec<PoolKeys>, NodeError>;
    async fn permissions(&self) -> Result<Permissions, NodeError>;
    async fn permissions_in_datacenter(&self) -> Result<Permissions, NodeError>;
    async fn permissions_of_report(&self) -> Result<Permissions, NodeError>;
    async fn host_permissions(&self) -> Result<Permissions, NodeError>;
    async fn datacenters(&self) -> Result<Vec<Datacenter>, NodeError>;
    async fn join_wan(&self, address: &str) -> Result<usize, JoinError>, in membership;
    async fn accept_primary(&self) -> Result<(), NodeError>, in route;
    async fn force_leave_wan(&self, name: &str, prune: bool) -> Result<(), NodeError>, in membership;
    async fn propose(&self, command: Command) -> Result<Outcome, NodeError>;
    async fn read(&self, query: Query, options: ReadOptions) -> Result<Reply, NodeError>;
    async fn join(&self, address: &str) -> Result<usize, JoinError>;
    async fn leave(&self) -> Result<(), NodeError>;
    async fn force_leave(&self, name: &str, prune: bool) -> Result<(), NodeError>, in membership;
    async fn leader_address(&self) -> Result<Option<SocketAddr>, NodeError>, in route;
    async fn peer_addresses(&self) -> Result<Vec<SocketAddr>, NodeError>, in route;
    async fn raft_configuration(&self, stale: bool) -> Result<(Vec<RaftServer>, u64), NodeError>, in route;
    async fn remove_peer(&self, peer: PeerRef) -> Result<(), NodeError>;
    async fn transfer_leader(&self, id: Option<Uuid>) -> Result<(), NodeError>;
    async fn verify_state(&self) -> Result<StateReport, NodeError>;
    async fn verify_files(&self) -> Result<agent_rpc::FileReport, NodeError>;
    async fn renew_session(&self, id: Uuid) -> Result<Option<Arc<Session>>, NodeError>;
    async fn health(&self) -> Result<ClusterHealth, NodeError>;
    async fn observe_cluster(&self, permissions: &Permissions) -> Result<ClusterObservations, NodeError>;
    async fn proxy_status(&self) -> Result<ProxyList, NodeError>;
    async fn traffic(&self, all_servers: bool) -> Result<TrafficReport, NodeError>;
    async fn activity(&self, all_servers: bool) -> Result<Vec<agent_rpc::ServerActivity>, NodeError>;
    async fn state_usage(&self, is_detailed: bool) -> Result<StateUsage, NodeError>;
    async fn fire(&self, event: UserEvent) -> Result<(), NodeError>;
    async fn update_coordinate(&self, node: &str, place: Coordinate) -> Result<(), NodeError>;
    async fn set_ca_config(&self, update: Update) -> Result<bool, NodeError>;
    async fn acl_replication_status(&self) -> Result<ReplicationStatus, NodeError>;
    async fn login(&self, login: Login) -> Result<LoginResponse, NodeError>;
    async fn oidc_methods(&self) -> Result<Vec<OidcMethod>, NodeError>;
    async fn oidc_login_page(&self, start: OidcStart) -> Result<String, NodeError>;
    async fn oidc_callback(&self, callback: OidcCallback) -> Result<LoginResponse, NodeError>;
    async fn logout(&self) -> Result<(), NodeError>;
    async fn leaf(&self, permissions: &Permissions, service: &str, min_index: u64, wait: Duration) -> Result<(SharedLeaf, bool), NodeError>;
    async fn save(&self, stale: bool) -> Result<Snapshot, NodeError>, in route;
    fn for_datacenter(&self, datacenter: &str) -> Self;
    fn with_token(&self, secret: &str) -> Self;
    fn sample_request(&self, secret: &str, now: Instant) -> Option<Box<Sample>>, in limiter;
    fn admits_client(&self, secret: &str, address: Option<IpAddr>) -> bool, in limiter;
    fn is_bad_news(&self, command: &Command) -> bool, in route;
    fn are_all_servers_silent(&self) -> bool, in route;
    fn for_audit(&self, secret: &str) -> Self;
    fn as_agent(&self, grant: AgentGrant) -> Self;
    fn permissions_without_token(&self) -> Permissions;
    fn set_token(&self, of: TokenUse, secret: &str) -> Result<(), NodeError>, in tokens;
    fn secret(&self) -> String;
    fn initial_token(&self) -> Option<AclToken>;
    fn announced_primary(&self) -> Option<String>, in membership;
    fn has_acls(&self) -> bool;
    fn has_deleted_token(&self) -> bool;
    fn inherits_policy(&self) -> bool;
    fn inherits_intention_policy(&self) -> bool;
    fn pools(&self) -> Members, in membership;
    fn linger_after_leave(&self) -> ();
    fn local_member(&self) -> Arc<Member>, in membership;
    fn view(&self, permissions: Permissions) -> LocalView<'_>;
    fn events(&self) -> &Events;
    fn coordinate(&self) -> Coordinate, in membership;
    fn meta(&self) -> BTreeMap<String, String>;
    fn not_ready(&self) -> Option<String>, in own_health;
    fn not_live(&self) -> Option<String>, in own_health;
    fn servers_support(&self, tag: &str) -> bool;
    fn gauges(&self) -> Vec<Gauge>;
    fn info(&self) -> BTreeMap<String, BTreeMap<String, String>>;
}
