//! Tests the reads for which this release has a query that a leader of the previous release does not know.

use serde_json::json;
use tests::{Cluster, LAST_RELEASE, SERVERS, eventually, released_agent};

#[test]
fn new_follower_and_client_answer_as_a_leader_of_the_previous_release_does() {
    let mut cluster = Cluster::new();
    cluster["A"].set_program(&released_agent(LAST_RELEASE));
    cluster.form_at_once();
    cluster.make_leader("A", &SERVERS);
    let server = cluster.address("A");
    cluster["D"].start(&["-retry-join", &server]);
    cluster["D"].wait_until_up();

    let create = |path: &str, body: serde_json::Value| {
        let reply = cluster["A"]
            .http()
            .request("POST", path, body.to_string().as_bytes());
        let id = reply.unwrap().json()["ID"].take();
        format!("{path}/{}", id.as_str().unwrap())
    };
    // Each list has two rows, so that the broader answer is not the right one.
    let [query, _] = ["a", "b"].map(|name| {
        create(
            "/v1/query",
            json!({"Name": name, "Service": {"Service": name}}),
        )
    });
    let [_, intention] = ["a", "b"].map(|name| {
        let body = json!({"SourceName": "web", "DestinationName": name, "Action": "allow"});
        create("/v1/connect/intentions", body)
    });

    for (path, part) in [
        (&*query, ""),
        ("/v1/query/b/explain", ""),
        (&intention, ""),
        ("/v1/connect/intentions/exact?source=web&destination=a", ""),
        ("/v1/operator/usage", "/Usage"),
        ("/v1/internal/ui/catalog-overview", "/Nodes"),
    ] {
        eventually(&format!("all agents answer {path} alike"), || {
            let answers = ["A", "B", "D"].map(|name| {
                let reply = cluster[name].get(path);
                (reply.status == 200)
                    .then(|| reply.json().pointer(part).cloned())
                    .flatten()
            });
            let [leader, follower, client] = &answers;
            let are_equal = leader.is_some() && leader == follower && leader == client;
            are_equal.then_some(()).ok_or(format!("{answers:?}"))
        });
    }
}
