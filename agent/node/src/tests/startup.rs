//! Tests of the joins at startup, and of the initial state of a new cluster.

use super::*;
use crate::membership::join;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_that_has_used_up_its_join_attempts_fails() {
    let fixture = Fixture::new();
    let more = format!(
        r#", "retry_join": [{:?}], "retry_max": 1"#,
        fixture.address(2)
    );
    let node = fixture.start(9, &more).await;
    let mut phase = node.phase();
    let failed = phase.wait_for(|phase| matches!(phase, Phase::Failed(_)));
    let failed = tokio::time::timeout(HANG, failed).await.unwrap().unwrap();
    assert!(matches!(&*failed, Phase::Failed(why) if why.contains("max join retry exhausted")));
    drop(failed);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retry_join_continues_while_only_the_agent_itself_answers() {
    let fixture = Fixture::new();
    let own = fixture.address(9);
    let other = fixture.address(10);
    let more = format!(r#", "retry_join": [{own:?}, {other:?}], "retry_interval": "10ms""#);
    let a = fixture.start(9, &more).await;
    let answers = a.membership().join_all(join::Pool::Lan, &[own]).await;
    assert_eq!((answers.others, answers.own), (0, true));
    let b = fixture.start(10, "").await;
    until("a has joined b", async || a.members().len() == 2).await;
    a.shutdown().await;
    b.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_that_reaches_only_itself_does_not_fail() {
    let fixture = Fixture::new();
    let node = fixture.start(9, "").await;
    let addresses = [fixture.address(9)];
    let retry = join::Retry {
        addresses: &addresses,
        interval: Duration::from_millis(1),
        max_attempts: 2,
    };
    let answers = node
        .membership()
        .join_all(join::Pool::Lan, &addresses)
        .await;
    node.membership()
        .retry_join(join::Pool::Lan, retry, answers, |_| ())
        .await
        .unwrap();
    node.shutdown().await;
}

/// A server that has lost its data and is still told to bootstrap, while its cluster cannot be reached.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrap_with_join_forms_no_cluster_before_an_address_has_answered() {
    let fixture = Fixture::new();
    let b = fixture.start(2, r#", "bootstrap": true"#).await;
    until("b leads", async || status(&b).is_leader()).await;
    b.shutdown().await;
    let join = format!(
        r#", "bootstrap": true, "start_join": [{:?}], "retry_interval": "10ms""#,
        fixture.address(2)
    );
    let a = fixture.start(1, &join).await;
    let b = fixture.start(2, "").await;
    until("both are in the cluster of b", async || {
        status(&a).peers.len() == 2 && status(&b).peers.len() == 2
    })
    .await;
    a.shutdown().await;
    b.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn initial_management_token_exists_before_the_first_node_is_in_the_catalog() {
    let fixture = Fixture::new();
    let acl = r#"{"enabled": true, "tokens": {"initial_management": "secret"}}"#;
    let more = format!(r#", "bootstrap": true, "acl": {acl}"#);
    let a = fixture.start(1, &more).await;
    let shared = &a.inner.server.as_ref().unwrap().shared;
    let node = || shared.load().read(&queries::node("n1".into()));
    until("n1 is in the catalog", async || node().is_some()).await;
    let token = shared.load().acl().token_of("secret").unwrap();
    assert!(token.create_index < node().unwrap().create_index);
    a.shutdown().await;
}
