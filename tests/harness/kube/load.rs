use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;

use super::{Kube, wait_for};
use crate::http::{Connection, Reply};

/// Time limit for a write. After it the outcome is unknown.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause between two writes. The test needs a write in every phase, but should not overload the API server.
const PAUSE: Duration = Duration::from_millis(30);

/// One writer that runs during the whole test and uses any server that accepts its writes. Each key is written once.
pub struct KubeLoad {
    shared: Arc<Shared>,
    writer: Option<JoinHandle<()>>,
    namespace: String,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    tried: AtomicUsize,
    /// Numbers of the writes that were answered with `true`. They must never be lost.
    acknowledged: Mutex<Vec<usize>>,
}

/// A write that was not acknowledged.
pub(super) struct Failure {
    /// The transport error or the unexpected response.
    pub(super) why: String,
    /// The connection of a write that has timed out, on which a response may still arrive.
    pub(super) waiting: Option<Connection>,
}

/// Sends one write over the open connection, or over a new one. The connection is not used again after an error.
pub(super) fn write(
    connection: &mut Option<Connection>,
    address: SocketAddr,
    path: &str,
    value: &str,
    limit: Duration,
) -> Result<(), Failure> {
    let open = match connection.take() {
        Some(open) => Ok(open),
        None => Connection::open(address, limit),
    };
    let mut waiting = None;
    let reply = open.and_then(|mut open| {
        let reply = open.request("PUT", path, value.as_bytes());
        match &reply {
            Ok(_) => *connection = Some(open),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => waiting = Some(open),
            Err(_) => {}
        }
        reply
    });
    acknowledgement(reply).map_err(|why| Failure { why, waiting })
}

/// Succeeds if the response is `true`. Otherwise returns the transport error or the response as text.
pub(super) fn acknowledgement(reply: io::Result<Reply>) -> Result<(), String> {
    match reply {
        Ok(reply) if reply.status == 200 && reply.text().trim() == "true" => Ok(()),
        Ok(reply) => Err(format!("{}: {}", reply.status, reply.text())),
        Err(error) => Err(error.to_string()),
    }
}

impl KubeLoad {
    /// Starts to write to the servers of `cluster`, which may not exist yet.
    pub fn start(kube: &Kube, namespace: &str, cluster: &str, servers: usize) -> Self {
        let shared = Arc::new(Shared::default());
        let pods: Vec<String> = (0..servers)
            .map(|n| format!("{cluster}-server-{n}"))
            .collect();
        let writer = std::thread::spawn({
            let shared = Arc::clone(&shared);
            let namespace = namespace.to_owned();
            let address = kube.address();
            move || {
                let mut connection = None;
                let mut pod = 0;
                while !shared.stop.load(Ordering::Relaxed) {
                    let number = shared.tried.fetch_add(1, Ordering::Relaxed);
                    let path = Kube::agent_path(
                        &namespace,
                        &pods[pod % pods.len()],
                        &format!("/v1/kv/load/{number}"),
                    );
                    match write(
                        &mut connection,
                        address,
                        &path,
                        &value(number),
                        WRITE_TIMEOUT,
                    ) {
                        Ok(()) => {
                            let mut all = shared.acknowledged.lock();
                            all.push(number);
                        }
                        Err(_) => pod += 1,
                    }
                    std::thread::sleep(PAUSE);
                }
            }
        });
        Self {
            shared,
            writer: Some(writer),
            namespace: namespace.to_owned(),
        }
    }

    /// Number of writes acknowledged so far.
    pub fn acknowledged(&self) -> usize {
        self.shared.acknowledged.lock().len()
    }

    /// Waits until `more` additional writes are acknowledged.
    ///
    /// # Panics
    /// If there is no progress.
    #[track_caller]
    pub fn wait_for_progress(&self, more: usize) {
        let from = self.acknowledged();
        wait_for(&format!("{more} more writes are accepted"), || {
            let done = self.acknowledged() - from;
            if done >= more { Ok(()) } else { Err(done) }
        });
    }

    /// Stops the writer, and checks that `pod` returns every acknowledged write.
    ///
    /// # Panics
    /// If a write is lost or changed.
    #[track_caller]
    pub fn check(mut self, kube: &Kube, pod: &str) {
        self.end();
        let acknowledged = self.shared.acknowledged.lock().clone();
        let path = Kube::agent_path(&self.namespace, pod, "/v1/kv/load/?recurse");
        let list = wait_for("the writes are read back", || kube.get(&path));
        let found: std::collections::BTreeMap<&str, &str> = list
            .as_array()
            .expect("an array of entries")
            .iter()
            .filter_map(|entry| Some((entry["Key"].as_str()?, entry["Value"].as_str()?)))
            .collect();

        let lost: Vec<usize> = acknowledged
            .iter()
            .copied()
            .filter(|number| {
                let wanted = crate::load::base64(&value(*number));
                found.get(format!("load/{number}").as_str()) != Some(&wanted.as_str())
            })
            .collect();

        assert!(
            lost.is_empty(),
            "{} of {} acknowledged writes are lost or changed at {pod}: {lost:?}",
            lost.len(),
            acknowledged.len()
        );
        assert!(
            !acknowledged.is_empty(),
            "no write was ever acknowledged: nothing was checked"
        );
    }

    fn end(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        if let Some(writer) = self.writer.take() {
            writer.join().expect("the writer does not panic");
        }
    }
}

impl Drop for KubeLoad {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

fn value(number: usize) -> String {
    format!("value of {number}")
}
