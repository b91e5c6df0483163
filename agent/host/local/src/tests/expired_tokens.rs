//! Tests that a service returns to the catalog after its token has expired, and that no other definition gets there that way.

use super::*;
use agent_acl::DefaultPolicy;

/// Servers that deny the writes of one token.
struct Denying(&'static str, Arc<TestServers>);

impl Servers for Denying {
    fn read(
        &self,
        token: &CatalogToken,
        query: Query,
        options: ReadOptions,
    ) -> BoxFuture<'_, Result<Reply, RpcError>> {
        self.1.read(token, query, options)
    }

    fn write(
        &self,
        token: &CatalogToken,
        mut command: Command,
    ) -> BoxFuture<'_, Result<Outcome, RpcError>> {
        if *token != CatalogToken::Explicit(Secret(self.0.into())) {
            return self.1.write(token, command);
        }
        let rules = agent_acl::TokenRules {
            accessor: uuid::Uuid::nil(),
            rules: Vec::new(),
            expires_ms: None,
        };
        let nobody = agent_acl::ResolvedToken::new(&rules, DefaultPolicy::Deny, false).unwrap();
        let outcome =
            Permissions::Token(nobody.into()).authorize(&self.1.store.lock(), &mut command);
        let Err(denied) = outcome else {
            panic!("a token without rules may write")
        };
        ready(Err(denied.into())).boxed()
    }

    fn permissions(&self, token: &CatalogToken) -> BoxFuture<'_, Option<Permissions>> {
        self.1.permissions(token)
    }

    fn are_known(&self) -> bool {
        true
    }

    fn nodes(&self) -> usize {
        3
    }

    fn alive(&self) -> BTreeSet<MemberPeriod> {
        self.1.alive()
    }

    fn servers_changed(&self) -> BoxFuture<'_, ()> {
        self.1.servers_changed()
    }
}

/// Starts the agent with an empty catalog, as after a leave.
async fn start(agent: &TestAgent, denied: &'static str) -> (Local, Arc<TestServers>) {
    let local = agent.restart(&[]).await;
    let servers = TestServers::new(None);
    local.start(Arc::new(Denying(denied, servers.clone())));
    (local, servers)
}

async fn register_web(local: &Local, port: u16, token: &str) {
    let web = service(&json!({
        "name": "web", "port": port, "token": token, "check": {"ttl": "1h"},
        "connect": {"sidecar_service": {"check": {"ttl": "1h"}}},
    }));
    local
        .open_view()
        .register_service(&web, false)
        .await
        .unwrap();
}

async fn update_with_renewed_token(local: &Local) {
    let token = Secret("renewed".into());
    let view = local.open_view();
    view.heartbeat("service:web", CheckStatus::Passing, "", &token)
        .await
        .unwrap();
    // The clock is paused, so this ends once all tasks wait.
    tokio::time::sleep(Duration::from_secs(10)).await;
}

#[tokio::test(start_paused = true)]
async fn ttl_update_returns_a_service_and_its_sidecar_after_their_token_has_expired() {
    let agent = TestAgent::new();
    let (local, _) = start(&agent, "none").await;
    register_web(&local, 80, "first").await;
    local.stop().await;

    for _ in 0..2 {
        let (local, servers) = start(&agent, "first").await;
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(servers.services(), Vec::<String>::new());
        update_with_renewed_token(&local).await;
        assert_eq!(servers.services(), ["web", "web-sidecar-proxy"]);
        assert_eq!(local.sync_report().rows, []);
        local.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn ttl_update_does_not_register_a_definition_that_the_catalog_never_accepted() {
    let agent = TestAgent::new();
    let (local, servers) = start(&agent, "forged").await;
    register_web(&local, 80, "first").await;
    register_web(&local, 666, "forged").await;
    update_with_renewed_token(&local).await;
    assert!(!servers.services().contains(&"web".to_owned()));
    local.stop().await;

    let (local, servers) = start(&agent, "forged").await;
    update_with_renewed_token(&local).await;
    assert_eq!(servers.services(), Vec::<String>::new());
}

#[tokio::test]
async fn mark_of_another_definition_is_not_restored() {
    let local = TestAgent::new().restart(&[]).await;
    register_web(&local, 80, "first").await;
    local.table().mark_accepted(|_| true);
    let digest = local.service("web").unwrap().accepted.unwrap();

    register_web(&local, 666, "forged").await;
    local
        .table()
        .restore_accepted([("web".to_owned(), digest)].into());
    assert!(local.service("web").unwrap().accepted.is_none());
}
