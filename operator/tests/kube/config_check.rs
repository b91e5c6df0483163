//! A changed configuration is checked before any agent gets it.

use serde_json::{Value, json};

use crate::fake_kube::{BAD_LEVEL, FakeKube, NEW_KEY, OLD_IMAGE, TYPO};
use crate::perturbation::{run_until, with_a_fault_in_any_request};
use crate::support::cluster::{ended, pods, rounds, settle, settled, three};
use operator::plan::Step;

fn assert_all_could_restart(platform: &FakeKube) {
    let world = platform.world();
    let is_server = |pod: &&Value| pod["metadata"]["labels"]["consulcluster.dev/role"] == "server";
    for pod in world.list("pods").filter(is_server) {
        assert_eq!(
            world.start_refusal(pod),
            None,
            "{}",
            pod["metadata"]["name"]
        );
    }
}

fn files(platform: &FakeKube) -> Vec<Value> {
    let world = platform.world();
    let data = world
        .list("configmaps")
        .filter_map(|map| map["data"].as_object());
    data.flat_map(|files| files.values().cloned()).collect()
}

#[tokio::test]
async fn servers_keep_their_old_config_across_restarts_if_the_new_one_is_invalid() {
    let start = settled(json!({"servers": 3, "extraArgs": ["-hcl=a = \"$(B)\""]})).await;
    for (field, mistake, why) in [
        ("config", json!({TYPO: "DEBUG"}), TYPO),
        ("config", json!({"log_level": BAD_LEVEL}), BAD_LEVEL),
        ("extraArgs", json!([format!("-{TYPO}")]), TYPO),
    ] {
        let platform = start.fork();
        let before = pods(&platform);
        let files_before = files(&platform);
        platform.world().change(field, mistake);
        rounds(&platform, 10).await;
        let stalled = platform.world().condition("Stalled");
        assert!(
            stalled.starts_with("True Refused: the agents keep") && stalled.contains(why),
            "{stalled}"
        );
        assert!(before.iter().all(|pod| pods(&platform).contains(pod)));
        platform.world().terminate("demo-server-0", false);
        platform.world().agents.kill("demo-server-1");
        rounds(&platform, 15).await;
        assert_eq!(platform.world().cluster()["status"]["ready"], "3/3");
        let former = start.world().cluster()["spec"].get(field).cloned();
        platform.world().change(field, former.unwrap_or(json!({})));
        settle(&platform).await;
        ended(&platform, 3, "taken back");
        assert_eq!(files(&platform), files_before);
        assert_eq!(platform.world().list("jobs").count(), 0);
    }
}

/// Image and configuration change together.
#[tokio::test]
async fn no_server_gets_a_config_key_that_its_image_does_not_support() {
    let platform = settled(three()).await;
    let operator = platform.operator();
    for (image, config) in [("agent:2", json!({NEW_KEY: true})), (OLD_IMAGE, json!({}))] {
        platform.world().change("image", json!(image));
        platform.world().change("config", config.clone());
        let mut left = 0..300;
        while platform.round(&operator).await != Some(Step::Steady) {
            assert_all_could_restart(&platform);
            assert!(left.next().is_some(), "{}", platform.why());
        }
        settle(&platform).await;
        assert_eq!(
            platform.world().used(NEW_KEY),
            vec![config[NEW_KEY].clone(); 3]
        );
    }
}

#[tokio::test]
async fn the_config_is_applied_unchecked_if_jobs_are_forbidden() {
    let platform = settled(three()).await;
    platform.world().forbidden = "jobs";
    platform
        .world()
        .change("config", json!({"enable_debug": true}));
    settle(&platform).await;
    assert_eq!(platform.world().used("enable_debug"), vec![json!(true); 3]);
}

#[tokio::test]
#[ignore = "make test-all"]
async fn an_invalid_config_is_not_published_despite_a_fault_in_any_request() {
    let start = settled(three()).await;
    start.world().change("config", json!({TYPO: "DEBUG"}));
    with_a_fault_in_any_request(&start, async |platform, what| {
        let is_end = |step: &Step| {
            assert_all_could_restart(platform);
            matches!(step, Step::Stalled(_))
        };
        run_until(platform, what, is_end).await;
    })
    .await;
}

fn dns(server: &str) -> Value {
    json!({"nameservers": [server], "searches": ["cluster.local"]})
}

fn dns_of_server(platform: &FakeKube) -> Value {
    platform.world().get("pods", "demo-server-0").unwrap()["spec"]["dnsConfig"].clone()
}

#[tokio::test]
async fn a_dns_config_with_a_broken_name_server_reaches_no_agent() {
    let platform = settled(json!({"servers": 1})).await;
    platform.world().change("dnsPolicy", json!("None"));
    platform.world().change("dnsConfig", dns("192.0.2.1"));
    rounds(&platform, 20).await;
    let said = platform.world().condition("Stalled");
    assert!(
        said.contains("spec.dnsConfig") && said.contains("failed to lookup"),
        "{said}"
    );
    assert_eq!(dns_of_server(&platform), Value::Null);

    platform.world().change("dnsConfig", dns("10.0.0.10"));
    rounds(&platform, 30).await;
    assert_eq!(dns_of_server(&platform), dns("10.0.0.10"));
    assert_eq!(platform.world().list("jobs").count(), 0);
}

#[tokio::test]
async fn the_dns_config_check_is_skipped_if_the_previous_name_server_fails_too() {
    let platform = settled(json!({"servers": 1, "dnsConfig": dns("192.0.2.1")})).await;
    platform.world().change("dnsConfig", dns("192.0.2.2"));
    rounds(&platform, 30).await;
    assert_eq!(dns_of_server(&platform), dns("192.0.2.2"));
    assert!(platform.world().events.contains(&"CheckSkipped".to_owned()));
}
