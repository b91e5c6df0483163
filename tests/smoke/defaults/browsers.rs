//! The API refuses pages of other sites, and serves programs and proxies.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use tests::Cluster;

#[test]
fn browser_under_a_foreign_name_is_refused_until_the_name_is_allowed() {
    const BROWSER: &str = "User-Agent: Mozilla/5.0";
    let mut cluster = Cluster::new();
    let allowed = "http_config { allowed_hosts = [\"ui.example\"] }";
    cluster["A"].start(&["-server", "-bootstrap", "-ui", "-hcl", allowed]);
    cluster["A"].wait_for_leader();
    let address = format!("{}:8500", cluster.address("A"));
    let get = |path: &str, host: &str, header: &str| {
        let mut stream = TcpStream::connect(&address).expect("a connection");
        let head = format!("GET {path} HTTP/1.0\r\nHost: {host}:8500\r\n{header}\r\n\r\n");
        stream.write_all(head.as_bytes()).expect("sent");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("a response");
        response
    };

    for path in ["/v1/catalog/nodes", "/ui/"] {
        for header in [BROWSER, "Accept-Language: ", "Origin: null"] {
            let refused = get(path, "shop.example", header);
            assert!(refused.starts_with("HTTP/1.1 403"), "{refused}");
            assert!(refused.contains("http_config.allowed_hosts"), "{refused}");
        }
        for (host, header) in [
            ("ui.example", BROWSER),
            ("consul.service.consul", BROWSER),
            ("shop.example", "User-Agent: Go-http-client/1.1"),
        ] {
            let served = get(path, host, header);
            assert!(served.starts_with("HTTP/1.1 200"), "{host}: {served}");
        }
    }
}
