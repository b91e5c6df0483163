//! Runs scenarios with a fault injected into one of their requests, and applies that to the bootstrap.

use std::collections::BTreeMap;
use std::fmt::Debug;

use operator::plan::Step;
use serde_json::{Value, json};

use crate::fake_kube::{CUTS, Cut, FakeKube, PLACE, Reconciled};
use crate::support::cluster::ended;
use crate::support::simulator::{Random, number};

/// Maximum number of requests of a scenario in which `make soak` tries each fault.
const REQUESTS_MAX: u64 = 64;

/// Limit of rounds, far more than any scenario needs.
const ROUNDS_MAX: usize = 400;

/// Picks the faults to try, each with the index of its request: one for each kind of request, and each fault at least once. The
/// choice follows from a seed, which is printed and can be set with `SEED`. `SEEDS=N` adds a [`sweep`] of N requests.
fn sample(kinds: &[String]) -> Vec<(Cut, usize)> {
    let seed = number("SEED").unwrap_or_else(|| rand::random::<u32>().into());
    println!("SEED={seed} chooses the faults");
    let mut random = Random(seed);
    let mut requests: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (request, kind) in kinds.iter().enumerate() {
        requests.entry(kind).or_default().push(request);
    }
    let requests: Vec<Vec<usize>> = requests.into_values().collect();
    let first = random.below(CUTS.len());
    let runs = 0..requests.len().max(CUTS.len());
    let drawn = runs.map(|run| {
        let request = random.pick(&requests[run % requests.len()]);
        (CUTS[(first + run) % CUTS.len()], request)
    });

    let count = number("SEEDS").unwrap_or(0).min(REQUESTS_MAX);
    let swept = sweep(kinds.len(), count.try_into().unwrap());
    drawn.chain(swept).collect()
}

/// Injects each fault into `count` evenly spaced requests out of `total`. The faults rotate, so that they hit different requests.
fn sweep(total: usize, count: usize) -> impl Iterator<Item = (Cut, usize)> {
    let runs = count.min(total) * CUTS.len();
    (0..runs).map(move |run| (CUTS[run % CUTS.len()], run * total / runs))
}

/// Runs a scenario without a fault, and again with each fault of a [`sample`]. Every run starts from the same state, and must
/// return the same result.
pub(crate) async fn with_a_fault_in_any_request<T: PartialEq + Debug>(
    start: &FakeKube,
    scenario: impl AsyncFn(&FakeKube, &str) -> T,
) {
    let calm = start.fork();
    let expected = scenario(&calm, "without a fault").await;
    let requests = calm.world().requests.clone();
    assert!(!requests.is_empty(), "nothing was written");
    let faults = sample(&requests);
    for (cut, request) in &faults {
        let text = format!("{cut:?} at request {request}: {}", requests[*request]);
        let platform = start.fork();
        platform.world().cut = Some((*request, *cut));
        let end = scenario(&platform, &text).await;
        assert_eq!(end, expected, "{text}");
        let is_tried = platform.world().cut.is_none();
        assert!(is_tried, "{text}: there were fewer requests");
    }
    println!("{} faults in {} requests", faults.len(), requests.len());
}

/// Runs rounds until a step satisfies `is_end`. A crashed operator is replaced by a new one, and a second operator works while a
/// request is parked.
pub(crate) async fn run_until(platform: &FakeKube, what: &str, is_end: impl Fn(&Step) -> bool) {
    let mut operator = platform.operator();
    let other = platform.operator();
    for _ in 0..ROUNDS_MAX {
        match platform.round_beside(&operator, &other).await {
            Reconciled::Step(step) if is_end(&step) => return,
            Reconciled::Died => operator = platform.operator(),
            _ => {}
        }
    }
    panic!("{what}: {}", platform.why());
}

/// The final objects without IDs, versions, addresses and times, which differ between runs.
fn end_state(platform: &FakeKube) -> Value {
    fn strip(value: &mut Value) {
        match value {
            Value::Object(map) => {
                map.retain(|key, _| !OTHER_EVERY_TIME.contains(&key.as_str()));
                map.values_mut().for_each(strip);
            }
            Value::Array(list) => list.iter_mut().for_each(strip),
            _ => {}
        }
    }
    const OTHER_EVERY_TIME: [&str; 21] = [
        "creationTimestamp",
        "startTime",
        "startedAt",
        "lastState",
        "restartCount",
        "observedTime",
        "currentRevision",
        "consulcluster.dev/stop-lock",
        "managedFields",
        "certificatesEnd",
        "uid",
        "podUID",
        "pvcUID",
        "resourceVersion",
        "generation",
        "observedGeneration",
        "podIP",
        "address",
        "lastTransitionTime",
        "lastLogIndex",
        "leader",
    ];
    let world = platform.world();
    let objects = world
        .objects
        .iter()
        .map(|(plural, name, object)| (format!("{plural}/{name}"), Value::clone(object)));
    let mut state = Value::Object(objects.collect());
    // Any server can be the leader in the end.
    let status = &mut state[format!("consulclusters/{}", PLACE.1)]["status"];
    status["conditions"] = json!(
        ["Ready", "Bootstrapped", "Available"].map(|name| world.condition(name)[..4].to_owned())
    );
    for member in status["members"].as_array_mut().into_iter().flatten() {
        member["role"] = Value::Null;
    }
    strip(&mut state);
    // The keys are random; only their names are compared.
    for (_, secret) in state.as_object_mut().into_iter().flatten() {
        if secret["kind"] == "Secret" {
            let data = secret["data"].as_object_mut().into_iter().flatten();
            data.for_each(|(_, value)| *value = Value::Null);
        }
    }
    state
}

/// All final states must be equal.
#[tokio::test]
async fn a_bootstrap_has_the_same_result_despite_a_fault_in_any_request() {
    for servers in [1, 3] {
        let start = FakeKube::new(json!({"servers": servers}));
        with_a_fault_in_any_request(&start, async |platform, what| {
            let is_end = |step: &Step| *step == Step::Steady && platform.world().rests();
            run_until(platform, what, is_end).await;
            ended(platform, servers, what);
            end_state(platform)
        })
        .await;
    }
}

/// The API server also answers 409 when a creation loses the race for the counter of a quota.
#[tokio::test]
async fn a_conflict_is_not_taken_for_an_object_that_exists() {
    let start = FakeKube::new(json!({"servers": 1}));
    let is_steady = |step: &Step| *step == Step::Steady;
    let calm = start.fork();
    run_until(&calm, "without a fault", is_steady).await;
    let creates_claim = |request: &String| request.starts_with("POST persistentvolumeclaims");
    let request = calm.world().requests.iter().position(creates_claim);

    start.world().cut = Some((request.unwrap(), Cut::Conflict));
    run_until(&start, "with a conflict", is_steady).await;
    assert!(start.world().writes.iter().any(creates_claim));
}

#[test]
fn the_sampled_faults_cover_every_request_kind_and_every_fault_kind() {
    let kinds: Vec<String> = (0..100)
        .map(|number| format!("kind {}", number % 20))
        .collect();
    for kinds in [&kinds[..], &kinds[..3]] {
        let faults = sample(kinds);
        for cut in CUTS {
            assert!(
                faults.iter().any(|fault| fault.0 == cut),
                "{cut:?}: {faults:?}"
            );
        }
        for kind in kinds {
            let is_tried = faults.iter().any(|fault| kinds[fault.1] == *kind);
            assert!(is_tried, "{kind}: {faults:?}");
        }
    }
}

#[test]
fn a_fault_sweep_samples_a_long_scenario_evenly_and_covers_a_short_one_fully() {
    let runs = 2 * CUTS.len();
    let requests = sweep(10 * runs, 2).map(|(_, request)| request);
    assert!(requests.eq((0..10 * runs).step_by(10)));

    let all = (0..3).flat_map(|request| CUTS.map(|cut| (cut, request)));
    assert!(sweep(3, 64).eq(all));
}
