//! `snapshot list`, and `snapshot restore` with only a destination.

use std::fs;

use super::*;

const DESTINATION: &str = "s3://keep/nightly/";

/// A server with ACLs, whose management token is `root`.
fn start_with_acls(cluster: &mut Cluster, root: &str) {
    let acl = format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{root}" }} }}"#
    );
    cluster["A"].start(&["-server", "-bootstrap", &acl]);
    cluster["A"].wait_for_token(root);
    wait_for_cluster_id(&cluster["A"], root);
}

#[test]
fn a_lost_cluster_comes_back_with_only_the_private_key_and_the_credentials_of_the_bucket() {
    const LOST_ROOT: &str = "11111111-1111-4111-8111-111111111111";
    const NEW_ROOT: &str = "22222222-2222-4222-8222-222222222222";
    const APPLICATION: &str = "33333333-3333-4333-8333-333333333333";
    let [lost_root, new_root, application] =
        [LOST_ROOT, NEW_ROOT, APPLICATION].map(|secret| format!("-token={secret}"));

    let mut cluster = Cluster::new();
    start_with_acls(&mut cluster, LOST_ROOT);
    let mut fixture = Fixture::around(cluster);
    let key = KeyPair::new(&fixture.cluster, "backup.key");
    let agent = &fixture.cluster["A"];
    let policy = json!({"Name": "app", "Rules": r#"key_prefix "app/" { policy = "read" }"#});
    let token = json!({"SecretID": APPLICATION, "Policies": [{"Name": "app"}]});
    for (kind, body) in [("policy", policy), ("token", token)] {
        let path = format!("/v1/acl/{kind}?token={LOST_ROOT}");
        let reply = agent
            .http()
            .put(&path, body.to_string())
            .expect("an answer");
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
    for value in ["old", "new"] {
        agent
            .cli(&["kv", "put", &lost_root, "app/config", value])
            .success();
        let bucket = ["-aws-s3-bucket=keep", "-aws-s3-key-prefix=nightly"];
        let once = ["agent", "-interval=0", &lost_root, &key.recipient];
        fixture.snapshot(&[&once[..], &bucket].concat()).success();
    }

    fixture.cluster["A"].kill();
    fs::remove_dir_all(&fixture.cluster["A"].data).expect("the data directory");
    start_with_acls(&mut fixture.cluster, NEW_ROOT);
    let read = || fixture.cluster["A"].cli(&["kv", "get", &application, "app/config"]);
    read().failure();

    // The agent refuses the token of the lost cluster, so a Job may try again.
    let (output, report) = fixture.reported(&["restore", &lost_root, &key.private, DESTINATION]);
    assert!(output.failure().contains("403"));
    assert_eq!(report["Unchanged"], true);

    let (output, report) = fixture.reported(&["restore", &new_root, &key.private, DESTINATION]);
    let said = output.success();
    let newest = &fixture.objects()[1];
    let chosen = format!("The newest snapshot is {newest}, taken ");
    assert!(said.starts_with(&chosen), "{said}");
    assert_eq!(report["File"], **newest);
    assert_eq!(report["Taken"], fixture.list(DESTINATION)[0]["Taken"]);
    fixture.cluster["A"].wait_for_token(APPLICATION);
    assert_eq!(read().success().trim(), "new");
}

#[test]
fn listing_continues_past_a_thousand_objects_and_needs_no_key() {
    let fixture = Fixture::new();
    let agent = &fixture.cluster["A"];
    wait_for_cluster_id(agent, "");
    let key = KeyPair::new(&fixture.cluster, "key");
    let directory = fixture.cluster.path("buckets/keep/nightly");
    // The file is larger than the part that a listing reads.
    agent.put("/v1/kv/large", &"x".repeat(50_000));
    let (_, plain) = fixture.reported(&["save", "s3://keep/nightly/z&plain.snap"]);
    agent.put("/v1/kv/a", "newest");
    let (_, encrypted) = fixture.reported(&["save", &key.recipient, "s3://keep/nightly/y.snap"]);
    for number in 0..1000 {
        fs::write(directory.join(format!("{number}.txt")), "").expect("room");
    }

    for destination in [DESTINATION, &directory.display().to_string()] {
        let listed = fixture.list(destination);
        assert_eq!(listed.len(), 2, "{listed:?}");
        assert!(listed[0]["ClusterID"].is_string(), "{listed:?}");
        let files = [("y.snap", &encrypted), ("z&plain.snap", &plain)];
        for (found, (name, report)) in listed.iter().zip(files) {
            let wanted = json!({
                "File": name,
                "Size": report["Size"],
                "Taken": found["Taken"].as_str().expect("a time"),
                "ClusterID": listed[0]["ClusterID"],
                "Index": report["Index"],
                "Encrypted": name == "y.snap",
            });
            assert_eq!(*found, wanted);
        }
    }

    let output = fixture.snapshot(&["list", "s3://keep/nightly"]);
    assert!(output.stderr.contains("and 995 more"), "{output:?}");
    let table = output.success();
    let names: Vec<_> = table
        .lines()
        .filter_map(|line| line.split(' ').next())
        .collect();
    assert_eq!(names, ["File", "y.snap", "z&plain.snap"]);
}

#[test]
fn restore_does_not_guess_which_snapshot_is_the_newest() {
    let fixture = Fixture::new();
    let agent = &fixture.cluster["A"];
    wait_for_cluster_id(agent, "");
    let key = KeyPair::new(&fixture.cluster, "key");
    let directory = fixture.cluster.path("buckets/keep/nightly");
    let refuses = |wanted: &str| {
        let (output, report) = fixture.reported(&["restore", &key.private, DESTINATION]);
        let said = output.failure();
        assert!(said.contains(wanted), "{said}");
        assert_eq!(report["Unchanged"], true);
    };
    refuses("s3://keep/nightly/ holds no snapshot");
    let said = fixture.snapshot(&["restore", "s3://keep/weekly"]).failure();
    assert!(said.contains("give s3://keep/weekly/"), "{said}");

    for name in ["old", "new"] {
        agent.put("/v1/kv/a", name);
        let object = format!("{DESTINATION}{name}.snap");
        fixture
            .snapshot(&["save", &key.recipient, &object])
            .success();
    }
    let new = directory.join("new.snap");
    let whole = fs::read(&new).expect("the object");
    let doubt = "holds new.snap, which may be the newest snapshot";
    for size in [0, 10, 100, whole.len() - 1] {
        fs::write(&new, &whole[..size]).expect("room");
        refuses(doubt);
        let listed = fixture.list(DESTINATION);
        let errors = listed.iter().filter(|file| file["Error"].is_string());
        assert!(
            errors.map(|file| &file["File"]).eq(["new.snap"]),
            "{listed:?}"
        );
    }
    fs::write(&new, &whole).expect("room");
    let faults = fixture.cluster.path("buckets/faults");
    fs::write(faults, "GetObject 403 AccessDenied").expect("room");
    refuses("but it cannot be read");

    let other = Fixture::new();
    wait_for_cluster_id(&other.cluster["A"], "");
    let of_other = directory.join("other.snap").display().to_string();
    other.snapshot(&["save", &of_other]).success();
    refuses("2 clusters, whose newest are other.snap (taken ");
    assert_eq!(agent.value("a", "").as_deref(), Some("new"));

    // Files that were never verified do not count.
    fs::rename(&of_other, format!("{of_other}.unverified")).expect("the file");
    fs::rename(
        &new,
        directory.join(format!("new.snap.unverified-{:032x}", 7)),
    )
    .expect("the file");
    let local = directory.display().to_string();
    fixture
        .snapshot(&["restore", &key.private, &local])
        .success();
    assert_eq!(agent.value("a", "").as_deref(), Some("old"));
}
