//! Encrypted snapshots: keys, the choice that a bucket needs, and files that must not be restored.

use std::fs;

use super::*;

const VALUE: &str = "hunter2-hunter2";

#[test]
fn a_bucket_needs_a_choice_and_each_recipient_can_read_the_encrypted_snapshot() {
    let fixture = Fixture::new();
    let agent = &fixture.cluster["A"];
    agent.put("/v1/kv/db/password", VALUE);
    let [old, new] = ["old", "new"].map(|name| KeyPair::new(&fixture.cluster, name));
    let object = "s3://keep/nightly/one.snap";
    let save =
        |flags: &[&str]| fixture.snapshot_with(&KEYS, &[&["save"], flags, &[object]].concat());

    for (flags, wanted) in [
        (
            &[][..],
            "'agent snapshot keygen', or else give -no-encryption",
        ),
        (&["-recipient="], "not a public key"),
        (&[&old.recipient, "-no-encryption"], "contradicts"),
    ] {
        let said = save(flags).failure();
        assert!(said.contains(wanted), "{said}");
    }
    assert_eq!(fixture.objects(), [""; 0]);

    let is_plain = || {
        let stored = fs::read(fixture.cluster.path("buckets/keep/nightly/one.snap"));
        String::from_utf8_lossy(&stored.expect("the object")).contains(VALUE)
    };
    save(&["-no-encryption"]).success();
    assert!(is_plain());
    // A key does not keep a plain snapshot from being restored.
    fixture
        .snapshot(&["restore", &old.private, object])
        .success();

    // The recipients win over the variable of a Job.
    let (_, report) = fixture.reported(&["save", &old.recipient, &new.recipient, object]);
    assert!(!is_plain());
    let shown = fixture.snapshot(&["inspect", &old.private, object]);
    assert!(shown.success().contains("KVS"));
    let rows = fixture.snapshot(&["decode", &new.private, object]);
    assert!(rows.success().contains("db/password"));

    let other = KeyPair::new(&fixture.cluster, "other");
    for [first, second] in [[&old, &other], [&other, &old]] {
        let arguments = ["inspect", &first.private, &second.private, object];
        fixture.snapshot(&arguments).success();
    }

    let checksum = format!("-sha256={}", report["SHA256"].as_str().expect("text"));
    for flags in [&[checksum.as_str()][..], &["-prefix=db/", "-yes"]] {
        agent.put("/v1/kv/db/password", "changed");
        let arguments = [&["restore", &new.private], flags, &[object]].concat();
        fixture.snapshot(&arguments).success();
        assert_eq!(agent.value("db/password", "").as_deref(), Some(VALUE));
    }
}

#[test]
fn a_wrong_key_or_a_damaged_file_gets_one_sentence_and_changes_nothing() {
    let fixture = Fixture::new();
    let agent = &fixture.cluster["A"];
    let [right, wrong] = ["right", "wrong"].map(|name| KeyPair::new(&fixture.cluster, name));
    let file = fixture.cluster.path("one.snap").display().to_string();
    fixture
        .snapshot(&["save", &right.recipient, &file])
        .success();
    agent.put("/v1/kv/later", "kept");

    let whole = fs::read(&file).expect("the file");
    let mut changed = whole.clone();
    changed[whole.len() - 100] ^= 1;
    let absent = format!("{}.absent", right.private);
    for (bytes, flags, wanted) in [
        (
            &whole[..],
            &[][..],
            "give its private key with -private-key",
        ),
        (
            &whole,
            &[wrong.private.as_str()],
            "does not match the snapshot",
        ),
        (&whole, &[&absent], "No such file"),
        (
            &whole[..whole.len() - 1],
            &[&right.private],
            "truncated or was changed",
        ),
        (&changed, &[&right.private], "truncated or was changed"),
    ] {
        fs::write(&file, bytes).expect("room");
        let (output, report) = fixture.reported(&[&["restore"], flags, &[&file]].concat());
        let said = output.failure();
        assert!(said.contains(wanted), "{said}");
        assert_eq!(report, json!({"Unchanged": true, "Error": said.trim()}));
    }

    let refusal = agent.http().put("/v1/snapshot", whole).expect("an answer");
    assert_eq!(refusal.status, 400);
    assert!(refusal.text().contains("restore -private-key FILE"));
    assert_eq!(agent.value("later", "").as_deref(), Some("kept"));
}

#[test]
fn age_decrypts_our_snapshots_and_we_restore_what_it_encrypts() {
    let fixture = Fixture::new();
    let agent = &fixture.cluster["A"];
    let path = |name: &str| fixture.cluster.path(name).display().to_string();
    let run = |line: &str| {
        let mut shell = Command::new("sh");
        let status = shell.args(["-ec", line]).current_dir(path("")).status();
        assert!(status.expect("a shell").success(), "{line}");
    };

    agent.put("/v1/kv/a", VALUE);
    let ours = KeyPair::new(&fixture.cluster, "ours");
    fixture
        .snapshot(&["save", &ours.recipient, &path("ours.snap")])
        .success();
    run("age --decrypt --identity ours --output plain.snap ours.snap
         age-keygen --output theirs 2>public
         age --encrypt --identity theirs --output binary.snap plain.snap
         age --encrypt --identity theirs --armor --output armored.snap plain.snap
         { printf '\\357\\273\\277'; sed 's/$/\\r/' armored.snap; } >windows.snap");

    let theirs = format!("-private-key={}", path("theirs"));
    for name in ["plain.snap", "binary.snap", "armored.snap", "windows.snap"] {
        agent.put("/v1/kv/a", "changed");
        fixture
            .snapshot(&["restore", &theirs, &path(name)])
            .success();
        assert_eq!(agent.value("a", "").as_deref(), Some(VALUE), "{name}");
    }
}
