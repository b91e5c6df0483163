//! The fake node's implementation of `Api`.

use super::*;
use agent_acl::{Access, Resource};
use agent_local::LocalView;
use agent_node::prepared::AgentGrant;
use agent_node::{CacheControl, Found, Members};

impl Api for Arc<FakeNode> {
    fn with_token(&self, _: &str) -> Self {
        self.clone()
    }

    fn for_audit(&self, _: &str) -> Self {
        self.clone()
    }

    fn as_agent(&self, _: AgentGrant) -> Self {
        self.clone()
    }

    fn permissions_without_token(&self) -> Permissions {
        Permissions::unrestricted()
    }

    async fn keyring(&self, op: KeyringOp, _: bool) -> Result<Vec<PoolKeys>, NodeError> {
        let error = match op {
            KeyringOp::List => "Keyring is empty (encryption not enabled)",
            _ => "No keyring to modify (encryption not enabled)",
        };
        let pool = |wan, name: &str| PoolKeys {
            wan,
            datacenter: "dc1".to_owned(),
            nodes: 1,
            errors: [(name.to_owned(), error.to_owned())].into(),
            ..PoolKeys::default()
        };
        Ok(vec![pool(true, "a.dc1"), pool(false, "a")])
    }

    fn secret(&self) -> String {
        String::new()
    }

    fn initial_token(&self) -> Option<agent_state::AclToken> {
        None
    }

    fn set_token(&self, of: TokenUse, secret: &str) -> Result<(), NodeError> {
        self.call(format!("token {of:?} {secret}"))
    }

    async fn permissions(&self) -> Result<Permissions, NodeError> {
        self.permissions.lock().clone()
    }

    async fn permissions_in_datacenter(&self) -> Result<Permissions, NodeError> {
        self.permissions().await
    }

    async fn permissions_of_report(&self) -> Result<Permissions, NodeError> {
        self.permissions().await
    }

    fn for_datacenter(&self, datacenter: &str) -> Self {
        if datacenter == self.datacenter {
            return self.clone();
        }
        let others = self.others.lock();
        let found = others.iter().find(|(name, _)| name == datacenter);
        match found {
            Some((_, other)) => other.clone(),
            None => Arc::new(FakeNode::broken(NodeError::NoPath)),
        }
    }

    async fn datacenters(&self) -> Result<Vec<Datacenter>, NodeError> {
        let others = self.others.lock();
        let names = others.iter().map(|(name, _)| name.as_str());
        let found = std::iter::once("dc1").chain(names).map(|name| Datacenter {
            name: name.to_owned(),
            places: vec![("a".to_owned(), Coordinate::default())],
        });
        Ok(found.collect())
    }

    fn announced_primary(&self) -> Option<String> {
        None
    }

    fn are_all_servers_silent(&self) -> bool {
        self.silent.load(Ordering::Relaxed)
    }

    fn has_deleted_token(&self) -> bool {
        false
    }

    fn has_acls(&self) -> bool {
        false
    }

    fn inherits_intention_policy(&self) -> bool {
        false
    }

    fn inherits_policy(&self) -> bool {
        false
    }

    async fn host_permissions(&self) -> Result<Permissions, NodeError> {
        self.permissions().await
    }

    async fn join_wan(&self, at: &str) -> Result<usize, JoinError> {
        let _ = self.call(format!("join -wan {at}"));
        match at {
            "client" => Err(JoinError::NoPool("Must be a server to join WAN cluster")),
            _ => Ok(1),
        }
    }

    async fn accept_primary(&self) -> Result<(), NodeError> {
        self.call("accept primary".to_owned())
    }

    async fn force_leave_wan(&self, name: &str, prune: bool) -> Result<(), NodeError> {
        self.call(format!("force-leave -wan {name} {prune}"))
    }

    async fn propose(&self, command: Command) -> Result<Outcome, NodeError> {
        self.led()?;
        Ok(self.apply(command))
    }

    async fn read(&self, query: Query, options: ReadOptions) -> Result<Reply, NodeError> {
        Ok(self.find(&query, &options, None).await?.reply_here(&query))
    }

    async fn find<'a>(
        &'a self,
        query: &'a Query,
        options: &'a ReadOptions,
        _: Option<CacheControl>,
    ) -> Result<Found, NodeError> {
        self.led()?;
        if self.silent.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        let read_time = *self.read_time.lock();
        if !read_time.is_zero() {
            tokio::time::sleep(read_time).await;
        }
        let permissions = self.permissions.lock().clone()?;
        if options.min_index > 0 {
            let changed = self.shared.changed(query, options.min_index);
            let _ = tokio::time::timeout(options.wait, changed).await;
        }
        Ok(Found::in_state(
            self.shared.load(),
            query,
            permissions,
            true,
            Duration::from_millis(7),
        )?)
    }

    fn pools(&self) -> Members {
        let lan = vec![
            member("a", 8301, Status::Alive),
            member("b", 8302, Status::Left),
        ];
        Members::new(lan, vec![member("a.dc1", 8302, Status::Alive)])
    }

    fn local_member(&self) -> Arc<Member> {
        member("a", 8301, Status::Alive)
    }

    async fn join(&self, at: &str) -> Result<usize, JoinError> {
        let _ = self.call(format!("join {at}"));
        if at == "127.0.0.9" {
            return Err(JoinError::Connect {
                address: address("127.0.0.9:8301"),
                source: io::Error::other("connection refused"),
            });
        }
        Ok(1)
    }

    fn linger_after_leave(&self) {}

    async fn leave(&self) -> Result<(), NodeError> {
        self.call("leave".into())
    }

    async fn force_leave(&self, name: &str, prune: bool) -> Result<(), NodeError> {
        self.call(format!("force-leave {name} {prune}"))?;
        if name == "zz" {
            return Err(NodeError::NoSuchMember(name.into()));
        }
        Ok(())
    }

    async fn leader_address(&self) -> Result<Option<SocketAddr>, NodeError> {
        match self.led() {
            Err(NodeError::NoLeader) => Ok(None),
            led => led.map(|()| Some(address("127.0.0.1:8300"))),
        }
    }

    async fn peer_addresses(&self) -> Result<Vec<SocketAddr>, NodeError> {
        match self.led() {
            Err(NodeError::NoLeader) => Ok(Vec::new()),
            led => led.map(|()| vec![address("127.0.0.1:8300"), address("127.0.0.2:8300")]),
        }
    }

    async fn raft_configuration(&self, stale: bool) -> Result<(Vec<RaftServer>, u64), NodeError> {
        self.call(format!("configuration {stale}"))?;
        let server = RaftServer {
            id: Uuid::from_u128(1),
            node: "a".into(),
            address: address("127.0.0.1:8300"),
            leader: true,
            voter: true,
            last_index: 9,
        };
        let unknown = RaftServer {
            node: String::new(),
            leader: false,
            voter: false,
            ..server.clone()
        };
        Ok((vec![server, unknown], 5))
    }

    async fn remove_peer(&self, peer: PeerRef) -> Result<(), NodeError> {
        self.call(format!("remove {peer:?}"))?;
        match peer {
            PeerRef::Address(address) if address == "1.1.1.1:1" => {
                Err(NodeError::NoSuchPeer(address))
            }
            _ => Ok(()),
        }
    }

    async fn renew_session(&self, id: Uuid) -> Result<Option<Arc<Session>>, NodeError> {
        self.call(format!("renew {id}"))?;
        Ok(self.shared.load().session(&id))
    }

    async fn verify_files(&self) -> Result<agent_rpc::FileReport, NodeError> {
        Ok(agent_rpc::FileReport::new())
    }

    async fn verify_state(&self) -> Result<agent_rpc::StateReport, NodeError> {
        self.call("verify".to_owned())?;
        Ok(agent_rpc::StateReport {
            index: 1,
            servers: Vec::new(),
        })
    }

    async fn transfer_leader(&self, id: Option<Uuid>) -> Result<(), NodeError> {
        self.call(format!("transfer {id:?}"))?;
        match id {
            Some(id) if id.is_nil() => Err(NodeError::NoTransferTarget),
            _ => Ok(()),
        }
    }

    async fn health(&self) -> Result<ClusterHealth, NodeError> {
        self.call("health".into())?;
        let server = |n: u8, leader| ServerHealth {
            id: Uuid::from_u128(n.into()),
            name: format!("s{n}"),
            address: SocketAddr::from(([127, 0, 0, n], 8300)),
            member_status: Some(agent_gossip::Status::Alive),
            version: "1.19.0".to_owned(),
            leader,
            last_contact: Some(Duration::from_micros(u64::from(n - 1) * 1500)),
            last_term: 2,
            last_index: 90,
            healthy: n < 3,
            voter: true,
            stable_since_ms: 1_604_670_704_500,
        };
        Ok(ClusterHealth {
            servers: vec![server(1, true), server(3, false)],
            healthy: false,
            failure_tolerance: 0,
        })
    }

    fn sample_request(
        &self,
        _: &str,
        _: tokio::time::Instant,
    ) -> Option<Box<agent_rpc::traffic::Sample>> {
        None
    }

    fn is_bad_news(&self, _: &Command) -> bool {
        false
    }

    fn admits_client(&self, secret: &str, _: Option<std::net::IpAddr>) -> bool {
        secret != "limited"
    }

    async fn traffic(&self, _: bool) -> Result<agent_rpc::TrafficReport, NodeError> {
        Ok(agent_rpc::TrafficReport::default())
    }

    async fn activity(&self, _: bool) -> Result<Vec<agent_rpc::ServerActivity>, NodeError> {
        Ok(Vec::new())
    }

    async fn state_usage(&self, _: bool) -> Result<agent_rpc::StateUsage, NodeError> {
        Ok(agent_rpc::StateUsage::default())
    }

    async fn proxy_status(&self) -> Result<agent_rpc::ProxyList, NodeError> {
        Ok(agent_rpc::ProxyList::default())
    }

    async fn observe_cluster(
        &self,
        permissions: &Permissions,
    ) -> Result<ClusterObservations, NodeError> {
        let health = match self.health().await {
            Err(NodeError::NoLeader) => None,
            health => Some(health?),
        };
        let server = RaftServer {
            id: Uuid::from_u128(8301),
            node: "a".into(),
            address: address("127.0.0.1:8300"),
            leader: true,
            voter: true,
            last_index: 9,
        };
        let store = self.shared.load();
        Ok(ClusterObservations {
            cluster_id: store.cluster_id(),
            health,
            configuration: vec![server],
            members: self.pools().lan(permissions).rows,
            history: store.history().to_vec(),
            ..ClusterObservations::default()
        })
    }

    fn view(&self, permissions: Permissions) -> LocalView<'_> {
        self.local.view(permissions)
    }

    async fn fire(&self, event: UserEvent) -> Result<(), NodeError> {
        self.led()?;
        self.events.push(Arc::new(UserEvent { ltime: 5, ..event }));
        Ok(())
    }

    fn events(&self) -> &Events {
        &self.events
    }

    fn coordinate(&self) -> Coordinate {
        Coordinate::default()
    }

    async fn update_coordinate(&self, node: &str, place: Coordinate) -> Result<(), NodeError> {
        self.led()?;
        let node = node.to_owned();
        self.apply(Command::SetCoordinates(vec![NodeCoordinate {
            node,
            place,
        }]));
        Ok(())
    }

    async fn set_ca_config(&self, update: Update) -> Result<bool, NodeError> {
        self.led()?;
        let store = self.shared.load();
        let env = Env::real();
        let step = agent_ca::change(&store, &update, env.clock.unix_ms(), &*env.random)?;
        let Some((step, _)) = step else {
            return Ok(false);
        };
        Ok(self.apply(Command::Ca(step)) == Outcome::Bool(true))
    }

    async fn acl_replication_status(&self) -> Result<ReplicationStatus, NodeError> {
        self.call("copying".to_owned())?;
        // The last of the other datacenters is the primary.
        let source = self.others.lock().last().map(|(name, _)| name.clone());
        Ok(ReplicationStatus {
            source: source.unwrap_or_default(),
            ..ReplicationStatus::default()
        })
    }

    async fn login(&self, login: Login) -> Result<LoginResponse, NodeError> {
        let refused = format!("login {login:?}");
        self.call(refused.clone())?;
        Err(NodeError::Denied(refused.into()))
    }

    async fn oidc_methods(&self) -> Result<Vec<OidcMethod>, NodeError> {
        self.call("OIDC methods".to_owned())?;
        Ok(Vec::new())
    }

    async fn oidc_login_page(&self, start: OidcStart) -> Result<String, NodeError> {
        let begun = format!("login page {start:?}");
        self.call(begun.clone())?;
        Err(NodeError::Denied(begun.into()))
    }

    async fn oidc_callback(&self, callback: OidcCallback) -> Result<LoginResponse, NodeError> {
        let refused = format!("callback {callback:?}");
        self.call(refused.clone())?;
        Err(NodeError::Denied(refused.into()))
    }

    async fn logout(&self) -> Result<(), NodeError> {
        self.call("logout".to_owned())
    }

    async fn leaf(
        &self,
        permissions: &Permissions,
        service: &str,
        min_index: u64,
        wait: Duration,
    ) -> Result<(SharedLeaf, bool), NodeError> {
        permissions.need(Resource::Service, service, Access::Write)?;
        self.call(format!("leaf {service} {min_index} {wait:?}"))?;
        connect::leaf(&self.shared.load(), service)
    }

    fn meta(&self) -> BTreeMap<String, String> {
        BTreeMap::from([("rack".into(), "1".into())])
    }

    fn not_live(&self) -> Option<String> {
        let is_stuck = self.stuck.load(Ordering::SeqCst);
        is_stuck.then(|| "no progress in Raft".to_owned())
    }

    fn not_ready(&self) -> Option<String> {
        self.led().err().map(|error| error.to_string())
    }

    fn servers_support(&self, tag: &str) -> bool {
        !self.upgrading.load(Ordering::SeqCst) || release_0_1_0().contains_key(tag)
    }

    async fn save(&self, stale: bool) -> Result<Snapshot, NodeError> {
        self.call(format!("save {stale}"))?;
        let store = self.shared.load();
        let state = store.encode();
        let about = agent_client::archive::About::new(1, store.last_index(), 5, state.len() as u64);
        let pieces = state.chunks(7).map(Bytes::copy_from_slice).collect();
        Ok(Snapshot { about, pieces })
    }

    fn gauges(&self) -> Vec<Gauge> {
        vec![(
            "state.kv_entries",
            self.shared.load().counts().kv_entries as f64,
        )]
    }

    fn later_gauges(&self) -> GaugeSource {
        let fake = self.clone();
        Box::new(move || fake.gauges())
    }

    fn info(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        let raft = BTreeMap::from([("num_peers".to_owned(), "2".to_owned())]);
        BTreeMap::from([("raft".to_owned(), raft)])
    }
}
