//! All controllers with their watches and timers, on a paused clock: broken watches, and the requests that an idle cluster
//! causes.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use operator::controller::{self, Metrics, Options};
use operator::driver::kube::agents::Reach;
use operator_catalog_sync::access::Policy;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::fake_kube::watches::{Break, Watched};
use crate::fake_kube::{FakeKube, PLACE};
use crate::support::cluster::{rest, settled, unprotected};
use crate::support::metadata::{assert_team_of, set_team};
use crate::support::simulator::{Random, number};

/// Seeds of an ordinary run. `SEEDS=2000` runs more, from `FIRST` on.
const SEEDS: u64 = 3;
/// Maximum time from the return of the API server until every watch works.
const RECOVERY: Duration = Duration::from_secs(5);

/// A change that the operator can only notice in time through a watch.
#[derive(Debug, Clone, Copy)]
enum Change {
    Create(&'static str),
    Touch(&'static str, &'static str),
    Delete(&'static str, &'static str),
}

const CHANGES: [Change; 15] = [
    Change::Create("consulclusters"),
    Change::Create("consulsnapshots"),
    Change::Create("consulsnapshotschedules"),
    Change::Create("consulrestores"),
    Change::Create("consulconfigentries"),
    Change::Create("consulaclpolicies"),
    Change::Create("consulaclroles"),
    Change::Create("consulacltokens"),
    Change::Create("consulauthmethods"),
    Change::Create("consulcatalogsyncs"),
    Change::Touch("consulclusters", "demo"),
    Change::Touch("pods", "demo-server-0"),
    Change::Touch("statefulsets", "demo-server"),
    Change::Delete("services", "demo-server"),
    Change::Delete("poddisruptionbudgets", "demo-server"),
];

/// A running operator with one steady cluster.
struct Scene {
    platform: FakeKube,
    api: Watched,
    metrics: Arc<Metrics>,
    _operator: JoinSet<()>,
}

async fn formed() -> FakeKube {
    settled(unprotected(3)).await
}

impl Scene {
    async fn start(platform: FakeKube) -> Self {
        Self::with_sync(platform, Policy::default()).await
    }

    async fn with_sync(platform: FakeKube, catalog_sync: Policy) -> Self {
        let options = Options {
            namespace: catalog_sync.watched_namespace.clone(),
            image: Some("agent:1".into()),
            reach: Reach::Proxy,
            identity: "test".into(),
            leads: Arc::new(|| true),
        };
        let api = Watched::new(&platform);
        let metrics = Arc::<Metrics>::default();
        let mut operator = JoinSet::new();
        operator.spawn(controller::run(
            api.client(),
            options,
            catalog_sync,
            Arc::clone(&metrics),
            pending(),
        ));

        sleep(RECOVERY).await;
        api.server().requests.clear();
        Scene {
            platform,
            api,
            metrics,
            _operator: operator,
        }
    }

    /// Number of requests whose path ends like this.
    fn requests(&self, end: &str) -> usize {
        let server = self.api.server();
        server
            .requests
            .iter()
            .filter(|path| path.ends_with(end))
            .count()
    }

    fn make(&self, change: Change) {
        match change {
            Change::Create(plural) => {
                let object = json!({"metadata": {"name": "new"}});
                self.platform.world().store(plural, "new", object);
            }
            Change::Touch(plural, name) => self.api.server().touch(plural, name),
            Change::Delete(plural, name) => {
                drop(self.platform.world().remove(plural, name).unwrap())
            }
        }
        self.api.server().requests.clear();
        self.api.server().publish();
    }

    /// Ends the fault, and checks that the operator reacts to the change in time.
    async fn expect(&self, change: Change, story: &str) {
        self.api.server().recover();
        sleep(RECOVERY).await;

        let is_noticed = match change {
            Change::Create(plural) => {
                self.platform.world().remove(plural, "new");
                self.api.server().publish();
                self.requests(&format!("/{plural}/new")) > 0
            }
            Change::Touch(..) => self.requests("/consulclusters/demo") > 0,
            Change::Delete(plural, name) => self.platform.world().get(plural, name).is_some(),
        };
        assert!(is_noticed, "{change:?} was missed: {story}");
    }

    /// The series of the metric that have counted a failure.
    fn failures(&self) -> Vec<String> {
        let text = self.metrics.text(true);
        let series = text
            .lines()
            .filter_map(|line| line.strip_prefix("operator_watch_failures_total"));
        series
            .filter(|line| !line.ends_with(" 0"))
            .map(str::to_owned)
            .collect()
    }
}

#[tokio::test(start_paused = true)]
async fn watch_misses_no_change_after_a_reset_or_an_expired_resource_version() {
    let scene = Scene::start(formed().await).await;
    for fault in [Break::Reset, Break::Expired] {
        for change in CHANGES {
            scene.api.server().fail(fault, "");
            scene.make(change);
            scene.expect(change, &format!("{fault:?}")).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn persistently_broken_watch_is_reported_and_delays_no_other_watch() {
    let scene = Scene::start(formed().await).await;
    scene.api.server().fail(Break::Expired, "");
    sleep(RECOVERY).await;
    assert_eq!(scene.failures(), [""; 0]);
    assert_eq!(scene.requests(""), 0, "unchanged objects were reconciled");

    scene.api.server().attempts = 0;
    scene
        .api
        .server()
        .fail(Break::Refused(StatusCode::FORBIDDEN), "daemonsets");
    sleep(Duration::from_secs(60)).await;
    assert!(scene.api.server().attempts < 60);
    let failures = scene.failures();
    assert!(
        matches!(&failures[..], [only] if only.contains("DaemonSet")),
        "{failures:?}"
    );

    scene.make(Change::Touch("pods", "demo-server-0"));
    sleep(Duration::from_millis(10)).await;
    assert_ne!(scene.requests("/consulclusters/demo"), 0);

    scene.api.server().recover();
    let failures = scene.failures();
    sleep(RECOVERY).await;
    assert_eq!(scene.failures(), failures);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_deleted_during_an_outage_is_removed_from_the_metrics() {
    let scene = Scene::start(formed().await).await;
    assert!(scene.metrics.text(true).contains("demo"));

    scene.api.server().fail(Break::Outage, "");
    scene.make(Change::Delete("consulclusters", "demo"));
    sleep(RECOVERY).await;
    scene.api.server().recover();
    sleep(RECOVERY).await;
    assert!(!scene.metrics.text(true).contains("demo"));
}

#[tokio::test(start_paused = true)]
async fn every_watch_recovers_in_a_simulation_of_faults() {
    let formed = formed().await;
    let first = number("FIRST").unwrap_or(0);
    for seed in first..first + number("SEEDS").unwrap_or(SEEDS) {
        let mut random = Random(seed);
        let mut story = vec![format!("seed {seed}; again: FIRST={seed} SEEDS=1")];
        let scene = Scene::start(formed.fork()).await;
        let watches = scene.api.server().open_watches();

        for _ in 0..4 {
            let status = StatusCode::from_u16(random.pick(&[401, 403, 404, 410, 429, 503, 504]));
            let fault = random.pick(&[
                Break::Reset,
                Break::Expired,
                Break::Outage,
                Break::Refused(status.unwrap()),
            ]);
            let prefix = match fault {
                Break::Outage => "",
                _ => random.pick(&["", "", "consul", "pod", "s"]),
            };
            let duration = Duration::from_millis(random.pick(&[0, 300, 4_000, 15_000, 70_000]));
            let change = random.pick(&CHANGES);
            let compacts = random.pick(&[false, true]);
            story.push(format!(
                "{fault:?} of {prefix}* for {duration:?}, {change:?}, compacts: {compacts}"
            ));

            scene.api.server().fail(fault, prefix);
            scene.make(change);
            if compacts {
                scene.api.server().compact();
            }
            sleep(duration).await;
            scene.expect(change, &story.join("\n")).await;
            assert_eq!(scene.api.server().open_watches(), watches, "{story:#?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_cluster_gets_one_full_reconcile_in_ten_minutes() {
    let scene = Scene::start(formed().await).await;
    // The status has the system's time, which is not paused.
    scene.platform.world().edit("consulclusters", "demo")["status"]["observedTime"] =
        json!("2020-01-01T00:00:00Z");
    let before = scene.metrics.reconciles.get();
    sleep(Duration::from_secs(800)).await;

    let requests = scene.api.server().requests.clone();
    let (to_agents, to_api): (Vec<_>, Vec<_>) =
        requests.iter().partition(|path| path.contains("/proxy/"));
    let ends: Vec<_> = to_api
        .iter()
        .filter_map(|path| path.rsplit('/').next())
        .collect();
    assert_eq!(
        ends,
        [
            "demo",
            "statefulsets",
            "pods",
            "persistentvolumeclaims",
            "configmaps",
            "demo-security",
            "node-server-0",
            "node-server-1",
            "node-server-2",
            "status"
        ]
    );

    // The event of the operator's own write causes no request.
    let checks = scene.metrics.reconciles.get() - before - 1;
    assert!((10..=17).contains(&checks), "{checks}");
    // Only the full reconcile asks the three servers for their readiness.
    assert_eq!(to_agents.len() as u64, 11 * checks + 3);
}

#[tokio::test(start_paused = true)]
async fn the_objects_of_the_catalog_sync_have_the_common_metadata() {
    let platform = settled(unprotected(1)).await;
    set_team(&platform, Some("a"));
    platform.world().change(
        "catalogSync",
        json!({"toKubernetes": {"serviceType": "ClusterIP"}}),
    );
    rest(&platform).await;
    let policy = Policy {
        is_enabled: true,
        trusted_namespaces: ["prod".to_owned()].into(),
        ..Policy::default()
    };
    let scene = Scene::with_sync(platform, policy).await;
    let platform = &scene.platform;

    let sync = platform.world().get("consulcatalogsyncs", "demo").cloned();
    let slice = platform.world().list("endpointslices").next().cloned();
    let slice = slice.unwrap_or_else(|| panic!("nothing was imported: {sync:?}"));
    assert_team_of(
        platform,
        "endpointslices",
        slice["metadata"]["name"].as_str().unwrap(),
        Some("a"),
    );
    assert_team_of(platform, "services", "db", Some("a"));
    assert_team_of(platform, "consulcatalogsyncs", "demo", Some("a"));

    for team in [Some("b"), None] {
        set_team(platform, team);
        scene.make(Change::Touch("consulclusters", "demo"));
        sleep(RECOVERY).await;
        assert_team_of(platform, "consulcatalogsyncs", "demo", team);
    }
}

/// Kubernetes deletes the operator's pod or RoleBinding five seconds after their namespace.
#[tokio::test(start_paused = true)]
async fn finalizers_are_removed_before_the_operator_loses_its_namespace() {
    const FOREIGN: &str = "example.com/other";
    let resources = [
        ("consulconfigentries", "new"),
        ("consulcatalogsyncs", "demo"),
    ];

    for watched_namespace in [None, Some(PLACE.0.to_owned())] {
        let platform = formed().await;
        platform
            .world()
            .change("catalogSync", json!({"toKubernetes": {}}));
        let entry = json!({
            "apiVersion": "consulcluster.dev/v1alpha1",
            "kind": "ConsulConfigEntry",
            "metadata": {"name": "new", "finalizers": [FOREIGN]},
            "spec": {"cluster": "demo", "kind": "service-defaults", "name": "web", "entry": {"Protocol": "http"}},
        });
        platform.world().store("consulconfigentries", "new", entry);
        rest(&platform).await;
        let policy = Policy {
            is_enabled: true,
            watched_namespace,
            ..Policy::default()
        };
        let scene = Scene::with_sync(platform, policy).await;
        let finalizers = || {
            let world = scene.platform.world();
            resources.map(|(plural, name)| {
                world.get(plural, name).unwrap()["metadata"]["finalizers"].clone()
            })
        };
        let with_own = [
            json!([FOREIGN, "consulcluster.dev/consul-object"]),
            json!(["consulcluster.dev/catalog-sync"]),
        ];
        assert_eq!(finalizers(), with_own);

        let store_namespace = |metadata| {
            let namespace = json!({"metadata": metadata});
            scene
                .platform
                .world()
                .store("namespaces", PLACE.0, namespace);
            scene.api.server().publish();
        };
        store_namespace(json!({"name": PLACE.0, "deletionTimestamp": "2026-11-23T12:00:00Z"}));
        sleep(Duration::from_secs(2)).await;
        for _ in 0..14 {
            sleep(Duration::from_millis(210)).await;
            assert_eq!(finalizers(), [json!([FOREIGN]), json!([])]);
        }

        // A namespace of the same name is created again.
        store_namespace(json!({"name": PLACE.0}));
        sleep(Duration::from_secs(90)).await;
        assert_eq!(finalizers()[0], with_own[0]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_operator_for_one_namespace_reports_that_it_copies_no_ca_bundle() {
    for watched_namespace in [None, Some(PLACE.0.to_owned())] {
        let is_limited = watched_namespace.is_some();
        let platform = settled(json!({"servers": 1, "tls": {"caBundle": {}}})).await;
        let policy = Policy {
            watched_namespace,
            ..Policy::default()
        };
        let scene = Scene::with_sync(platform, policy).await;
        let message = scene.platform.world().condition("Reconciling");
        assert_eq!(message.contains("watchNamespace"), is_limited, "{message}");
    }
}
