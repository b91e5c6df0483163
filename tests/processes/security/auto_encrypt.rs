//! `auto_encrypt`: a client that has only the servers' CA certificate gets its own certificate from them, uses it, and renews it.
//! Servers answer no other request from an agent without a certificate.

use std::fs;
use std::path::Path;
use std::time::Duration;

use agent_client::tls::issue::{self, Names, Pair};
use serde_json::{Value, json};
use tests::{Agent, Cluster, Output, SERVERS, eventually, run};

const DAY: Duration = Duration::from_secs(86_400);

/// Log line of a client that has received its certificate.
const HAS_CERTIFICATE: &str = "received the agent's certificate";

/// Settings for servers that use TLS only.
const STRICT: &str = "verify_incoming = true verify_outgoing = true";
/// Setting for servers that issue certificates.
const ALLOW_TLS: &str = "auto_encrypt { allow_tls = true }";
/// Setting for clients that request a certificate.
const REQUEST_TLS: &str = "auto_encrypt { tls = true }";

/// A CA other than the mesh CA. Its files are in the directory of the cluster.
struct Authority(Pair);

impl Authority {
    fn new(cluster: &Cluster, file: &str) -> Self {
        let options = issue::Authority {
            common_name: file.to_owned(),
            lifetime: DAY,
            ..issue::Authority::default()
        };
        let pair = issue::authority(&options).expect("a plain name");
        fs::write(cluster.path(file), &pair.cert).expect("room");
        Self(pair)
    }

    /// Issues a certificate for a server.
    fn issue(&self, cluster: &Cluster, server: &str) {
        let names = Names {
            common_name: "server.dc1.consul".to_owned(),
            dns: vec!["server.dc1.consul".to_owned()],
            ips: vec![cluster[server].ip.into()],
            server: true,
        };
        let pair = issue::certificate(&self.0, &names, DAY).expect("plain names");
        write_certificate(cluster, server, &pair.cert, &pair.key);
    }
}

/// Writes the certificate and key files of an agent.
fn write_certificate(cluster: &Cluster, name: &str, cert: &str, key: &str) {
    fs::write(cluster.path(&format!("{name}.pem")), cert).expect("room");
    fs::write(cluster.path(&format!("{name}-key.pem")), key).expect("room");
}

/// Writes the configuration file of an agent, with its `tls` block and `more` settings, and returns its path.
fn configure(cluster: &Cluster, name: &str, ca: &str, defaults: &str, more: &str) -> String {
    let path = cluster.path(&format!("{name}.hcl"));
    let folder = cluster.folder().display();
    let mut text = format!("tls {{ defaults {{ ca_file = \"{folder}/{ca}\" {defaults}");
    if cluster.path(&format!("{name}.pem")).exists() {
        text +=
            &format!(" cert_file = \"{folder}/{name}.pem\" key_file = \"{folder}/{name}-key.pem\"");
    }
    text += &format!(
        " }} internal_rpc {{ verify_server_hostname = {} }} }}\n{more}",
        defaults.contains("verify_outgoing")
    );
    fs::write(&path, text).expect("room");
    path.display().to_string()
}

/// One server that has a certificate.
fn one_server(defaults: &str, more: &str) -> Cluster {
    let mut cluster = Cluster::new();
    Authority::new(&cluster, "ca.pem").issue(&cluster, "A");
    let file = configure(&cluster, "A", "ca.pem", defaults, more);
    cluster["A"].start(&["-server", "-bootstrap", "-config-file", &file]);
    cluster["A"].wait_for_line("connect: initialized primary datacenter CA");
    cluster
}

fn start_client(cluster: &mut Cluster, name: &str, file: &str) {
    let a = cluster.address("A");
    cluster[name].start(&["-retry-join", &a, "-config-file", file]);
    cluster[name].wait_until_up();
}

/// Waits until a client reports that it is not ready, with this text in the reason.
fn wait_for_reason(agent: &Agent, part: &str) {
    eventually(&format!("{} reports {part:?}", agent.name), || {
        let reply = agent
            .http()
            .get("/v1/agent/ready")
            .map_err(|e| e.to_string())?;
        if reply.status == 503 && reply.text().contains(part) {
            Ok(())
        } else {
            Err(format!("{} {}", reply.status, reply.text()))
        }
    });
}

/// Checks that servers do not answer an agent.
fn assert_no_access(agent: &Agent) {
    let reply = agent.http().put("/v1/kv/a", "1").expect("an answer");
    let wanted = (500, "No cluster leader".to_owned());
    assert_eq!((reply.status, reply.text()), wanted, "{}", agent.name);
}

/// Runs `kv get` over the HTTPS port of an agent, with these roots trusted.
fn over_https(agent: &Agent, roots: &Path) -> Output {
    let ip = agent.ip;
    let roots = roots.display();
    let arguments = [
        "kv".to_owned(),
        "get".to_owned(),
        format!("-http-addr=https://{ip}:8501"),
        format!("-ca-file={roots}"),
        "a".to_owned(),
    ];
    run("agent", &arguments)
}

fn active_root(agent: &Agent) -> String {
    let roots = agent.json("/v1/connect/ca/roots");
    let all = roots["Roots"].as_array().expect("a list");
    let active = all.iter().find(|root| root["Active"] == true);
    active.expect("a root")["RootCert"]
        .as_str()
        .expect("PEM")
        .to_owned()
}

fn set_config(agent: &Agent, config: &Value) {
    let body = json!({"Provider": "consul", "Config": config}).to_string();
    let reply = agent.http().put("/v1/connect/ca/configuration", body);
    let reply = reply.expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
}

fn register_web(cluster: &Cluster) {
    let path = "/v1/agent/service/register";
    let web = r#"{"Name": "web", "Port": 80}"#;
    let reply = cluster["D"].http().put(path, web).expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
    eventually("the catalog has D's service", || {
        let found = cluster["A"].json("/v1/catalog/service/web");
        if found[0]["Node"] == "D" {
            Ok(())
        } else {
            Err(found.to_string())
        }
    });
}

#[test]
fn a_client_gets_a_certificate_and_renews_it_while_in_use() {
    let mut cluster = Cluster::new();
    let authority = Authority::new(&cluster, "ca.pem");
    for name in SERVERS {
        authority.issue(&cluster, name);
        let file = configure(&cluster, name, "ca.pem", STRICT, ALLOW_TLS);
        let flags = ["-server", "-bootstrap-expect", "3", "-config-file", &file];
        let a = cluster.address("A");
        cluster[name].start(&[&flags[..], &["-retry-join", &a]].concat());
    }
    for name in SERVERS {
        cluster[name].wait_until_up();
    }
    cluster.wait_for_voters(&SERVERS);

    let ip = cluster.address("D");
    let file = cluster.path("D.hcl");
    let ca = cluster.path("ca.pem");
    // `verify_incoming` needs a certificate, and the one from `auto_encrypt` satisfies that.
    let text = format!(
        "ports {{ https = 8501 }} auto_encrypt {{ tls = true ip_san = [\"{ip}\"] }}
         tls {{ defaults {{ ca_file = \"{}\" verify_incoming = true }} https {{ verify_incoming = false }} }}",
        ca.display()
    );
    fs::write(&file, text).expect("room");
    let file = file.display().to_string();
    start_client(&mut cluster, "D", &file);
    let id = cluster["A"].info("consul", "cluster_id").expect("a server");
    let named = format!("{HAS_CERTIFICATE}: uri=spiffe://{id}.consul/agent/client/dc/dc1/id/D ");
    cluster["D"].wait_for_line(&named);
    cluster["D"].put("/v1/kv/a", "1");
    register_web(&cluster);

    let roots = cluster.path("roots.pem");
    fs::write(&roots, active_root(&cluster["D"])).expect("room");
    assert_eq!(over_https(&cluster["D"], &roots).success(), "1\n");
    let refused = over_https(&cluster["D"], &ca).failure();
    assert!(refused.contains("UnknownIssuer"), "{refused}");

    // After a change of the root, the client gets a new certificate by itself.
    let mark = cluster["D"].mark();
    let old = active_root(&cluster["A"]);
    set_config(&cluster["B"], &json!({"PrivateKeyBits": 384}));
    cluster["D"].wait_for_line_after(mark, &named);
    let new = active_root(&cluster["D"]);
    assert_ne!(new, old);
    fs::write(&roots, new).expect("room");
    assert_eq!(over_https(&cluster["D"], &roots).success(), "1\n");

    // After a restart, the client requests a new certificate. This one expires soon, and the old root is removed.
    let short = json!({"LeafCertTTL": "2s", "SkipValidate": true, "PrivateKeyBits": 384});
    set_config(&cluster["A"], &short);
    cluster["D"].kill();
    start_client(&mut cluster, "D", &file);
    for _ in 0..3 {
        let mark = cluster["D"].mark();
        cluster["D"].wait_for_line_after(mark, &named);
    }
    for name in SERVERS {
        cluster[name].wait_until_up();
        let value = cluster["D"].value("a", "consistent");
        assert_eq!(value.as_deref(), Some("1"));
    }
    register_web(&cluster);

    // New connections use a certificate of the remaining root.
    let leader = cluster.leader_among(&SERVERS);
    cluster[leader.as_str()].kill();
    let left: Vec<&str> = SERVERS.into_iter().filter(|name| *name != leader).collect();
    cluster.leader_among(&left);
    eventually("D finds the new leader", || {
        let reply = cluster["D"].http().put("/v1/kv/a", "2");
        match reply.map_err(|e| e.to_string())?.text().as_str() {
            "true" => Ok(()),
            other => Err(other.to_owned()),
        }
    });
}

#[test]
#[ignore = "make test-all"]
fn clients_without_a_certificate_or_with_a_service_certificate_are_denied_access() {
    let mut cluster = one_server(STRICT, ALLOW_TLS);
    // TLS without a certificate.
    let file = configure(&cluster, "E", "ca.pem", "verify_outgoing = true", "");
    start_client(&mut cluster, "E", &file);
    // A mesh leaf certificate of a service.
    let leaf = cluster["A"].json("/v1/agent/connect/ca/leaf/web");
    let pem = |name: &str| leaf[name].as_str().expect("PEM");
    write_certificate(&cluster, "F", pem("CertPEM"), pem("PrivateKeyPEM"));
    let file = configure(&cluster, "F", "ca.pem", "verify_outgoing = true", "");
    start_client(&mut cluster, "F", &file);

    // No TLS.
    let a = cluster.address("A");
    cluster["G"].start(&["-retry-join", &a]);
    cluster["G"].wait_until_up();

    for name in ["E", "F", "G"] {
        cluster.wait_for_members(
            name,
            &[
                ("A", "alive"),
                ("E", "alive"),
                ("F", "alive"),
                ("G", "alive"),
            ],
        );
        assert_no_access(&cluster[name]);
    }

    // A client with a certificate of its own from the same root has access.
    let file = configure(&cluster, "D", "ca.pem", "", REQUEST_TLS);
    start_client(&mut cluster, "D", &file);
    cluster["D"].put("/v1/kv/a", "1");
}

#[test]
#[ignore = "make test-all"]
fn a_client_requests_certificates_from_trusted_servers_only() {
    let mut cluster = one_server(STRICT, ALLOW_TLS);
    Authority::new(&cluster, "other.pem");
    let file = configure(&cluster, "D", "other.pem", "", REQUEST_TLS);
    start_client(&mut cluster, "D", &file);
    wait_for_reason(&cluster["D"], "UnknownIssuer");
    cluster["D"].wait_for_line("no certificate for this agent yet, will retry: ");
    assert_no_access(&cluster["D"]);
    assert_eq!(cluster["D"].count(HAS_CERTIFICATE), 0);

    // The client also sends no request to a server whose certificate lacks the server name.
    let names = Names {
        common_name: "client".to_owned(),
        dns: vec!["client.dc1.consul".to_owned()],
        server: true,
        ..Names::default()
    };
    let mut cluster = Cluster::new();
    let authority = Authority::new(&cluster, "ca.pem");
    let pair = issue::certificate(&authority.0, &names, DAY).expect("plain names");
    write_certificate(&cluster, "A", &pair.cert, &pair.key);
    let file = configure(&cluster, "A", "ca.pem", "", ALLOW_TLS);
    cluster["A"].start(&["-server", "-bootstrap", "-config-file", &file]);
    cluster["A"].wait_for_line("connect: initialized primary datacenter CA");
    let file = configure(&cluster, "D", "ca.pem", "", REQUEST_TLS);
    start_client(&mut cluster, "D", &file);
    wait_for_reason(&cluster["D"], "not valid for name");
    assert_no_access(&cluster["D"]);
}

#[test]
#[ignore = "make test-all"]
fn clients_report_that_servers_do_not_issue_certificates() {
    let mut cluster = one_server("", "");
    let file = configure(&cluster, "D", "ca.pem", "", REQUEST_TLS);
    start_client(&mut cluster, "D", &file);
    let wanted = "auto_encrypt.allow_tls is disabled on this server: set it on all servers";
    wait_for_reason(&cluster["D"], wanted);
    cluster["D"].wait_for_line(wanted);
    assert_no_access(&cluster["D"]);

    // The client keeps trying, and needs no restart.
    cluster["A"].kill();
    let file = configure(&cluster, "A", "ca.pem", "verify_outgoing = true", ALLOW_TLS);
    cluster["A"].start(&["-server", "-config-file", &file]);
    cluster["A"].wait_until_up();
    cluster["D"].wait_for_line(HAS_CERTIFICATE);
    cluster["D"].put("/v1/kv/a", "1");

    let mut cluster = one_server(STRICT, "");
    let file = configure(&cluster, "D", "ca.pem", "", REQUEST_TLS);
    start_client(&mut cluster, "D", &file);
    wait_for_reason(&cluster["D"], "is auto_encrypt.allow_tls = true set there?");
}

#[test]
fn with_acls_a_certificate_needs_permission_to_write_the_node() {
    let manager = "11111111-0000-0000-0000-000000000001";
    let acl = format!(
        "{ALLOW_TLS} acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = \"{manager}\" agent = \"{manager}\" }} }}"
    );
    let mut cluster = one_server(STRICT, &acl);
    let token = |rules: &str, name: &str| {
        let policy = json!({"Name": name, "Rules": rules}).to_string();
        let http = cluster["A"].http();
        let path = format!("/v1/acl/policy?token={manager}");
        let reply = http.put(&path, policy).expect("an answer");
        assert_eq!(reply.status, 200, "{}", reply.text());
        let body = json!({"Policies": [{"Name": name}]}).to_string();
        let reply = http.put(&format!("/v1/acl/token?token={manager}"), body);
        let token = reply.expect("an answer").json();
        token["SecretID"].as_str().expect("a secret").to_owned()
    };

    let other = token("node \"E\" { policy = \"write\" }", "other");
    let own = token("node \"D\" { policy = \"write\" }", "own");
    let with = |secret: &str| {
        format!(
            "{REQUEST_TLS} acl {{ enabled = true default_policy = \"deny\" tokens {{ agent = \"{secret}\" }} }}"
        )
    };
    let file = configure(&cluster, "D", "ca.pem", "", &with(&other));
    let a = cluster.address("A");
    let flags = ["-retry-join", &a, "-config-file", &file];
    cluster["D"].start(&flags);
    cluster["D"].wait_for_line("lacks permission 'node:write' on \"D\"");
    assert_eq!(cluster["D"].count(HAS_CERTIFICATE), 0);
    cluster["D"].kill();
    configure(&cluster, "D", "ca.pem", "", &with(&own));
    cluster["D"].start(&flags);
    cluster["D"].wait_for_line(HAS_CERTIFICATE);
}
