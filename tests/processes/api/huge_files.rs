//! No file is read whole whatever its size. The files are sparse, and larger than any memory.

use std::fs::{self, File};
use std::path::Path;

use tests::Cluster;

const REFUSAL: &str = "MiB: is this the right file?";

fn make_huge(path: &Path) {
    let file = File::create(path).expect("room");
    file.set_len(1 << 40).expect("a sparse file");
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
