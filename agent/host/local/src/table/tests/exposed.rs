//! Checks that a proxy exposes.

use super::*;
use agent_config::service_definition::Kind;

fn proxy(expose: Value) -> Value {
    json!({
        "Kind": "connect-proxy", "Name": "proxy", "Address": "fd00::1", "Port": 21000,
        "Proxy": {"DestinationServiceName": "web", "DestinationServiceID": "web", "Expose": expose},
    })
}

fn http(id: &str, url: &str) -> Value {
    json!({"Name": id, "ServiceID": "web", "HTTP": url, "Interval": "1s"})
}

impl TestTable {
    fn with_web() -> Self {
        let mut test = Self::new();
        test.put(json!({"Name": "web"}));
        test.check(http("a", "http://me:pw@localhost:8080/health?full=1"));
        test
    }

    fn exposed_ports(&self) -> Vec<u16> {
        let checks = self.table.checks.values();
        checks.map(|check| check.row.exposed_port).collect()
    }

    fn target(&self, check: &str) -> Option<String> {
        match self.table.rerouted(check)?.kind {
            Kind::Http(http) => Some(http.url),
            Kind::Grpc { address, .. } => Some(address),
            other => panic!("{other:?} is rerouted"),
        }
    }
}

#[test]
fn plain_http_and_grpc_checks_run_through_the_proxy() {
    let mut test = TestTable::with_web();
    test.put(proxy(json!({"Checks": true})));
    test.check(
        json!({"Name": "b", "ServiceID": "web", "GRPC": "[::1]:9090/api", "Interval": "1s"}),
    );
    test.check(http("c", "https://localhost:8443/"));
    test.check(json!({"Name": "d", "ServiceID": "web", "TCP": "localhost:1", "Interval": "1s"}));
    test.check(json!({"Name": "e", "HTTP": "http://localhost/", "Interval": "1s"}));
    assert_eq!(test.exposed_ports(), [21500, 21501, 0, 0, 0]);
    let exposed =
        |listener_port, path: &str, local_path_port, protocol: &str| agent_xds::ExposedPath {
            listener_port,
            path: path.to_owned(),
            local_path_port,
            protocol: protocol.to_owned(),
            parsed_from_check: true,
        };
    let wanted = [
        exposed(21500, "/health", 8080, "http"),
        exposed(21501, "/grpc.health.v1.Health/Check", 9090, "http2"),
    ];
    assert_eq!(test.table.exposed_checks("proxy"), wanted);
    assert!(test.table.exposed_checks("web").is_empty());
    assert_eq!(
        test.target("a").unwrap(),
        "http://me:pw@[fd00::1]:21500/health?full=1"
    );
    assert_eq!(test.target("b").unwrap(), "[fd00::1]:21501/api");
    assert_eq!(test.target("c"), None);

    test.table.drop_service("proxy", test.now);
    assert_eq!(test.exposed_ports(), [0; 5]);
    assert_eq!(test.target("a"), None);
}

#[test]
fn exposed_checks_keep_their_ports_and_a_check_without_one_gets_the_next_free_port() {
    let mut test = TestTable::with_web();
    let paths = json!([{"Path": "/metrics", "ListenerPort": 21500, "LocalPathPort": 1}]);
    test.put(proxy(json!({"Checks": true, "Paths": paths})));
    test.check(http("b", "http://localhost"));
    test.check(http("c", "http://localhost"));
    assert_eq!(test.exposed_ports(), [21501, 21502, 0]);
    assert_eq!(test.target("b").unwrap(), "http://[fd00::1]:21502/");
    assert_eq!(test.target("c"), None);
    test.table.drop_check("a", test.now);
    assert_eq!(test.exposed_ports(), [21502, 21501]);
    test.put(proxy(json!({"Checks": true})));
    test.check(http("b", "http://localhost/other"));
    assert_eq!(test.exposed_ports(), [21502, 21501]);
}

#[test]
fn central_expose_checks_setting_survives_a_new_registration_of_the_proxy() {
    let mut test = TestTable::with_web();
    test.put(proxy(json!({})));
    assert_eq!(test.exposed_ports(), [0]);
    test.sync();
    assert!(test.table.expose_checks("proxy", true));
    assert_eq!((test.push(), test.rows()[0].exposed_port), (1, 21500));
    assert!(!test.table.expose_checks("proxy", true));
    test.put(proxy(json!({})));
    assert_eq!(test.exposed_ports(), [21500]);
    assert!(test.table.expose_checks("proxy", false));
    assert_eq!(test.exposed_ports(), [0]);

    // `Expose.Checks` from a registration no longer applies once that registration is replaced.
    test.put(proxy(json!({"Checks": true})));
    test.table.expose_checks("proxy", true);
    test.put(proxy(json!({})));
    assert_eq!(test.exposed_ports(), [0]);
}

#[test]
fn proxy_of_another_service_cannot_expose_the_checks_of_an_instance() {
    let mut test = TestTable::with_web();
    let mut other = proxy(json!({"Checks": true}));
    other["Proxy"]["DestinationServiceName"] = json!("other");
    test.put(other);
    assert_eq!(test.exposed_ports(), [0]);
    assert_eq!(test.target("a"), None);
}
