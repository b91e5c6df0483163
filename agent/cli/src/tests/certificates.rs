//! Certificate expiry dates and certificate creation.

use super::{bad, good};
use agent_client::tls::{issue, pem};

#[test]
fn validate_shows_certificate_expiry_dates() {
    let dir = tempfile::tempdir().expect("a folder");
    let made = issue::authority(&issue::Authority {
        common_name: "CA".into(),
        lifetime: std::time::Duration::from_secs(86_400),
        ..issue::Authority::default()
    })
    .expect("a certificate");

    let folder = dir.path().display();
    std::fs::write(dir.path().join("c.pem"), &made.cert).expect("written");
    std::fs::write(dir.path().join("k.pem"), &made.key).expect("written");
    let text = format!(
        r#"data_dir = "/d" bind_addr = "127.0.0.1" tls {{ defaults {{
             ca_file = "{folder}/c.pem" cert_file = "{folder}/c.pem" key_file = "{folder}/k.pem" }} }}"#
    );
    std::fs::write(dir.path().join("a.hcl"), text).expect("written");

    let ends = pem::validity(&made.cert).expect("a date").ends;
    let shown = good(&format!("validate {folder}/a.hcl"), &[]).0;
    let until = format!("until {}\n", agent_tls::expiry::date(ends));
    assert!(
        shown.contains(&format!("{folder}/c.pem")) && shown.ends_with(&until),
        "{shown}"
    );
}

/// `consul tls ca create` and OpenSSL write keys in SEC 1 format.
#[test]
fn ca_created_by_consul_can_issue_certificates() {
    let authority = issue::Pair {
        cert: include_str!("../../../data/ca/src/tests/own-ca.pem").into(),
        key: include_str!("../../../data/ca/src/tests/own-ca.key").into(),
    };
    assert_eq!(issue::has_own_key(&authority), Ok(true));
    let names = issue::Names {
        common_name: "server.dc1.consul".into(),
        server: true,
        ..issue::Names::default()
    };
    let day = std::time::Duration::from_secs(86_400);
    let issued = issue::certificate(&authority, &names, day).expect("a certificate");
    assert_eq!(pem::check_pair(&issued), Ok(()));
}

#[test]
fn certificate_that_agents_would_refuse_is_not_created() {
    let dir = tempfile::tempdir().expect("a folder");
    let [own, other] = ["own", "other"].map(|name| {
        let made = issue::authority(&issue::Authority {
            common_name: name.to_owned(),
            only_names: vec!["example".to_owned()],
            lifetime: std::time::Duration::from_secs(86_400),
            ..issue::Authority::default()
        });
        made.expect("a certificate")
    });
    assert_eq!(issue::has_own_key(&own), Ok(true));

    let ca = dir.path().join("ca.pem");
    let key = dir.path().join("key.pem");
    std::fs::write(&ca, &own.cert).expect("written");
    let ca = ca.display();
    let key_name = key.display();

    for (signer, wanted) in [
        (
            &other,
            format!("{key_name} is not the private key of the CA in {ca}"),
        ),
        (
            &own,
            "permits the names client.dc1.consul, localhost".to_owned(),
        ),
    ] {
        std::fs::write(&key, &signer.key).expect("written");
        let refused = bad(
            &format!("tls cert create -client -ca={ca} -key={key_name}"),
            &[],
        );
        assert!(refused.contains(&wanted), "{refused}");
    }
}
