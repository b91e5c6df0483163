//! Tests that services and checks survive a restart unchanged, even after a power loss or with a full disk.

use std::path::Path;

use super::*;
use agent_env::Keep;
use agent_state::CheckStatus::{Critical, Passing};

pub(super) fn with_disk() -> (TestAgent, MemoryDisk) {
    let mut agent = TestAgent::new();
    let disk = MemoryDisk::default();
    agent.env.disk = Arc::new(disk.clone());
    (agent, disk)
}

pub(super) fn write(agent: &TestAgent, path: &str, text: &str) {
    let disk = &*agent.env.disk;
    let path = Path::new(path);
    disk.create_dir_all(path.parent().unwrap()).unwrap();
    agent_env::write_atomic(disk, path, text.as_bytes()).unwrap();
}

pub(super) fn stored(definition: Value) -> String {
    json!({"Version": 1, "Definition": definition}).to_string()
}

pub(super) async fn put(local: &Local, definition: Value) {
    local
        .open_view()
        .register_service(&service(&definition), false)
        .await
        .unwrap();
}

fn status(local: &Local, id: &str) -> CheckStatus {
    local.check(id).expect("the check").row.status
}

#[tokio::test]
async fn changes_to_the_embedded_checks_of_a_service_survive_a_restart() {
    let (agent, disk) = with_disk();
    let local = agent.restart(&[]).await;
    for name in ["kept", "removed", "state"] {
        put(
            &local,
            json!({"name": name, "check": {"checkid": name, "ttl": "1h"}}),
        )
        .await;
    }
    put(&local, json!({"name": "kept", "tags": ["v2"]})).await;
    let replacement =
        check(json!({"Name": "state", "ServiceID": "state", "TTL": "1h", "Notes": "new"}));
    local
        .open_view()
        .register_check(&replacement)
        .await
        .unwrap();
    local
        .open_view()
        .heartbeat("kept", Passing, "", &NO_TOKEN)
        .await
        .unwrap();
    local.open_view().deregister_check("removed").await.unwrap();
    assert_eq!(local.store_error(), None);
    disk.crash(Keep::Nothing);
    let local = agent.restart(&[]).await;
    assert_eq!(ids(&local).1, ["kept", "state"]);
    assert_eq!(local.check("state").unwrap().row.notes, "new");
}

#[tokio::test]
async fn power_loss_never_leaves_a_service_without_its_checks() {
    let web = json!({"name": "web", "checks": [{"ttl": "1h"}, {"ttl": "1h"}]});
    for is_of_older_release in [false, true] {
        let mut seen = BTreeSet::new();
        for operations in 0..80 {
            let (agent, disk) = with_disk();
            register(&agent.restart(&[]).await, "other").await;
            if is_of_older_release {
                write(&agent, "/data/services/web", &stored(web.clone()));
            }
            disk.cut_power_after(operations);
            let local = agent.local();
            if local.open(&[], &[]).await.is_ok()
                && local
                    .open_view()
                    .register_service(&service(&web), false)
                    .await
                    .is_ok()
            {
                local.open_view().deregister_service("web").await.unwrap();
            }
            disk.crash(Keep::Nothing);
            let (services, checks) = ids(&agent.restart(&[]).await);
            seen.insert((services.len(), checks.len()));
        }
        assert_eq!(seen, [(1, 0), (2, 2)].into());
    }
}

#[tokio::test]
async fn ttl_that_expired_while_the_agent_was_down_is_critical() {
    struct Later;
    impl agent_env::Clock for Later {
        fn unix_ms(&self) -> u64 {
            u64::MAX / 2
        }
    }
    let mut agent = TestAgent::new();
    let web = json!({"name": "web", "check": {"ttl": "1h", "status": "passing"}});
    put(&agent.restart(&[]).await, web).await;
    assert_eq!(status(&agent.restart(&[]).await, "service:web"), Passing);
    agent.env.clock = Arc::new(Later);
    assert_eq!(status(&agent.restart(&[]).await, "service:web"), Critical);
}

#[tokio::test]
async fn check_that_the_agent_runs_keeps_its_status_after_a_restart() {
    for (initial, last) in [
        ("passing", Critical),
        ("critical", Critical),
        ("critical", Passing),
    ] {
        let agent = TestAgent::new();
        let files = [
            json!({"name": "web", "check": {"args": ["true"], "interval": "1000h", "status": initial}}),
        ];
        let local = agent.restart(&files).await;
        local.report(&local.check("service:web").unwrap().definition, last, "");
        local.store().await;
        let local = agent.restart(&files).await;
        let mut version = local.watch();
        // The next regular run is weeks away.
        while local.check("service:web").unwrap().awaits_result {
            let changed = tokio::time::timeout(Duration::from_secs(120), version.changed());
            changed.await.unwrap().unwrap();
        }
        assert_eq!(status(&local, "service:web"), last);
    }
}

#[tokio::test]
async fn stored_script_is_critical_and_does_not_run_once_scripts_are_disabled() {
    let agent = TestAgent::new();
    let script = json!({"name": "own", "args": ["true"], "interval": "1s", "status": "passing"});
    write(&agent, "/data/checks/own", &stored(script.clone()));
    write(
        &agent,
        "/data/services/web",
        &stored(json!({"name": "web", "check": script})),
    );
    let local = agent.restart(&[]).await;
    assert_eq!(
        ["own", "service:web"].map(|id| status(&local, id)),
        [Critical; 2]
    );
    assert!(local.inner.runners.lock().is_empty());
}

#[tokio::test]
async fn check_with_a_damaged_file_is_critical_until_repaired() {
    let agent = TestAgent::new();
    let files = [json!({"name": "api"})];
    let local = agent.restart(&files).await;
    put(
        &local,
        json!({"name": "web", "check": {"checkid": "a", "ttl": "1h", "status": "passing"}}),
    )
    .await;
    let separate = check(json!({"Name": "b", "ServiceID": "api", "TTL": "1h"}));
    local.open_view().register_check(&separate).await.unwrap();
    let paths = ["/data/checks/a", "/data/checks/b"];
    let intact = agent.env.disk.read(Path::new(paths[0])).unwrap();
    paths.iter().for_each(|path| write(&agent, path, "{"));
    for _ in 0..2 {
        let local = agent.restart(&files).await;
        for (id, service) in [("a", "web"), ("b", "api")] {
            let row = local.check(id).unwrap().row;
            assert_eq!((&*row.service_id, row.status), (service, Critical));
        }
        assert_eq!(local.damaged_files(), paths.map(Path::new));
    }
    write(&agent, paths[0], str::from_utf8(&intact).unwrap());
    let local = agent.restart(&files).await;
    local.open_view().register_check(&separate).await.unwrap();
    for id in ["a", "b"] {
        local
            .open_view()
            .heartbeat(id, Passing, "", &NO_TOKEN)
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn ttl_check_is_critical_after_a_restart_if_its_state_could_not_be_stored() {
    let (agent, disk) = with_disk();
    disk.set_capacity(Some(0));
    let files = [json!({"name": "web", "check": {"ttl": "1h", "status": "passing"}})];
    assert_eq!(status(&agent.restart(&files).await, "service:web"), Passing);
    assert_eq!(
        status(&agent.restart(&files).await, "service:web"),
        Critical
    );
}

#[tokio::test(start_paused = true)]
async fn mark_that_does_not_fit_on_the_disk_is_no_error_and_is_stored_after_a_pause() {
    let (agent, disk) = with_disk();
    let local = agent.restart(&[]).await;
    put(&local, json!({"name": "web", "token": "own"})).await;
    disk.set_capacity(Some(0));
    assert!(local.table().mark_accepted(|_| true));
    local.store().await;
    assert_eq!(local.store_error(), None);

    disk.set_capacity(None);
    for (pause, is_stored) in [(1, false), (300, true)] {
        tokio::time::advance(Duration::from_secs(pause)).await;
        local.store().await;
        let mut copy = TestAgent::new();
        copy.env.disk = Arc::new(disk.copy());
        let web = copy.restart(&[]).await.service("web").unwrap();
        assert_eq!(web.accepted.is_some(), is_stored);
    }
}

#[tokio::test(start_paused = true)]
async fn agent_with_a_full_disk_refuses_registrations_but_accepts_failures_and_deregistrations() {
    let (agent, disk) = with_disk();
    let local = agent.restart(&[]).await;
    local.start(TestServers::new(None));
    put(
        &local,
        json!({"name": "web", "check": {"ttl": "1h", "status": "passing"}}),
    )
    .await;
    register(&local, "gone").await;
    disk.set_capacity(Some(0));
    let refused = local
        .open_view()
        .register_service(&service(&json!({"name": "new"})), false)
        .await;
    assert!(matches!(refused, Err(Error::Disk { .. })));
    local
        .open_view()
        .set_maintenance(None, Some("repairs"), "")
        .await
        .unwrap();
    local
        .open_view()
        .heartbeat("service:web", Critical, "", &NO_TOKEN)
        .await
        .unwrap();
    local.open_view().deregister_service("gone").await.unwrap();
    assert!(local.store_error().is_some());

    let mut crashed = TestAgent::new();
    crashed.env.disk = Arc::new(disk.copy());
    let crashed = crashed.restart(&[]).await;
    assert_eq!(
        (ids(&crashed), status(&crashed, "service:web")),
        (ids(&local), Critical)
    );

    disk.set_capacity(None);
    let mut error = local.inner.store_error.subscribe();
    let stored = tokio::time::timeout(Duration::from_secs(2), error.wait_for(Option::is_none));
    assert!(stored.await.is_ok());
    let local = agent.restart(&[]).await;
    assert_eq!(ids(&local).0, ["web"]);
    assert_eq!(local.check(NODE_MAINTENANCE).unwrap().row.notes, "repairs");
}

#[tokio::test]
async fn sidecars_from_configuration_files_keep_their_ports_after_a_restart() {
    let agent = TestAgent::new();
    let files = ["a", "b"].map(
        |name| json!({"name": name, "connect": {"sidecar_service": {"check": {"ttl": "1h"}}}}),
    );
    agent.restart(&files[1..]).await;
    let local = agent.restart(&files).await;
    let ports =
        ["a-sidecar-proxy", "b-sidecar-proxy"].map(|id| local.service(id).unwrap().row.port);
    assert_eq!(ports, [21001, 21000]);
}

#[tokio::test]
async fn registration_that_waits_for_the_disk_does_not_undo_a_later_deregistration() {
    let agent = TestAgent::new();
    let local = agent.restart(&[]).await;
    register(&local, "web").await;
    let busy_disk = local.inner.persistence.lock().await;
    let view = local.open_view();
    let (_, deregistered, ()) = tokio::join!(biased; register(&local, "web"), view.deregister_service("web"), async { drop(busy_disk) });
    deregistered.unwrap();
    assert!(local.service("web").is_none() && agent.restart(&[]).await.service("web").is_none());
}

#[tokio::test]
async fn deregistration_of_an_unknown_service_waits_for_its_pending_registration() {
    let local = TestAgent::new().restart(&[]).await;
    let busy_disk = local.inner.persistence.lock().await;
    let lookup = async {
        local.open_view().deregister_service("web").await.unwrap();
    };
    tokio::join!(biased; register(&local, "web"), lookup, async { drop(busy_disk) });
}

#[tokio::test]
async fn exposed_checks_keep_their_ports_after_a_restart() {
    let agent = TestAgent::new();
    let local = agent.restart(&[]).await;
    let http = json!({"http": "http://127.0.0.1:1/", "interval": "1000h"});
    let sidecar = json!({"check": {"ttl": "1h"}, "proxy": {"expose": {"checks": true}}});
    for name in ["b", "a"] {
        put(
            &local,
            json!({"name": name, "check": http, "connect": {"sidecar_service": sidecar}}),
        )
        .await;
    }
    let local = agent.restart(&[]).await;
    assert_eq!(
        ["service:a", "service:b"].map(|id| local.check(id).unwrap().row.exposed_port),
        [21501, 21500]
    );
}

#[tokio::test]
async fn critical_check_stays_critical_after_a_power_loss_during_its_replacement() {
    let web = |status: &str| json!({"name": "web", "check": {"ttl": "1h", "status": status}});
    for operations in 0..30 {
        let (agent, disk) = with_disk();
        let local = agent.restart(&[]).await;
        put(&local, web("critical")).await;
        disk.cut_power_after(operations);
        let _ = local
            .open_view()
            .register_service(&service(&web("passing")), false)
            .await;
        disk.crash(Keep::Everything);
        assert_eq!(status(&agent.restart(&[]).await, "service:web"), Critical);
    }
}

#[tokio::test(start_paused = true)]
async fn check_keeps_its_catalog_status_after_a_restart_until_its_first_result_is_due() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let files = [json!({"name": "web", "check": {"http": url, "interval": "1h", "timeout": "1h"}})];
    for (is_listed, wanted) in [(true, Passing), (false, Critical)] {
        let agent = TestAgent::new();
        let servers = TestServers::new(None);
        let local = agent.restart(&files).await;
        let definition = local.check("service:web").unwrap().definition;
        local.report(&definition, Passing, "");
        local.store().await;
        if is_listed {
            local.start(servers.clone());
            local.wait_for_catalog().await;
        }
        local.stop().await;

        let local = agent.restart(&files).await;
        local.start(servers);
        local.wait_for_catalog().await;
        assert_eq!(status(&local, "service:web"), wanted);
        local
            .table()
            .tick(Instant::now() + Duration::from_secs(7200));
        assert_eq!(status(&local, "service:web"), Critical);
    }
}

#[tokio::test]
async fn check_loses_its_status_only_in_the_restart_during_which_its_node_failed() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let files = [json!({"name": "web", "check": {"http": url, "interval": "1h", "timeout": "1h"}})];
    let agent = TestAgent::new();
    let servers = TestServers::new(None);
    for (gossip, wanted) in [
        (&[][..], Critical),
        (&[Passing], Passing),
        (&[Critical, Passing], Critical),
        (&[], Passing),
    ] {
        gossip
            .iter()
            .for_each(|status| servers.set_gossip_check(*status));
        let local = agent.restart(&files).await;
        local.start(servers.clone());
        local.wait_for_catalog().await;
        assert_eq!(status(&local, "service:web"), wanted, "{gossip:?}");

        local.report(&local.check("service:web").unwrap().definition, Passing, "");
        local.wait_for_catalog().await;
        local.store().await;
        local.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_restarts_do_not_keep_a_hanging_check_passing() {
    struct At(u64);
    impl agent_env::Clock for At {
        fn unix_ms(&self) -> u64 {
            self.0 * 60_000
        }
    }
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let files = [json!({"name": "web", "check": {"http": url, "interval": "1h", "timeout": "1h"}})];
    let mut agent = TestAgent::new();
    let local = agent.restart(&files).await;
    local.report(&local.check("service:web").unwrap().definition, Passing, "");
    local.store().await;
    local.stop().await;

    for (minute, wanted) in [(0, Passing), (70, Passing), (140, Critical)] {
        agent.env.clock = Arc::new(At(minute));
        let local = agent.restart(&files).await;
        assert_eq!(status(&local, "service:web"), wanted, "minute {minute}");
        local.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn check_taken_over_from_consul_keeps_its_catalog_status_until_its_first_result_is_due() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let files = [
        json!({"name": "web", "check": {"checkid": "slow", "http": url, "interval": "1h", "timeout": "1h"}}),
        json!({"name": "proxy", "check": {"checkid": "alias", "aliasservice": "web"}}),
    ];
    let statuses = |local: &Local| ["slow", "alias"].map(|id| status(local, id));
    for listed in [Passing, CheckStatus::Warning, Critical] {
        let servers = TestServers::new(None);
        let consul = TestAgent::new().restart(&files).await;
        consul.report(&consul.check("slow").unwrap().definition, listed, "");
        consul.start(servers.clone());
        consul.wait_for_catalog().await;
        consul.stop().await;

        let agent = TestAgent::new();
        let began = Instant::now();
        let result = json!({"CheckID": "slow", "Status": "critical", "Output": "", "ExpiresUnixMs": 0, "IsInCatalog": true});
        write(&agent, "/data/checks/state/slow", &result.to_string());
        agent.restart(&files).await.stop().await;
        let local = agent.restart(&files).await;
        assert_eq!((statuses(&local), Instant::now()), ([Critical; 2], began));
        local.start(servers);
        local.wait_for_catalog().await;
        assert_eq!(statuses(&local), [listed; 2]);
        local
            .table()
            .tick(Instant::now() + Duration::from_secs(7200));
        assert_eq!(statuses(&local), [Critical; 2]);
    }
}

#[tokio::test]
async fn sidecar_is_not_assigned_the_configured_port_of_a_later_sidecar() {
    let files = [("a", 0), ("b", 21000)].map(
        |(name, port)| json!({"name": name, "connect": {"sidecar_service": {"port": port, "check": {"ttl": "1h"}}}}),
    );
    let local = TestAgent::new().restart(&files).await;
    assert_eq!(local.service("a-sidecar-proxy").unwrap().row.port, 21001);
}

#[tokio::test]
async fn backup_copies_of_service_and_check_files_are_reported_and_not_loaded() {
    let agent = TestAgent::new();
    let copies = ["/data/services/web.bak", "/data/checks/disk-old"];
    write(&agent, copies[0], &stored(json!({"name": "web"})));
    write(
        &agent,
        copies[1],
        &stored(json!({"name": "disk", "ttl": "1h"})),
    );
    let local = agent.restart(&[]).await;
    assert_eq!(ids(&local), (vec![], vec![]));
    assert_eq!(local.damaged_files(), copies.map(Path::new));
}

#[tokio::test]
async fn check_with_a_new_target_runs_at_once() {
    let web = |program| json!({"name": "web", "check": {"args": [program], "interval": "10000h", "timeout": "100s"}});
    let local = TestAgent::new().restart(&[web("false")]).await;
    let mut version = local.watch();
    local.reload(&[service(&web("true"))], &[]).unwrap();
    while status(&local, "service:web") != Passing {
        let changed = tokio::time::timeout(Duration::from_secs(120), version.changed());
        changed.await.unwrap().unwrap();
    }
}
