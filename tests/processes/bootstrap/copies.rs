//! Safety rules 8 and 9: copies of data directories that are started on other addresses.

use tests::{Cluster, SERVERS, Signal, copy_data, eventually};

/// The agents that run the copies of [`SERVERS`].
const COPIES: [&str; 3] = ["D", "E", "F"];

/// A cluster with the key `before`, and copies of its data directories.
fn cluster_and_copies() -> Cluster {
    let mut cluster = Cluster::formed();
    cluster["A"].put("/v1/kv/before", "1");
    cluster.wait_until_equal(&SERVERS);
    for (name, copy) in SERVERS.into_iter().zip(COPIES) {
        cluster[name].signal(Signal::STOP);
        copy_data(&cluster[name].data, &cluster[copy].data);
        cluster[name].signal(Signal::CONT);
        cluster[copy].set_common_flags(&["-node", name]);
    }
    cluster
}

/// Starts servers that join each other.
fn start_together(cluster: &mut Cluster, names: &[&str]) {
    let joins = names
        .iter()
        .map(|name| format!("-retry-join={}", cluster.address(name)));
    let joins: Vec<String> = joins.collect();
    let mut flags = vec!["-server", "-retry-interval=1s"];
    flags.extend(joins.iter().map(String::as_str));
    for name in names {
        cluster[*name].start(&flags);
    }
}

#[track_caller]
fn assert_keeps_its_addresses(cluster: &Cluster, names: &[&str]) {
    cluster.wait_for_voters(names);
    let own: Vec<String> = names.iter().map(|name| cluster.address(name)).collect();
    for name in names {
        let members = cluster[*name].json("/v1/agent/members");
        let members = members.as_array().expect("a list").iter();
        let addresses: Vec<_> = members.map(|member| &member["Addr"]).collect();
        assert_eq!(addresses, own.iter().collect::<Vec<_>>());
    }
}

#[track_caller]
fn assert_refused_as_copy(cluster: &mut Cluster, copy: &str) {
    let (code, log) = cluster[copy].wait_for_exit();
    let said = format!("{}{}", log.stderr(), log.stdout());
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("`agent clone DATA_DIR`"), "{said}");
}

#[test]
fn servers_started_from_copies_of_a_running_clusters_data_are_refused() {
    let mut cluster = cluster_and_copies();
    start_together(&mut cluster, &COPIES);
    for copy in COPIES {
        assert_refused_as_copy(&mut cluster, copy);
    }
    let warning = cluster["B"]
        .wait_for_line("Two processes have the same node ID")
        .text;
    assert!(warning.contains(&cluster.address("E")), "{warning}");

    // A copy that does not know the original's address is rejected by the other members.
    std::fs::remove_dir_all(cluster["E"].data.join("serf")).expect("it has stopped");
    let join = format!("-retry-join={}", cluster.address("A"));
    cluster["E"].start(&["-server", &join]);
    assert_refused_as_copy(&mut cluster, "E");
    cluster["A"].wait_for_alarm("duplicate_identity.B");
    cluster["A"].put("/v1/kv/after", "1");
    assert_keeps_its_addresses(&cluster, &SERVERS);
}

#[test]
#[ignore = "make test-all"]
fn copied_servers_wait_for_frozen_originals_and_are_refused_when_those_resume() {
    let mut cluster = cluster_and_copies();
    for name in SERVERS {
        cluster[name].signal(Signal::STOP);
    }
    start_together(&mut cluster, &COPIES);
    for copy in COPIES {
        cluster[copy].wait_for_line("accepts connections and does not respond");
    }
    for (name, copy) in SERVERS.into_iter().zip(COPIES) {
        cluster[name].signal(Signal::CONT);
        assert_refused_as_copy(&mut cluster, copy);
    }
    assert_keeps_its_addresses(&cluster, &SERVERS);
}

#[test]
fn copy_of_a_stopped_cluster_starts_and_never_merges_with_the_original() {
    let mut cluster = cluster_and_copies();
    for name in SERVERS {
        cluster[name].kill();
    }
    start_together(&mut cluster, &COPIES);
    cluster.wait_for_voters(&COPIES);
    assert_eq!(cluster["D"].value("before", "").as_deref(), Some("1"));
    cluster["D"].put("/v1/kv/whose", "copy");

    start_together(&mut cluster, &SERVERS);
    cluster.wait_for_voters(&SERVERS);
    cluster["A"].put("/v1/kv/whose", "original");
    eventually("both sides report two histories", || {
        cluster["D"].cli(&["join", &cluster.address("B")]).failure();
        cluster["B"].info("alarms", "diverged_history.A (copy)")?;
        cluster["D"].info("alarms", "diverged_history.B (copy)")
    });
    for (side, whose) in [(SERVERS, "original"), (COPIES, "copy")] {
        assert_keeps_its_addresses(&cluster, &side);
        for name in side {
            assert_eq!(cluster[name].value("whose", "").as_deref(), Some(whose));
        }
    }
}

#[test]
fn the_cluster_keeps_working_after_two_servers_swap_their_addresses() {
    let mut cluster = Cluster::formed();
    cluster["A"].put("/v1/kv/before", "1");
    for name in ["B", "C"] {
        cluster[name].kill();
    }
    let b = cluster["B"].data.clone();
    let c = cluster["C"].data.clone();
    (cluster["B"].data, cluster["C"].data) = (c, b);
    let join = format!("-retry-join={}", cluster.address("A"));
    cluster["B"].start(&["-server", "-node", "C", &join]);
    cluster["C"].start(&["-server", "-node", "B", &join]);
    cluster.wait_for_voters(&SERVERS);
    eventually("a write", || {
        match cluster["B"].http().put("/v1/kv/after", "1") {
            Ok(reply) if reply.status == 200 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    cluster.wait_until_equal(&SERVERS);
    assert!(cluster["A"].json("/v1/agent/self")["Stats"]["alarms"].is_null());
}
