//! Snapshots in files and in S3-compatible storage: save, inspect, restore, delete, and errors. The S3 server of the test
//! checks signatures.

use std::net::SocketAddr;
use std::process::Command;

use agent_client::archive;
use agent_state::Store;
use serde_json::{Value, json};
use tests::{Agent, Cluster, Output, binary, eventually};

use super::key_pair::KeyPair;
use super::s3::{self, KEY, SECRET, TOKEN};

mod destinations;
mod encryption;

/// The credentials that the S3 server accepts.
const KEYS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", KEY),
    ("AWS_SECRET_ACCESS_KEY", SECRET),
];

/// How a Job chooses to store plain snapshots.
const NO_ENCRYPTION: (&str, &str) = ("AGENT_NO_ENCRYPTION", "true");

/// A cluster of one server, and S3 storage with a bucket `keep`.
struct Fixture {
    cluster: Cluster,
    s3: SocketAddr,
    /// The secret key that commands use.
    secret: String,
}

impl Fixture {
    fn new() -> Self {
        let mut cluster = Cluster::new();
        cluster["A"].start(&["-server", "-bootstrap"]);
        cluster["A"].wait_for_leader();
        Self::around(cluster)
    }

    /// Adds the storage to a cluster whose server is `A`.
    fn around(cluster: Cluster) -> Self {
        let root = cluster.folder().join("buckets");
        std::fs::create_dir_all(root.join("keep")).expect("a folder");
        let s3 = s3::serve(&root, "127.0.0.1:0");
        Self {
            cluster,
            s3,
            secret: SECRET.to_owned(),
        }
    }

    /// Runs `agent snapshot` with the environment of a snapshot Job's pod.
    fn snapshot(&self, arguments: &[&str]) -> Output {
        let keys = [
            ("AWS_ACCESS_KEY_ID", KEY),
            ("AWS_SECRET_ACCESS_KEY", self.secret.as_str()),
            NO_ENCRYPTION,
        ];
        self.snapshot_with(&keys, arguments)
    }

    /// Runs `agent snapshot` with these variables for the credentials.
    fn snapshot_with(&self, credentials: &[(&str, &str)], arguments: &[&str]) -> Output {
        let output = Command::new(binary("agent"))
            .arg("snapshot")
            .args(arguments)
            .env("CONSUL_HTTP_ADDR", format!("{}:8500", self.cluster["A"].ip))
            .env("AWS_ENDPOINT_URL_S3", format!("http://{}", self.s3))
            .env_remove("AWS_ACCESS_KEY_ID")
            .env_remove("AWS_SECRET_ACCESS_KEY")
            .env_remove("AWS_SESSION_TOKEN")
            .envs(credentials.iter().copied())
            .output()
            .expect("the agent starts");
        Output {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Runs `agent snapshot` with `-report`, and also returns the report.
    fn reported(&self, arguments: &[&str]) -> (Output, Value) {
        let file = self.cluster.path("report.json");
        let flag = format!("-report={}", file.display());
        let output = self.snapshot(&[&arguments[..1], &[&flag], &arguments[1..]].concat());
        let text = std::fs::read_to_string(&file).expect("a report");
        std::fs::remove_file(file).expect("a report");
        (output, serde_json::from_str(&text).expect(&text))
    }

    fn list(&self, destination: &str) -> Vec<Value> {
        let listed = self.snapshot(&["list", "-format=json", destination]);
        serde_json::from_str(&listed.success()).expect("a JSON array")
    }

    /// Names of the objects below `s3://keep/nightly`.
    fn objects(&self) -> Vec<String> {
        let folder = self.cluster.folder().join("buckets/keep/nightly");
        let mut names: Vec<String> = std::fs::read_dir(folder)
            .into_iter()
            .flatten()
            .map(|entry| {
                entry
                    .expect("readable")
                    .file_name()
                    .into_string()
                    .expect("text")
            })
            .collect();
        names.sort();
        names
    }
}

/// Waits until the first leader has stored the cluster ID. An earlier snapshot would count as one of another cluster.
pub(super) fn wait_for_cluster_id(agent: &Agent, token: &str) {
    eventually("a snapshot has the cluster ID", || {
        let reply = agent.get(&format!("/v1/snapshot?token={token}"));
        let (_, state) = archive::read(&reply.body.into()).map_err(|error| error.to_string())?;
        let store = Store::decode(&state).expect("a state");
        store.cluster_id().ok_or("none".to_owned())
    });
}

#[test]
fn a_snapshot_is_saved_to_s3_and_restored() {
    let fixture = Fixture::new();
    let agent = &fixture.cluster["A"];
    agent.put("/v1/kv/before", "kept");
    let report = fixture.cluster.folder().join("report.json");
    let to_report = format!("-report={}", report.display());
    let output = fixture
        .snapshot(&["save", &to_report, "s3://keep/nightly/one.snap"])
        .success();
    assert!(
        output.starts_with("Saved and verified snapshot to index "),
        "{output}"
    );

    let text = std::fs::read_to_string(&report).expect("a report");
    let report: Value = serde_json::from_str(&text).expect("JSON");
    let object = std::fs::read(
        fixture
            .cluster
            .folder()
            .join("buckets/keep/nightly/one.snap"),
    );
    let object = object.expect("the object");
    assert_eq!(report["Size"], object.len());
    assert_eq!(report["Location"], "s3://keep/nightly/one.snap");
    let shown = fixture
        .snapshot(&["inspect", "s3://keep/nightly/one.snap"])
        .success();
    assert!(shown.contains("KVS"), "{shown}");

    agent.put("/v1/kv/after", "lost");
    let sum = report["SHA256"].as_str().expect("text");
    // A snapshot with another checksum is not restored.
    let other = format!("-sha256={}", "0".repeat(64));
    let output = fixture
        .snapshot(&["restore", &other, "s3://keep/nightly/one.snap"])
        .failure();
    assert!(output.contains(sum), "{output}");
    assert_eq!(agent.value("after", "").as_deref(), Some("lost"));
    let right = format!("-sha256={sum}");
    fixture
        .snapshot(&["restore", &right, "s3://keep/nightly/one.snap"])
        .success();
    assert_eq!(agent.value("before", "").as_deref(), Some("kept"));
    assert_eq!(agent.value("after", ""), None);

    // The old snapshot is deleted after the new one is verified. Deleting one that does not exist is no error.
    fixture
        .snapshot(&[
            "save",
            "-delete=s3://keep/nightly/one.snap",
            "-delete=s3://keep/nightly/never.snap",
            "s3://keep/nightly/two.snap",
        ])
        .success();
    assert_eq!(fixture.objects(), ["two.snap"]);
}

#[test]
fn a_web_identity_role_replaces_static_keys() {
    let fixture = Fixture::new();
    let folder = fixture.cluster.folder();
    let file = folder.join("token");
    let faults = folder.join("buckets/faults");
    let name = file.display().to_string();
    let sts = format!("http://{}", fixture.s3);
    let role = [
        ("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/backup"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", name.as_str()),
        ("AWS_ENDPOINT_URL_STS", sts.as_str()),
        NO_ENCRYPTION,
    ];
    let run = |arguments: &[&str]| fixture.snapshot_with(&role, arguments);

    std::fs::write(&file, "token-of-another-pod").expect("written");
    let output = run(&["save", "s3://keep/nightly/one.snap"]).failure();
    let expected = "answered 403 AccessDenied; check the role's trust policy";
    assert!(output.contains(expected), "{output}");
    assert!(output.contains(&name), "{output}");
    assert!(!output.contains("token-of-another-pod"), "{output}");
    assert_eq!(output.trim().lines().count(), 1, "{output}");
    assert_eq!(fixture.objects(), [""; 0]);

    // The token service fails once with 503.
    std::fs::write(&file, format!("{TOKEN}\n")).expect("written");
    std::fs::write(&faults, "POST 503 ServiceUnavailable").expect("written");
    run(&["save", "s3://keep/nightly/one.snap"]).success();
    assert_eq!(std::fs::read_to_string(&faults).ok().as_deref(), Some(""));
    let delete = "-delete=s3://keep/nightly/one.snap";
    run(&["save", delete, "s3://keep/nightly/two.snap"]).success();
    assert_eq!(fixture.objects(), ["two.snap"]);
    run(&["restore", "s3://keep/nightly/two.snap"]).success();
}

#[test]
fn storage_errors_are_reported_and_nothing_is_deleted() {
    let mut fixture = Fixture::new();
    fixture
        .snapshot(&["save", "s3://keep/nightly/one.snap"])
        .success();
    let delete = "-delete=s3://keep/nightly/one.snap";
    let output = fixture
        .snapshot(&["save", delete, "s3://nobody/two.snap"])
        .failure();
    assert!(
        output.contains("there is no bucket \"nobody\" at http://"),
        "{output}"
    );

    let output = fixture
        .snapshot(&["restore", "s3://keep/nightly/none.snap"])
        .failure();
    assert!(
        output.contains("there is no object \"nightly/none.snap\" in the bucket \"keep\""),
        "{output}"
    );

    let output = fixture.snapshot(&["save", "s3://keep"]).failure();
    assert!(output.contains("expected s3://BUCKET/KEY"), "{output}");
    let damaged = fixture
        .cluster
        .folder()
        .join("buckets/keep/nightly/bad.snap");
    std::fs::write(damaged, "CCSTATE\nand nothing else").expect("written");
    let output = fixture
        .snapshot(&["restore", "s3://keep/nightly/bad.snap"])
        .failure();
    assert!(output.contains("truncated or corrupt"), "{output}");

    fixture.secret = "wrong".into();
    let output = fixture
        .snapshot(&["save", delete, "s3://keep/nightly/two.snap"])
        .failure();
    assert!(
        output.contains("does not allow these credentials to write s3://keep/nightly/two.snap"),
        "{output}"
    );
    assert_eq!(output.trim().lines().count(), 1, "{output}");
    fixture.secret = String::new();
    let output = fixture
        .snapshot(&["save", "s3://keep/nightly/two.snap"])
        .failure();
    assert!(
        output.contains("AWS_SECRET_ACCESS_KEY is not set"),
        "{output}"
    );

    fixture.secret = SECRET.to_owned();
    let closed = fixture.cluster.block.socket(9, 9000);
    let endpoint = format!("-aws-s3-endpoint=http://{closed}");
    let output = fixture
        .snapshot(&["save", &endpoint, delete, "s3://keep/nightly/two.snap"])
        .failure();
    assert!(
        output.contains(&format!("cannot connect to http://{closed}")),
        "{output}"
    );
    assert_eq!(fixture.objects(), ["bad.snap", "one.snap"]);
}

#[test]
fn an_old_snapshot_is_only_replaced_by_a_verified_one() {
    let fixture = Fixture::new();
    let save = ["save", "s3://keep/nightly/one.snap"];
    let buckets = fixture.cluster.folder().join("buckets");
    let faults = buckets.join("faults");
    let object = buckets.join("keep/nightly/one.snap");
    let content = || std::fs::read(&object).expect("the object");
    fixture.snapshot(&save).success();
    let old = content();
    fixture.cluster["A"].put("/v1/kv/more", "x");

    // The new snapshot cannot be read back.
    std::fs::write(&faults, "GET 403 AccessDenied").expect("written");
    let output = fixture.snapshot(&save).failure();
    assert!(
        output.contains("does not allow these credentials to read"),
        "{output}"
    );
    assert!(content() == old, "the old snapshot has changed");
    assert_eq!(fixture.objects(), ["one.snap"]);

    // Transient errors, and credentials that may not check whether an object exists.
    let passing = [
        "HEAD 503 ServiceUnavailable",
        "HEAD 403 AccessDenied",
        "PUT 500 InternalError",
        "GET 503 SlowDown",
        "DELETE 503 SlowDown",
    ];
    // Credentials that may write only this one key.
    let limited = ["PUT 403 AccessDenied"];
    for failing in [&passing[..], &limited[..]] {
        let old = content();
        std::fs::write(&faults, failing.join("\n")).expect("written");
        fixture.snapshot(&save).success();
        assert_eq!(std::fs::read_to_string(&faults).ok().as_deref(), Some(""));
        assert!(content() != old, "the old snapshot was not replaced");
        assert_eq!(fixture.objects(), ["one.snap"]);
    }
}

#[test]
fn a_snapshot_is_saved_to_a_new_directory_before_the_old_one_is_deleted() {
    let fixture = Fixture::new();
    let folder = fixture.cluster.folder().join("volume/consul");
    let file = |name: &str| folder.join(name).display().to_string();
    let output = fixture.snapshot(&["save", &file("one.snap")]).failure();
    assert!(output.contains("No such file or directory"), "{output}");
    fixture
        .snapshot(&["save", "-make-folders", &file("one.snap")])
        .success();
    let delete = format!("-delete={}", file("one.snap"));
    let same = fixture
        .snapshot(&["save", &delete, &file("one.snap")])
        .failure();
    assert!(
        same.contains("which is the destination of the new snapshot"),
        "{same}"
    );
    fixture
        .snapshot(&["save", &delete, &file("two.snap")])
        .success();
    let left: Vec<_> = std::fs::read_dir(&folder)
        .expect("a folder")
        .map(|entry| entry.expect("readable").file_name())
        .collect();
    assert_eq!(left, ["two.snap"]);
}

/// The kubelet keeps 12 KiB of termination messages per pod, which must suffice for up to six containers.
#[test]
fn save_deletes_only_as_many_snapshots_as_its_termination_message_can_list() {
    let fixture = Fixture::new();
    let long = format!("s3://keep/{0}/{0}/{0}/{0}", "x".repeat(200));
    let older: Vec<String> = (0..10).map(|n| format!("-delete={long}-{n}")).collect();
    let report = fixture.cluster.folder().join("report.json");
    let to_report = format!("-report={}", report.display());
    let mut arguments = vec!["save", &to_report];
    arguments.extend(older.iter().map(String::as_str));
    arguments.push("s3://keep/nightly/one.snap");
    let output = fixture.snapshot(&arguments).success();
    let text = std::fs::read_to_string(&report).expect("a report");
    assert!(text.len() <= 2048, "{} bytes", text.len());
    let report: Value = serde_json::from_str(&text).expect("JSON");
    let named = report["Deleted"].as_array().map_or(0, Vec::len);
    assert!((1..10).contains(&named), "{text}");
    assert_eq!(output.matches("\nDeleted ").count(), named, "{output}");
}

#[test]
fn every_write_requests_the_encryption_that_the_bucket_requires() {
    let fixture = Fixture::new();
    let folder = fixture.cluster.folder();
    let object = "s3://keep/nightly/a.snap";
    let succeeds = |arguments: &[&str]| {
        let output = fixture.snapshot(arguments);
        assert_eq!(output.code, Some(0), "{arguments:?}: {}", output.stderr);
    };
    for (demanded, flag, setting) in [
        (
            "AES256",
            "-aws-s3-server-side-encryption",
            "s3_server_side_encryption = true",
        ),
        ("aws:kms", "-aws-s3-enable-kms", "s3_enable_kms = true"),
        (
            "aws:kms alias/a",
            "-aws-s3-kms-key=alias/a",
            "s3_kms_key = \"alias/a\"",
        ),
    ] {
        std::fs::write(folder.join("buckets/encryption"), demanded).expect("written");
        assert!(
            fixture
                .snapshot(&["save", object])
                .stderr
                .contains("AccessDenied")
        );
        // From the second round on, this replaces the object through a copy.
        succeeds(&["save", flag, object]);
        succeeds(&["inspect", object]);

        let file = folder.join("snapshots.hcl");
        let prefix = demanded.len();
        let config = format!(
            "snapshot_agent {{ aws_storage {{ s3_bucket = \"keep\" s3_key_prefix = \"{prefix}\" {setting} }} }}"
        );
        std::fs::write(&file, config).expect("written");
        succeeds(&[
            "agent",
            "-interval=0",
            "-no-encryption",
            &format!("-config-file={}", file.display()),
        ]);
    }

    let local = folder.join("local").display().to_string();
    for (arguments, message) in [
        (
            &["save", "-aws-s3-enable-kms", &local][..],
            "does not apply to a file",
        ),
        (
            &[
                "agent",
                "-interval=0",
                "-aws-s3-enable-kms",
                "-local-path",
                &local,
            ],
            "set -aws-s3-bucket",
        ),
        (&["save", "-aws-s3-kms-key=a b", object], "without spaces"),
        (
            &[
                "save",
                "-aws-s3-kms-key=a",
                "-aws-s3-enable-kms=false",
                object,
            ],
            "contradicts",
        ),
    ] {
        let output = fixture.snapshot(arguments);
        assert!(
            output.code != Some(0) && output.stderr.contains(message),
            "{}",
            output.stderr
        );
    }
}
