use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::Value;

use super::watch::Event;
use super::{Kube, POLL, Resource, Watch};

/// Interval at which a server with a known cluster id is asked again while its pod does not change.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Checks during a test that these rules are never broken:
///
/// - at most one server pod with `-bootstrap` exists at a time,
/// - no pod is created with `-bootstrap` after a second voter was seen,
/// - all servers report the same cluster id.
pub struct Invariants {
    observed: Arc<Mutex<Observed>>,
    stop: Arc<AtomicBool>,
    watch: Option<Watch>,
    poller: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Observed {
    /// Existing server pods by UID: the name, and whether the pod has `-bootstrap` and has not terminated.
    pods: BTreeMap<String, (String, bool)>,
    /// UIDs of all pods that ever had `-bootstrap`.
    flagged_uids: BTreeSet<String>,
    second_voter: bool,
    clusters: BTreeSet<String>,
    /// When each server was last asked for the cluster id that it then reported.
    identified: BTreeMap<String, Instant>,
    /// When the pod of each server last changed.
    changed: BTreeMap<String, Instant>,
    broken: Vec<String>,
}

impl Invariants {
    /// Starts to check the servers of a `ConsulCluster`.
    pub fn watch(kube: &Arc<Kube>, namespace: &str, cluster: &str) -> Self {
        let observed = Arc::new(Mutex::new(Observed::default()));
        let stop = Arc::new(AtomicBool::new(false));
        let prefix = format!("{cluster}-server-");
        let watch = Watch::start(kube.address(), Resource::PODS.list(namespace), {
            let observed = Arc::clone(&observed);
            move |event| observed.lock().pod(&prefix, event)
        });
        let poller = std::thread::spawn({
            let observed = Arc::clone(&observed);
            let stop = Arc::clone(&stop);
            let kube = Arc::clone(kube);
            let namespace = namespace.to_owned();
            move || {
                while !stop.load(Ordering::Relaxed) {
                    poll_servers(&kube, &namespace, &observed);
                    std::thread::sleep(POLL);
                }
            }
        });
        Self {
            observed,
            stop,
            watch: Some(watch),
            poller: Some(poller),
        }
    }

    /// Number of pods that ever had `-bootstrap`.
    pub fn flagged_pod_count(&self) -> usize {
        self.observed.lock().flagged_uids.len()
    }

    /// Names of the pods that currently have `-bootstrap`.
    pub fn flagged_now(&self) -> Vec<String> {
        self.observed.lock().flagged_now()
    }

    /// The cluster id that the servers report.
    pub fn cluster(&self) -> Option<String> {
        self.observed.lock().clusters.first().cloned()
    }

    /// Stops the checks.
    ///
    /// # Panics
    /// If a rule was broken at any time.
    #[track_caller]
    pub fn finish(mut self) {
        self.end();
        let observed = self.observed.lock();
        assert!(
            observed.broken.is_empty(),
            "rules were broken: {:#?}",
            observed.broken
        );
        assert!(
            !observed.clusters.is_empty(),
            "no server reported a cluster id: nothing was checked"
        );
    }

    fn end(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(watch) = self.watch.take() {
            watch.stop();
        }
        if let Some(poller) = self.poller.take() {
            poller.join().expect("the poller does not panic");
        }
    }
}

impl Drop for Invariants {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if std::thread::panicking() {
            eprintln!("--- invariants: {:#?}", self.observed.lock());
        }
    }
}

impl Observed {
    fn pod(&mut self, prefix: &str, event: &Event) {
        let pod = &event.object;
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        if !name.starts_with(prefix) {
            return;
        }
        self.changed.insert(name.to_owned(), event.at);

        let uid = pod["metadata"]["uid"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        if event.event_type == "DELETED" {
            self.pods.remove(&uid);
            return;
        }

        let ended = matches!(
            pod["status"]["phase"].as_str(),
            Some("Succeeded" | "Failed")
        );
        let flagged = has_bootstrap_flag(pod);
        if flagged && self.flagged_uids.insert(uid.clone()) && self.second_voter {
            self.broken.push(format!(
                "{name} ({uid}) was created with -bootstrap after a second voter was seen"
            ));
        }

        self.pods.insert(uid, (name.to_owned(), flagged && !ended));
        let flagged = self.flagged_now();
        if flagged.len() > 1 {
            self.broken
                .push(format!("two pods with -bootstrap at a time: {flagged:?}"));
        }
    }

    /// The servers to ask now: all until a second voter is seen, and then those whose cluster id may have changed.
    fn due_servers(&self) -> Vec<String> {
        let is_known = |name: &String| {
            let is_current =
                |asked: &Instant| *asked > self.changed[name] && asked.elapsed() < RECHECK_INTERVAL;
            self.second_voter && self.identified.get(name).is_some_and(is_current)
        };
        let names = self.pods.values().map(|(name, _)| name);
        names.filter(|name| !is_known(name)).cloned().collect()
    }

    fn flagged_now(&self) -> Vec<String> {
        let flagged = self.pods.values().filter(|(_, flagged)| *flagged);
        flagged.map(|(name, _)| name.clone()).collect()
    }
}

/// Whether a container of the pod is started with `-bootstrap`.
fn has_bootstrap_flag(pod: &Value) -> bool {
    let containers = pod["spec"]["containers"].as_array();
    containers.into_iter().flatten().any(|container| {
        ["command", "args"].into_iter().any(|part| {
            let words = container[part].as_array().into_iter().flatten();
            let mut flags = words
                .filter_map(Value::as_str)
                .filter_map(|word| word.strip_prefix('-'))
                .map(|flag| flag.trim_start_matches('-'));
            flags.any(|flag| flag == "bootstrap" || flag == "bootstrap=true")
        })
    })
}

fn poll_servers(kube: &Kube, namespace: &str, observed: &Mutex<Observed>) {
    let names = observed.lock().due_servers();

    for name in names {
        let asked = Instant::now();
        let Ok(own) = kube.poll_agent(namespace, &name, "/v1/agent/self") else {
            continue;
        };
        let knows_second_voter = observed.lock().second_voter;
        let second_voter = knows_second_voter || count_voters(kube, namespace, &name) >= 2;

        let mut observed = observed.lock();
        observed.second_voter = second_voter;
        let cluster = own["Stats"]["consul"]["cluster_id"]
            .as_str()
            .unwrap_or_default();
        if cluster.is_empty() {
            continue;
        }

        observed.identified.insert(name.clone(), asked);
        if observed.clusters.insert(cluster.to_owned()) && observed.clusters.len() > 1 {
            let all = observed.clusters.clone();
            observed.broken.push(format!(
                "{name} belongs to another cluster; seen so far: {all:?}"
            ));
        }
    }
}

fn count_voters(kube: &Kube, namespace: &str, pod: &str) -> usize {
    let configuration = kube.poll_agent(namespace, pod, "/v1/operator/raft/configuration?stale");
    configuration.map_or(0, |configuration| {
        let servers = configuration["Servers"].as_array().into_iter().flatten();
        servers.filter(|server| server["Voter"] == true).count()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn event(event_type: &str, uid: &str, args: &[&str]) -> Event {
        Event {
            at: Instant::now(),
            event_type: event_type.into(),
            object: json!({
                "metadata": {"name": format!("c-server-{uid}"), "uid": uid},
                "spec": {"containers": [{"args": args}]},
                "status": {"phase": "Running"},
            }),
        }
    }

    #[test]
    fn flags_that_only_resemble_bootstrap_are_not_counted() {
        for (args, flagged) in [
            (&["agent", "-server", "-bootstrap"][..], true),
            (&["--bootstrap=true"], true),
            (
                &[
                    "-bootstrap-permit",
                    "A=b",
                    "-bootstrap-expect=3",
                    "-bootstrap=false",
                ],
                false,
            ),
        ] {
            assert_eq!(
                has_bootstrap_flag(&event("ADDED", "0", args).object),
                flagged,
                "{args:?}"
            );
        }
    }

    #[test]
    fn a_server_whose_pod_changed_during_a_request_is_asked_again() {
        let mut observed = Observed {
            second_voter: true,
            ..Observed::default()
        };
        let asked = Instant::now();
        observed.pod("c-server-", &event("MODIFIED", "0", &[]));
        observed.identified.insert("c-server-0".into(), asked);

        assert_eq!(observed.due_servers(), ["c-server-0"]);
    }

    #[test]
    fn two_pods_with_the_bootstrap_flag_are_reported() {
        let mut observed = Observed::default();
        observed.pod("c-server-", &event("ADDED", "0", &["-bootstrap"]));
        observed.pod("c-server-", &event("DELETED", "0", &["-bootstrap"]));
        observed.pod("c-server-", &event("ADDED", "1", &["-bootstrap"]));
        assert!(observed.broken.is_empty());
        observed.pod("c-server-", &event("ADDED", "2", &["-bootstrap"]));
        assert_eq!(observed.broken.len(), 1);
    }

    #[test]
    fn a_new_pod_with_the_bootstrap_flag_after_a_second_voter_exists_is_reported() {
        let mut observed = Observed::default();
        observed.pod("c-server-", &event("ADDED", "0", &["-bootstrap"]));
        observed.second_voter = true;
        observed.pod("c-server-", &event("MODIFIED", "0", &["-bootstrap"]));
        assert!(
            observed.broken.is_empty(),
            "the first pod keeps the flag until it is replaced"
        );
        observed.pod("c-server-", &event("DELETED", "0", &["-bootstrap"]));
        observed.pod("c-server-", &event("ADDED", "1", &["-bootstrap"]));
        assert_eq!(observed.broken.len(), 1);
    }
}
