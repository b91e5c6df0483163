//! Tests of a copied cluster directory next to the running original, of its clone, and of clients of a replaced cluster.

use std::fs;

use tests::{eventually, run};

use crate::bootstrap::clone::copy;
use tests::local_cluster::{LocalCluster, path};

#[test]
fn copied_cluster_directory_can_run_beside_the_original_only_after_cloning() {
    let spec = "{servers: 3, clients: 1}";
    let original = LocalCluster::new(spec);
    let second = LocalCluster::new(spec);
    let put = |cluster: &LocalCluster, value: &str| {
        let reply = cluster.server(0).put("/v1/kv/key", value);
        assert_eq!(reply.expect("an answer").status, 200);
    };
    let get = |cluster: &LocalCluster| {
        let reply = cluster.server(1).get("/v1/kv/key?raw&consistent");
        reply.expect("an answer").text()
    };
    original.operator("up", &["--detach"]).success();
    put(&original, "original");
    let agents = original.agents();
    copy(&original.dir(), &second.dir());

    let said = second.operator("up", &["--detach"]).failure();
    assert!(said.contains("is a copy of cluster"), "{said}");
    assert!(said.contains(&format!("clone {}/*/", path(&second.dir()))));
    assert!(second.agents().is_empty());
    let said = second.operator("down", &[]).success();
    assert!(said.contains("is not running"), "{said}");

    let entries = fs::read_dir(second.dir()).expect("a directory").flatten();
    let directories = entries
        .map(|entry| entry.path())
        .filter(|path| path.is_dir());
    let arguments: Vec<_> = ["clone".into()].into_iter().chain(directories).collect();
    run("agent", &arguments).success();
    second.operator("up", &["--detach"]).success();
    assert_eq!(get(&second), "original");
    put(&second, "clone");
    let id = |cluster: &LocalCluster| cluster.wait_until_steady(3)["clusterID"].clone();
    assert_ne!(id(&second), id(&original));
    second.operator("destroy", &["--yes"]).success();
    assert_eq!(get(&original), "original");
    assert_eq!(original.agents(), agents, "no process was touched");
}

#[test]
fn a_moved_directory_is_the_same_cluster() {
    let old = LocalCluster::new("{servers: 1}");
    let new = LocalCluster::new("{servers: 1}");
    old.operator("up", &["--detach"]).success();
    let id = old.status()["status"]["clusterID"].clone();
    old.operator("down", &[]).success();
    fs::rename(old.dir(), new.dir()).expect("one file system");
    new.operator("up", &["--detach"]).success();
    assert_eq!(new.status()["status"]["clusterID"], id);
}

#[test]
#[ignore = "make test-all"]
fn running_clients_join_the_new_cluster_when_the_servers_are_replaced() {
    let cluster = LocalCluster::new("{servers: 1, clients: 1}");
    cluster.operator("up", &["--detach"]).success();
    cluster.kill("demo-server-0");
    eventually("the server has ended", || match cluster.agents().len() {
        1 => Ok(()),
        agents => Err(agents),
    });
    fs::remove_dir_all(cluster.dir().join("demo-server-0")).expect("its data");
    let forgotten = format!(r#"{{"base": "{}"}}"#, cluster.block.ip(1));
    fs::write(cluster.dir().join("state.json"), forgotten).expect("the record");
    let said = cluster.operator("up", &["--detach"]).success();
    assert!(said.contains("client demo-client-0 leaves"), "{said}");
    assert_eq!(cluster.status()["status"]["clients"], 1);
}
