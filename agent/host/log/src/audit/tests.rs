use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;

use rustix::fs::{CWD, Mode, mkfifoat};

use super::*;
use agent_config::LogRotation;
use agent_metrics::Settings;

/// Longer than any flush takes.
const LIMIT: Duration = Duration::from_secs(600);

/// A clock that advances by a second whenever it is read.
struct FastClock(AtomicU64);

impl Clock for FastClock {
    fn unix_ms(&self) -> u64 {
        self.0.fetch_add(1000, Ordering::SeqCst)
    }
}

fn start(path: &Path, max_bytes: u64) -> (AuditLog, Metrics) {
    let sink = AuditSink {
        name: "s".into(),
        path: path.to_owned(),
        mode: 0o660,
        rotation: LogRotation {
            max_bytes,
            interval: None,
            max_files: 1,
        },
    };
    let clock: Arc<dyn Clock> = Arc::new(FastClock(AtomicU64::new(0)));
    let settings = Settings {
        prometheus: true,
        ..Settings::default()
    };
    let metrics = Metrics::new(Arc::clone(&clock), settings);
    (AuditLog::start(&[sink], &clock, &metrics), metrics)
}

fn lost(metrics: &Metrics) -> u64 {
    let text = metrics.prometheus().unwrap();
    let (_, count) = text.split_once("consul_audit_lost{sink=\"s\"} ").unwrap();
    count.trim().parse().unwrap()
}

fn payload(line: &str) -> Value {
    serde_json::from_str::<Value>(line).unwrap()["payload"].take()
}

fn payloads(path: &Path) -> Vec<Value> {
    fs::read_to_string(path)
        .unwrap()
        .lines()
        .map(payload)
        .collect()
}

#[tokio::test]
async fn files_are_rotated_and_get_the_configured_mode_regardless_of_umask() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("new/audit.json");
    let (log, _) = start(&path, 1);
    (1..=3).for_each(|number| log.record(0, &json!(number)));
    log.flush(LIMIT).await;
    let entries = fs::read_dir(dir.path().join("new")).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert_eq!(
        files
            .iter()
            .flat_map(|file| payloads(file))
            .collect::<Vec<_>>(),
        [2, 3]
    );
    for file in files {
        assert_eq!(
            fs::metadata(file).unwrap().permissions().mode() & 0o777,
            0o660
        );
    }
}

#[tokio::test]
async fn file_that_another_program_moves_is_created_again() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.json");
    let moved = dir.path().join("moved");
    let (log, _) = start(&path, 0);
    log.record(0, &json!(1));
    log.flush(LIMIT).await;
    fs::rename(&path, &moved).unwrap();
    log.record(0, &json!(2));
    log.flush(LIMIT).await;
    assert_eq!(
        (payloads(&moved), payloads(&path)),
        (vec![json!(1)], vec![json!(2)])
    );
}

#[tokio::test]
async fn records_lost_while_the_file_is_unavailable_are_counted_in_a_gap_record() {
    let dir = tempfile::tempdir().unwrap();
    let obstacle = dir.path().join("logs");
    let path = dir.path().join("logs/audit.json");
    fs::write(&obstacle, "").unwrap();
    let (log, metrics) = start(&path, 0);
    (1..=2).for_each(|number| log.record(0, &json!(number)));
    log.flush(LIMIT).await;
    assert_eq!(lost(&metrics), 2);
    fs::remove_file(&obstacle).unwrap();
    log.record(0, &json!(3));
    log.flush(LIMIT).await;
    let gap = json!({"version": "1", "type": "RecordsLost", "count": 2});
    assert_eq!(payloads(&path), [gap, json!(3)]);
}

#[tokio::test]
async fn stalled_file_does_not_block_and_every_record_is_written_or_counted() {
    const RECORDS: u64 = 100;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pipe");
    // Opening the FIFO blocks until there is a reader.
    mkfifoat(CWD, &path, Mode::RWXU).unwrap();
    let (log, metrics) = start(&path, 0);
    let large = json!("x".repeat(QUEUED_BYTES_MAX / 64));
    (0..RECORDS).for_each(|_| log.record(0, &large));
    log.flush(Duration::from_millis(1)).await;
    let lost = lost(&metrics);
    assert_eq!(lost, RECORDS - 63);
    drop(log);
    let mut lines = BufReader::new(fs::File::open(&path).unwrap()).lines();
    assert_eq!(payload(&lines.next().unwrap().unwrap())["count"], lost);
    assert_eq!(lines.count() as u64, RECORDS - lost);
}

#[tokio::test]
async fn audit_file_behind_a_symlink_is_recreated_after_it_is_moved() {
    let dir = tempfile::tempdir().unwrap();
    let [link, target, moved] = ["link", "target", "moved"].map(|name| dir.path().join(name));
    std::os::unix::fs::symlink(&target, &link).unwrap();
    let (log, _) = start(&link, 0);
    log.flush(LIMIT).await;
    fs::rename(&target, moved).unwrap();
    log.record(0, &json!(1));
    log.flush(LIMIT).await;
    assert_eq!(payloads(&target), [1]);
}
