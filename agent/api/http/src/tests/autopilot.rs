use super::*;
use agent_leader::autopilot::ServerHealth;

const CONFIGURATION: &str = "/v1/operator/autopilot/configuration";

impl TestServer {
    /// Makes the only other voter respond more slowly than autopilot allows. Returns the health of both servers.
    pub(super) async fn make_unhealthy(&self, voter: &Self) -> [ServerHealth; 2] {
        voter.set_delay(Duration::from_millis(20));
        let strict = r#"{"LastContactThreshold": "1ms"}"#;
        self.put(CONFIGURATION, strict).await.is(200, "true");
        until("b is unhealthy", async || {
            !self.node.health().await.unwrap().healthy
        })
        .await;
        self.node
            .health()
            .await
            .unwrap()
            .servers
            .try_into()
            .unwrap()
    }
}

/// The time of a server's last change of health, in whole seconds.
pub(super) fn stable_since(server: &ServerHealth) -> String {
    let time = jiff::Timestamp::from_second(server.stable_since_ms.cast_signed() / 1000);
    time.unwrap().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

#[tokio::test(start_paused = true)]
async fn the_configuration_has_consuls_shape_and_defaults() {
    let bench = TestServer::new().await;
    let first = bench.get(CONFIGURATION).await.json()["CreateIndex"]
        .as_u64()
        .unwrap();
    assert!((1..=bench.last_index()).contains(&first));
    bench.get(CONFIGURATION).await.is(
        200,
        &format!(r#"{{"CleanupDeadServers":true,"LastContactThreshold":"200ms","MaxTrailingLogs":250,"MinQuorum":0,"ServerStabilizationTime":"0s","RedundancyZoneTag":"","DisableUpgradeMigration":false,"UpgradeVersionTag":"","CreateIndex":{first},"ModifyIndex":{first}}}"#),
    );
    let sent = r#"{"cleanupDeadServers":false,"LastContactThreshold":"1.5s","ServerStabilizationTime":2000000000,"MinQuorum":3,"RedundancyZoneTag":"zone"}"#;
    bench.put(CONFIGURATION, sent).await.is(200, "true");
    let shown = bench.get(CONFIGURATION).await.json();
    assert_eq!(shown["CleanupDeadServers"], false);
    assert_eq!(shown["LastContactThreshold"], "1.5s");
    assert_eq!(shown["ServerStabilizationTime"], "2s");
    assert_eq!(shown["MaxTrailingLogs"], 250);
    assert_eq!(shown["MinQuorum"], 3);
    assert_eq!(shown["RedundancyZoneTag"], "zone");
    let index = shown["ModifyIndex"].as_u64().unwrap();
    let cas = |index: u64| format!("{CONFIGURATION}?cas={index}");
    bench.put(&cas(index + 1), "{}").await.is(200, "false");
    bench.put(&cas(0), "{}").await.is(200, "false");
    bench.put(&cas(index), "{}").await.is(200, "true");
    let shown = bench.get(CONFIGURATION).await.json();
    assert_eq!(shown["CleanupDeadServers"], true);
    assert_eq!(shown["CreateIndex"].as_u64(), Some(first));
}

#[tokio::test(start_paused = true)]
async fn an_invalid_configuration_is_refused() {
    let bench = TestServer::new().await;
    let before = bench.get(CONFIGURATION).await.body;
    for (path, body, status, text) in [
        ("", "{", 400, "Error parsing autopilot config: "),
        (
            "",
            r#"{"MaxTrailingLogs":-1}"#,
            400,
            "Error parsing autopilot config: ",
        ),
        (
            "",
            r#"{"LastContactThreshold":"zz"}"#,
            400,
            "Error parsing autopilot config: time: invalid duration \"zz\"",
        ),
        (
            "",
            r#"{"LastContactThreshold":0}"#,
            500,
            "LastContactThreshold must be above 0",
        ),
        (
            "?cas=x",
            "{}",
            400,
            "Error parsing cas value: strconv.ParseUint: parsing \"x\": invalid syntax",
        ),
    ] {
        let got = bench.put(&format!("{CONFIGURATION}{path}"), body).await;
        assert_eq!(got.status, status, "{body}: {}", got.body);
        assert!(got.body.starts_with(text), "{body}: {}", got.body);
    }
    bench.get(CONFIGURATION).await.is(200, &before);
}

#[tokio::test(start_paused = true)]
async fn health_and_state_have_consuls_shape() {
    let bench = TestServer::new().await;
    let [leader, slow] = bench.make_unhealthy(&bench.add_voter(2).await).await;
    let entry = |server: &ServerHealth, number: u8, name: &str, is_leader: bool| {
        let version = agent_types::version::VERSION;
        let contact = server.last_contact.unwrap().as_millis();
        let contact = if is_leader {
            "0s".to_owned()
        } else {
            format!("{contact}ms")
        };
        let ServerHealth {
            last_term,
            last_index,
            ..
        } = server;
        let since = stable_since(server);
        format!(
            r#"{{"ID":"00000000-0000-0000-0000-00000000000{number}","Name":"{name}","Address":"127.0.0.{number}:8300","SerfStatus":"alive","Version":"{version}","Leader":{is_leader},"LastContact":"{contact}","LastTerm":{last_term},"LastIndex":{last_index},"Healthy":{is_leader},"Voter":true,"StableSince":"{since}"}}"#
        )
    };
    let servers = [entry(&leader, 1, "a", true), entry(&slow, 2, "b", false)].join(",");
    bench.get("/v1/operator/autopilot/health").await.is(
        429,
        &format!(r#"{{"Healthy":false,"FailureTolerance":0,"Servers":[{servers}]}}"#),
    );
    let state = bench.get("/v1/operator/autopilot/state").await;
    assert_eq!(state.status, 200);
    let state = state.json();
    let first = "00000000-0000-0000-0000-000000000001";
    assert_eq!(state["Leader"], first);
    assert_eq!(state["Voters"].as_array().unwrap().len(), 2);
    assert_eq!(state["Servers"][first]["Status"], "leader");
    assert_eq!(state["Servers"][first]["NodeStatus"], "alive");
    assert_eq!(state["OptimisticFailureTolerance"], 0);
}
