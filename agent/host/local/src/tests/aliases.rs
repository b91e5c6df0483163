//! Tests that a local alias check follows only what its token may read.

use super::*;
use agent_acl::{DefaultPolicy, ResolvedToken, TokenRules};
use agent_state::CheckStatus::{Critical, Passing};

/// The permissions to write the services whose names start with `own`, and to read the service `readable`.
fn permissions(readable: &str) -> Permissions {
    let rules = format!(
        r#"service_prefix "own" {{ policy = "write" }} service "{readable}" {{ policy = "read" }}"#
    );
    let rules = TokenRules {
        accessor: uuid::Uuid::nil(),
        rules: vec![rules],
        expires_ms: None,
    };
    Permissions::Token(
        ResolvedToken::new(&rules, DefaultPolicy::Deny, false)
            .unwrap()
            .into(),
    )
}

fn payroll() -> [Value; 1] {
    [json!({"name": "payroll", "check": {"ttl": "1000h", "status": "passing"}})]
}

/// Registers `own` with an alias of `payroll`, and `own-chained` with an alias of `own`.
async fn register_aliases(local: &Local, readable: &str) {
    let view = local.view(permissions(readable));
    for (name, target) in [("own", "payroll"), ("own-chained", "own")] {
        let definition = json!({"name": name, "token": "t", "check": {"alias_service": target}});
        view.register_service(&service(&definition), false)
            .await
            .unwrap();
    }
}

fn statuses(local: &Local) -> [CheckStatus; 2] {
    ["service:own", "service:own-chained"].map(|id| local.check(id).unwrap().row.status)
}

#[tokio::test]
async fn alias_of_a_hidden_service_is_critical_also_after_restarts_without_its_token() {
    for (readable, wanted) in [("payroll", Passing), ("other", Critical)] {
        let agent = TestAgent::new();
        let local = agent.restart(&payroll()).await;
        register_aliases(&local, readable).await;
        assert_eq!(statuses(&local), [wanted; 2]);

        for _ in 0..2 {
            assert_eq!(statuses(&agent.restart(&payroll()).await), [wanted; 2]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn alias_follows_changes_of_its_tokens_permissions() {
    let local = TestAgent::new().restart(&payroll()).await;
    register_aliases(&local, "other").await;
    let servers = TestServers::new(None);
    local.start(servers.clone());

    let mut version = local.watch();
    for (readable, wanted) in [("payroll", Passing), ("other", Critical)] {
        *servers.permissions.lock() = Some(permissions(readable));
        let applied = version.wait_for(|_| statuses(&local) == [wanted; 2]);
        let in_time = tokio::time::timeout(Duration::from_secs(60), applied).await;
        assert!(in_time.is_ok(), "{readable}");
    }
}

#[tokio::test]
async fn sidecars_and_checks_from_files_need_no_permission_for_their_alias() {
    let in_file = json!({"name": "file", "token": "t", "check": {"alias_service": "own"}});
    let local = TestAgent::new().restart(&[in_file]).await;
    let own = json!({"name": "own", "connect": {"sidecar_service": {"token": "t"}}});
    local
        .open_view()
        .register_service(&service(&own), false)
        .await
        .unwrap();

    assert_eq!(local.table().alias_tokens(), []);
    for id in ["service:file", "service:own-sidecar-proxy:2"] {
        assert_eq!(local.check(id).unwrap().row.status, Passing);
    }
}
