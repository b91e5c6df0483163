//! Reads the logs of containers and agents, redacts secrets, and keeps only the end of long logs.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use futures::{AsyncBufRead, AsyncBufReadExt as _};
use k8s_openapi::api::core::v1::Pod;
use kube::api::LogParams;
use kube::{Api, ResourceExt as _};
use tokio::time::timeout;

use super::ReadError;
use super::collect::Collector;
use super::objects::is_server;
use super::redact::LogRedactor;
use operator_kube::is_ready;

/// Maximum size of each log in the report.
const LOG_BYTES_MAX: usize = 10 << 20;

/// Maximum line length. Longer lines are omitted entirely, because a truncated line could end in part of a secret.
const LINE_BYTES_MAX: usize = 1 << 20;

/// Time limit for reading one log.
const LOG_TIME_MAX: Duration = Duration::from_secs(30);

/// Maximum number of pods whose logs are read. A cluster can have a client agent on each of
/// thousands of nodes.
const PODS_MAX: usize = 40;

/// The end of a log, in whole lines.
pub(super) struct Tail {
    bytes: VecDeque<u8>,
    bytes_max: usize,
    is_cut: bool,
}

impl Tail {
    /// Keeps the last `bytes_max` bytes.
    pub(super) fn new(bytes_max: usize) -> Self {
        Tail {
            bytes: VecDeque::new(),
            bytes_max,
            is_cut: false,
        }
    }

    fn push(&mut self, line: &str) {
        self.bytes.extend(line.as_bytes());
        self.bytes.push_back(b'\n');
        let excess = self.bytes.len().saturating_sub(self.bytes_max);
        if excess > 0 {
            let mut kept = self.bytes.iter().skip(excess);
            let line_end = kept.position(|byte| *byte == b'\n');
            let end = line_end.map_or(self.bytes.len(), |at| excess + at + 1);
            self.bytes.drain(..end);
            self.is_cut = true;
        }
    }
}

/// Reads lines until the end of the log, or until the future is dropped.
///
/// # Errors
/// The connection failed.
pub(super) async fn read_lines(
    log: impl AsyncBufRead,
    redactor: &mut LogRedactor<'_>,
    tail: &mut Tail,
) -> io::Result<()> {
    let mut log = Box::pin(log);
    let mut line: Vec<u8> = Vec::new();
    loop {
        let bytes = log.fill_buf().await?;
        let is_end = bytes.is_empty();
        let line_end = bytes.iter().position(|byte| *byte == b'\n');
        let part = line_end.unwrap_or(bytes.len());
        // One byte more than the maximum marks a line as too long.
        let room = (LINE_BYTES_MAX + 1).saturating_sub(line.len());
        line.extend(bytes.iter().take(part.min(room)));
        let used = line_end.map_or(part, |at| at + 1);
        log.consume_unpin(used);
        if line_end.is_some() || (is_end && !line.is_empty()) {
            if line.len() > LINE_BYTES_MAX {
                tail.push("[a line of more than 1 MiB was left out]")
            } else {
                tail.push(&redactor.line(&String::from_utf8_lossy(&line)))
            }
            line.clear();
        }
        if is_end {
            return Ok(());
        }
    }
}

/// The available logs of a pod, as pairs of container name and whether it is the log from before the last restart.
fn logs_of(pod: &Pod) -> Vec<(&str, bool)> {
    let Some(status) = &pod.status else {
        return Vec::new();
    };
    let lists = [
        &status.init_container_statuses,
        &status.container_statuses,
        &status.ephemeral_container_statuses,
    ];
    let mut logs = Vec::new();
    for container in lists.into_iter().flatten().flatten() {
        let state = container.state.as_ref();
        let has_started =
            state.is_some_and(|state| state.running.is_some() || state.terminated.is_some());
        let before = container.last_state.as_ref();
        let has_restarted = before.is_some_and(|state| state.terminated.is_some());
        // While a container waits to restart, its current log is already that of the terminated run, so the previous log is not
        // needed.
        if has_started || has_restarted {
            logs.push((container.name.as_str(), false));
        }
        if has_started && has_restarted {
            logs.push((container.name.as_str(), true));
        }
    }
    logs
}

impl Collector<'_> {
    /// Adds the logs of all containers: first those of servers and of pods that are not ready.
    ///
    /// # Errors
    /// The archive cannot be written.
    pub(super) async fn logs(&mut self, folder: &str, mut pods: Vec<Pod>) -> io::Result<()> {
        pods.sort_by_cached_key(|pod| (!is_server(pod), is_ready(pod), pod.name_any()));
        if let Some(left_out) = pods.len().checked_sub(PODS_MAX).filter(|count| *count > 0) {
            self.gap(format!(
                "logs of {left_out} pods in {folder}/: only {PODS_MAX} are read"
            ));
        }
        for pod in pods.iter().take(PODS_MAX) {
            for (container, previous) in logs_of(pod) {
                self.container_log(folder, pod, container, previous).await?;
            }
        }
        Ok(())
    }

    async fn container_log(
        &mut self,
        folder: &str,
        pod: &Pod,
        container: &str,
        previous: bool,
    ) -> io::Result<()> {
        let namespace = pod.namespace().unwrap_or_default();
        let name = pod.name_any();
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &namespace);
        let params = LogParams {
            container: Some(container.to_owned()),
            previous,
            ..LogParams::default()
        };
        let mut tail = Tail::new(LOG_BYTES_MAX);
        let mut redactor = self.redactor.log();
        let read = async {
            let log = api.log_stream(&name, &params).await?;
            read_lines(log, &mut redactor, &mut tail).await?;
            Ok(())
        };
        let ended = timeout(LOG_TIME_MAX, read).await;
        let ended = ended.unwrap_or(Err(ReadError::Incomplete(LOG_TIME_MAX)));
        let suffix = if previous { ".previous" } else { "" };
        let file = format!("{folder}/{name}/{container}{suffix}.log");
        self.add_log(&file, tail, ended)
    }

    /// Adds the part of a log that was read. An error in `ended` says why it is incomplete.
    ///
    /// # Errors
    /// The archive cannot be written.
    pub(super) fn add_log(
        &mut self,
        file: &str,
        tail: Tail,
        ended: Result<(), ReadError>,
    ) -> io::Result<()> {
        if let Err(why) = ended {
            self.gap(format!("{file}: {why}"));
            if tail.bytes.is_empty() {
                return Ok(());
            }
        }
        let note = if tail.is_cut {
            "[earlier lines were left out]\n"
        } else {
            ""
        };
        let length = note.len() + tail.bytes.len();
        let data = io::Read::chain(note.as_bytes(), tail.bytes);
        self.archive.add_from(file, length, data)
    }
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;
    use serde_json::json;

    use super::super::redact::Redactor;
    use super::*;

    fn read(log: &[u8], bytes_max: usize) -> (String, bool) {
        let redactor = Redactor::new([]);
        let mut tail = Tail::new(bytes_max);
        block_on(read_lines(log, &mut redactor.log(), &mut tail)).unwrap();
        let bytes: Vec<u8> = tail.bytes.into_iter().collect();
        (String::from_utf8(bytes).unwrap(), tail.is_cut)
    }

    #[test]
    fn the_last_whole_lines_of_a_log_are_kept() {
        let log = b"one\ntwo\n\nthree";
        assert_eq!(read(log, 100), ("one\ntwo\n\nthree\n".to_owned(), false));
        for (bytes_max, kept) in [(14, "two\n\nthree\n"), (8, "\nthree\n"), (3, "")] {
            assert_eq!(read(log, bytes_max), (kept.to_owned(), true), "{bytes_max}");
        }
    }

    #[test]
    fn a_line_of_any_length_is_read_with_limited_memory() {
        let mut log = vec![b'x'; 3 * LINE_BYTES_MAX];
        log.extend(b"\nnext\n");
        let (text, _) = read(&log, LOG_BYTES_MAX);
        assert_eq!(text, "[a line of more than 1 MiB was left out]\nnext\n");
    }

    #[test]
    fn a_previous_log_is_collected_only_for_a_restarted_running_container() {
        let container = |name: &str, state, last_state| json!({"name": name, "image": "", "imageID": "", "ready": true, "restartCount": 1, "state": state, "lastState": last_state});
        let running = json!({"running": {}});
        let ended = json!({"terminated": {"exitCode": 1}});
        let waiting = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        let pod = json!({"metadata": {}, "status": {
            "initContainerStatuses": [container("before", ended.clone(), json!({}))],
            "containerStatuses": [
                container("restarted", running, ended.clone()),
                container("crashed", waiting.clone(), ended),
                container("new", waiting, json!({})),
            ],
        }});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let wanted = [
            ("before", false),
            ("restarted", false),
            ("restarted", true),
            ("crashed", false),
        ];
        assert_eq!(logs_of(&pod), wanted);
    }
}
