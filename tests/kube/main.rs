//! End-to-end tests on a real Kubernetes cluster: the CRDs, the chart, and the operator with real agents in pods. They
//! need a `KUBECONFIG`; `tests/kube/testbed` creates a cluster.

mod admission;
mod all_namespaces;
mod api_restart;
mod backup;
mod bad_days;
mod bootstrap;
mod catalog_sync;
mod chart;
mod chart_move;
mod data_copy;
mod disaster;
mod drain;
mod external;
mod faults;
mod from_chart;
mod healing;
mod helm_wait;
mod interference;
mod lifecycle;
mod limits;
mod manual;
mod operator;
mod options;
mod ordinary_days;
mod plugin;
mod production;
mod restore_drill;
mod rolling;
mod rollout;
#[path = "../processes/storage/s3.rs"]
mod s3;
mod second_bootstrap;
mod secure;
mod storage_class;
mod token;
mod tutorial;
mod volume_move;
mod volumes;
mod webhook;

/// Fails a test that cannot run on kind, so that it does not pass without checking anything.
#[track_caller]
fn require_bare_provider() {
    let provider = tests::testbed(&["provider"]).expect("a provider");
    assert_eq!(
        provider.trim(),
        "bare",
        "this test needs PROVIDER=bare: list it in `unsupported` in tests/kube/kind/provider.sh"
    );
}
