//! Every file that is read into memory has a size limit. The test files are sparse.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use tests::Cluster;

const REFUSAL: &str = "MiB: is this the right file?";

const GZIP: &[u8] = b"\x1f\x8b";

fn make_sparse(path: &Path, first: &[u8], size: u64) {
    let mut file = File::create(path).expect("room");
    file.write_all(first).expect("room");
    file.set_len(size).expect("a sparse file");
}

fn make_huge(path: &Path) {
    make_sparse(path, GZIP, 1 << 40);
}

#[test]
fn a_large_file_within_the_limit_is_read_only_if_it_begins_like_a_snapshot() {
    let cluster = Cluster::new();
    let path = cluster.path("large");
    for (first, wanted) in [
        (
            &b""[..],
            "Error opening snapshot file: this is not a snapshot",
        ),
        (b"CCSTATE\n", "Error reading snapshot"),
        (GZIP, "Error reading snapshot"),
    ] {
        make_sparse(&path, first, 65 << 20);
        let said = tests::run("agent", &["snapshot", "decode", &path.to_string_lossy()]).failure();
        assert!(said.contains(wanted), "{said}");
    }
}

#[test]
fn commands_and_agents_refuse_a_huge_file_by_its_size() {
    let mut cluster = Cluster::new();
    let flags = ["-server", "-bootstrap"];
    cluster["A"].start(&flags);
    cluster["A"].wait_for_leader();
    let huge = cluster.path("huge.json");
    make_huge(&huge);
    let address = format!("-http-addr={}", cluster["A"].http().address);
    for line in [
        "snapshot decode FILE",
        "snapshot inspect FILE",
        "snapshot restore AGENT FILE",
        "snapshot restore AGENT -prefix=a FILE",
        "snapshot agent AGENT -config-file=FILE",
        "kv put AGENT a @FILE",
        "kv import AGENT @FILE",
        "config write AGENT FILE",
        "services register AGENT FILE",
        "members AGENT -token-file=FILE",
        "validate FILE",
    ] {
        let words = line.split(' ').map(|word| {
            word.replace("AGENT", &address)
                .replace("FILE", &huge.to_string_lossy())
        });
        let said = tests::run("agent", &words.collect::<Vec<_>>()).failure();
        assert!(said.contains(REFUSAL), "{line}: {said}");
    }

    cluster["A"].kill();
    for name in [
        "node-id",
        "raft/identity.json",
        "raft/epochs.json",
        "serf/local.snapshot",
    ] {
        let path = cluster["A"].data.join(name);
        let intact = fs::read(&path);
        make_huge(&path);
        cluster["A"].start(&flags);
        let line = cluster["A"].wait_for_line(REFUSAL);
        assert!(line.text.contains(name), "{}", line.text);
        cluster["A"].kill();
        intact
            .map_or_else(|_| fs::remove_file(&path), |bytes| fs::write(&path, bytes))
            .expect("room");
    }
}
