//! Certificates that are due for renewal.

use std::fs;

use serde_json::json;
use tests::Cluster;

use super::{put, servers, shell, wait_for_kinds, wait_for_problem};

/// Returns a self-signed certificate and its key, valid from 2020 until `days` from now. With `uri`, it is a CA certificate.
fn certificate(days: i64, uri: Option<&str>) -> (String, String) {
    let key = rcgen::KeyPair::generate().expect("a key");
    let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
    let end = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(days * 24);
    let end = end.to_zoned_datetime(jiff::tz::TimeZone::UTC);
    params.not_before = rcgen::date_time_ymd(2020, 1, 1);
    params.not_after = rcgen::date_time_ymd(end.year().into(), end.month() as u8, end.day() as u8);
    if let Some(uri) = uri {
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.key_usages = vec![rcgen::KeyUsagePurpose::KeyCertSign];
        params.subject_alt_names = vec![rcgen::SanType::URI(uri.try_into().expect("a URI"))];
    }
    (
        params.self_signed(&key).expect("a certificate").pem(),
        key.serialize_pem(),
    )
}

#[test]
fn the_suggested_remedy_replaces_and_reloads_an_expiring_tls_certificate() {
    let mut cluster = Cluster::new();
    let cert = cluster.path("cert.pem");
    let key = cluster.path("key.pem");
    let write = |days| {
        let pems = certificate(days, None);
        fs::write(&cert, pems.0).unwrap();
        fs::write(&key, pems.1).unwrap();
    };
    write(10);
    let tls = format!(
        "-hcl=ports {{ https = 8501 }} tls {{ https {{ cert_file = {cert:?} key_file = {key:?} }} }}"
    );
    cluster["A"].start(&["-server", "-bootstrap", &tls]);
    let remedy = wait_for_problem(&cluster, "A", "certificate-expiry", "expires at");
    remedy.says(1, &cert.display().to_string());
    write(365);
    remedy.run(&cluster, 2).success();
    wait_for_kinds(&cluster, "A", &[]);
}

#[test]
fn the_suggested_remedy_rotates_the_root_of_the_service_mesh() {
    let cluster = servers(&["A"]);
    let roots = || cluster["A"].json("/v1/agent/connect/ca/roots");
    let first = tests::eventually("the CA is set up", || {
        let found = cluster["A"]
            .http()
            .get("/v1/connect/ca/roots")
            .map_err(|e| e.to_string())?;
        let is_set_up = found.status == 200 && found.json()["Roots"][0].is_object();
        is_set_up.then(|| found.json()).ok_or(found.text())
    });
    let uri = format!("spiffe://{}", first["TrustDomain"].as_str().unwrap());
    let (root, key) = certificate(10, Some(&uri));
    let config = json!({"Provider": "consul", "Config": {"RootCert": root, "PrivateKey": key, "LeafCertTTL": "5h"}});
    put(
        &cluster,
        "/v1/connect/ca/configuration",
        &config.to_string(),
    );

    let remedy = wait_for_problem(&cluster, "A", "mesh-root-expiry", "expires at");
    let refusal = remedy.run(&cluster, 1).failure();
    assert!(refusal.contains("add -force"), "{refusal}");
    shell(
        &cluster,
        "",
        &format!("{} -force", remedy.field(1, "Command")),
    )
    .success();
    wait_for_kinds(&cluster, "A", &[]);
    // A generated root needs no flag.
    let before = roots()["ActiveRootID"].clone();
    remedy.run(&cluster, 1).success();
    assert_ne!(roots()["ActiveRootID"], before);
    let config = cluster["A"].json("/v1/connect/ca/configuration");
    assert_eq!(config["Config"]["LeafCertTTL"], "5h");
}
