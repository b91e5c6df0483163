//! The rotation of the management token.

use serde_json::json;
use tests::{TestEnv, wait_for};

use crate::bad_days::run;

fn management_token(env: &TestEnv) -> String {
    run(
        env,
        "kubectl get secret c-security -o jsonpath={.data.token} | base64 -d",
    )
}

fn list_tokens(env: &TestEnv, token: &str) -> String {
    run(
        env,
        &format!("kubectl exec c-server-0 -- agent acl token list -token={token} 2>&1 || true"),
    )
}

#[test]
#[ignore = "make test-all"]
fn a_replaced_management_token_stays_revoked_under_new_leaders() {
    let env = crate::rollout::start("token", &json!({"servers": 3}));
    for request in [
        "kubectl annotate consulcluster c consulcluster.dev/rotate-token=1",
        r#"kubectl patch secret c-security -p '{"stringData": {"token": "8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11"}}'"#,
    ] {
        let old = management_token(&env);
        let before = env.server_uids("c");
        run(&env, request);
        env.wait_replaced("c", &before);
        wait_for("the old token is deleted", || {
            let said = list_tokens(&env, &old);
            said.contains("ACL not found").then_some(()).ok_or(said)
        });
        let leader = env.wait_ready("c")["status"]["leader"].take();
        let before = env.server_uids("c");
        run(&env, &format!("kubectl delete pod {leader}"));
        env.wait_one_replaced("c", &before);
        assert!(list_tokens(&env, &old).contains("ACL not found"));
        let tokens = list_tokens(&env, &management_token(&env));
        assert_eq!(
            tokens.matches("global-management").count(),
            2,
            "expected the new token and the operator's token"
        );
    }
}
