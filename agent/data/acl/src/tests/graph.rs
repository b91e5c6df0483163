//! Tests of the filter for the service topology.

use super::*;
use agent_entries::intentions::End;
use agent_state::topology::{Decision, Link, Source, TopologyRequest};
use agent_state::{
    ConfigEntry, GatewayBackend, GraphAnswer, GraphQuery, ServiceTopology, TopologySide,
};

#[test]
fn topology_is_filtered_by_permissions() {
    let link = |name: &str, source| Link {
        name: name.to_owned(),
        source,
        decision: Decision::default(),
    };
    let query = Query::Graph(GraphQuery::Topology(TopologyRequest {
        service: "web".into(),
        ..TopologyRequest::default()
    }));
    let instances = |name: &str| {
        let query = Query::ServiceHealth {
            service: name.to_owned(),
            tags: Vec::new(),
            passing: false,
        };
        match store().query(&query) {
            Answer::ServiceHealth(found) => found,
            other => panic!("{other:?}"),
        }
    };

    let left = |rules: &str| {
        let upstreams = TopologySide {
            links: vec![
                link("db", Source::Registration),
                link("store", Source::Routing),
            ],
            instances: instances("db"),
        };
        let service_topology = ServiceTopology {
            upstreams,
            ..ServiceTopology::default()
        };
        let mut answer = Answer::Graph(GraphAnswer::Topology(Box::new(service_topology)));
        let left_out = holder(rules).filter(&query, &mut answer);
        let Answer::Graph(GraphAnswer::Topology(found)) = answer else {
            panic!("expected a topology answer");
        };
        let TopologySide { links, instances } = found.upstreams;
        (links.len(), instances.len(), left_out)
    };

    let nodes = "node_prefix \"\" { policy = \"read\" }";
    let db = "service \"db\" { policy = \"read\" } node \"n1\" { policy = \"read\" }";
    assert_eq!(left(nodes), (0, 0, true));
    assert_eq!(left(db), (1, 1, true));
    let all = format!("{nodes} service_prefix \"\" {{ policy = \"read\" }}");
    assert_eq!(left(&all), (2, 2, false));

    let behind = |rules: &str| {
        let behind = GatewayBackend {
            service: "db".into(),
            said: Vec::new(),
            instances: instances("db"),
        };
        let absent = GatewayBackend {
            service: "db-next".into(),
            instances: Vec::new(),
            ..behind.clone()
        };
        let mut answer = Answer::Graph(GraphAnswer::Gateway(vec![behind, absent]));
        let left_out = holder(rules).filter(&query, &mut answer);
        match answer {
            Answer::Graph(GraphAnswer::Gateway(left)) => (left.len(), left_out),
            other => panic!("{other:?}"),
        }
    };

    assert_eq!(behind(db), (1, true));
    // A service whose nodes are all hidden is removed, but a service without instances is kept.
    let services = "service_prefix \"\" { policy = \"read\" }";
    assert_eq!(behind(services), (1, true));
    assert_eq!(behind(&all), (2, false));

    let of_web = "service \"web\" { policy = \"read\" }";
    assert!(holder(of_web).check_query(&query).is_ok());
    assert!(holder(db).check_query(&query).is_err());
}

#[test]
fn intention_match_needs_read_access_only_to_the_matched_service() {
    let query = Query::Graph(GraphQuery::Matching {
        end: End::Source,
        services: vec!["web".into()],
    });
    let rules = |service: &str| format!("service \"{service}\" {{ policy = \"read\" }}");
    assert!(holder(&rules("db")).check_query(&query).is_err());
    let holder = holder(&rules("web"));
    assert!(holder.check_query(&query).is_ok());
    // The matching intentions are stored in the entries of destinations that the token may not read.
    let entry = ConfigEntry {
        kind: "service-intentions".into(),
        name: "db".into(),
        ..ConfigEntry::default()
    };
    let mut answer = Answer::Entries(vec![Arc::new(entry)]);
    assert!(!holder.filter(&query, &mut answer));
    assert!(matches!(answer, Answer::Entries(left) if left.len() == 1));
}

#[test]
fn connection_check_needs_read_access_to_the_destination() {
    let query = Query::Graph(GraphQuery::Connection {
        source: "web".into(),
        destination: "db".into(),
    });
    let rules = |service: &str| format!("service \"{service}\" {{ policy = \"read\" }}");
    assert!(holder(&rules("db")).check_query(&query).is_ok());
    assert!(holder(&rules("web")).check_query(&query).is_err());
}
