//! Checks issued certificates with an independent verifier (webpki, from rustls).

use std::time::Duration;

use serde_json::json;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use uuid::Uuid;
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use super::*;
use agent_env::SeededRandom;
use agent_state::{CaCommand, CaRoot, Command, Outcome, Stamped, Store};

mod secondary;

const NOW: u64 = 1_800_000_000_000;
const HOUR_MS: u64 = 3_600_000;
const SCOPE: SigningScope<'_> = SigningScope {
    is_ingress: false,
    datacenter: "dc1",
    domain: "consul",
};
const TTL: Duration = Duration::from_secs(72 * 3600);

struct TestCa {
    store: Store,
    random: SeededRandom,
}

impl TestCa {
    fn new(config: serde_json::Value) -> Self {
        let mut ca = Self {
            store: Store::default(),
            random: SeededRandom::new(1),
        };
        let parsed = settings::read(config.as_object().unwrap(), "").unwrap();
        let command = initialize(&parsed, Uuid::from_u128(5), NOW, &ca.random).unwrap();
        assert_eq!(ca.apply(command), Outcome::Bool(true));
        ca
    }

    fn apply(&mut self, command: CaCommand) -> Outcome {
        let index = self.store.last_index() + 1;
        let stamped = Stamped {
            unix_ms: 0,
            command: Command::Ca(command),
        };
        self.store.apply(index, &stamped)
    }

    fn set(&mut self, config: serde_json::Value, now: u64) -> Result<bool, Error> {
        let update = Update {
            provider: "consul".into(),
            config: config.to_string(),
            ..Update::default()
        };
        match change(&self.store, &update, now, &self.random)? {
            None => Ok(false),
            Some((command, _)) => Ok(self.apply(command) == Outcome::Bool(true)),
        }
    }

    fn root(&self) -> CaRoot {
        let roots: Vec<_> = self.store.ca_roots().iter().filter(|r| r.active).collect();
        assert_eq!(roots.len(), 1, "one root is active");
        CaRoot::clone(roots[0])
    }

    fn leaf(&self, service: &str, now: u64) -> Signed {
        let root = self.root();
        let domain = spiffe::trust_domain(Uuid::from_u128(5));
        let requested = request(&spiffe::of_service(&domain, "dc1", service)).unwrap();
        sign(&requested.csr, &root, &domain, SCOPE, TTL, (now, 7)).unwrap()
    }
}

/// Verifies a certificate chain with rustls against the trusted `roots`.
fn verify(chain: &str, roots: &[&str], at_ms: u64) -> Result<(), webpki::Error> {
    let read = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let roots: Vec<_> = roots.iter().map(|pem| read(pem)).collect();
    let anchors: Vec<_> = roots
        .iter()
        .map(|der| anchor_from_trusted_cert(der).unwrap())
        .collect();
    let chain: Vec<_> = CertificateDer::pem_slice_iter(chain.as_bytes())
        .map(Result::unwrap)
        .collect();
    let leaf = EndEntityCert::try_from(&chain[0]).unwrap();
    let at = UnixTime::since_unix_epoch(Duration::from_millis(at_ms));
    for usage in [KeyUsage::server_auth(), KeyUsage::client_auth()] {
        leaf.verify_for_usage(
            webpki::ALL_VERIFICATION_ALGS,
            &anchors,
            &chain[1..],
            at,
            usage,
            None,
            None,
        )?;
    }
    Ok(())
}

#[test]
fn trust_domain_uses_the_configured_cluster_id() {
    let id = Uuid::from_u128(6);
    let ca = TestCa::new(json!({"cluster_id": id}));
    assert_eq!(ca.store.ca_config().unwrap().cluster_id, id);
    assert_eq!(ca.root().external_trust_domain, id.to_string());
}

#[test]
fn service_certificate_is_valid_until_it_expires() {
    for config in [
        json!({}),
        json!({"private_key_type": "ec", "private_key_bits": 384}),
    ] {
        let ca = TestCa::new(config);
        let root = ca.root();
        let leaf = ca.leaf("web", NOW);
        assert_eq!(
            leaf.uri,
            "spiffe://00000000-0000-0000-0000-000000000005.consul/ns/default/dc/dc1/svc/web"
        );
        assert_eq!(verify(&leaf.cert, &[&root.root_cert], NOW), Ok(()));
        assert_eq!(leaf.valid_before_ms, NOW + 72 * HOUR_MS);
        assert!(verify(&leaf.cert, &[&root.root_cert], NOW + 73 * HOUR_MS).is_err());
        assert!(verify(&leaf.cert, &[&root.root_cert], NOW - HOUR_MS).is_err());
        let other = TestCa::new(json!({})).root();
        assert!(verify(&leaf.cert, &[&other.root_cert], NOW).is_err());
        assert_eq!(root.not_after_ms, NOW + 87_600 * HOUR_MS);
        assert_eq!(root.id.split(':').count(), 20);
    }
}

#[test]
fn csr_with_names_other_than_a_local_spiffe_id_is_refused() {
    let ca = TestCa::new(json!({}));
    let root = ca.root();
    let domain = spiffe::trust_domain(Uuid::from_u128(5));
    let ask = |name: &str| {
        let csr = request(name).unwrap().csr;
        match sign(&csr, &root, &domain, SCOPE, TTL, (NOW, 7)) {
            Err(Error::Request(why)) => why,
            other => panic!("{name}: {other:?}"),
        }
    };
    assert!(
        ask(&spiffe::of_service("other.consul", "dc1", "web")).contains("different trust domain")
    );
    assert!(ask(&spiffe::of_service(&domain, "dc2", "web")).contains("different datacenter"));
    assert!(ask("spiffe://x.consul/agent/server/dc/dc1").contains("must be a service or agent ID"));
    assert!(ask("https://example.org/").contains("must be a service or agent ID"));

    let mut csr = request(&spiffe::of_service(&domain, "dc1", "web"))
        .unwrap()
        .csr;
    let signed = |csr: &[u8]| sign(csr, &root, &domain, SCOPE, TTL, (NOW, 7));
    assert!(signed(&csr).is_ok());
    // The signature does not match.
    *csr.last_mut().unwrap() ^= 1;
    assert!(matches!(signed(&csr), Err(Error::Request(why)) if why.starts_with("invalid CSR")));
    assert!(signed(b"no request").is_err());
}

#[test]
fn agent_certificate_contains_its_spiffe_id_but_no_server_names() {
    let ca = TestCa::new(json!({}));
    let root = ca.root();
    let domain = spiffe::trust_domain(Uuid::from_u128(5));
    let id = spiffe::of_agent(&domain, "dc1", "D");
    let ask = |dns: &[&str]| {
        let dns: Vec<String> = dns.iter().map(|&name| name.to_owned()).collect();
        let ips = [[10, 0, 0, 1].into()];
        let csr = request_of_agent(&id, &dns, &ips).unwrap().csr;
        assert_eq!(subject_of(&csr), Some(Subject::Agent("D".into())));
        sign(&csr, &root, &domain, SCOPE, TTL, (NOW, 7))
    };

    let signed = ask(&["localhost", "client.dc1.consul"]).unwrap();
    assert_eq!(signed.uri, id);
    assert_eq!(verify(&signed.cert, &[&root.root_cert], NOW), Ok(()));
    let der = CertificateDer::from_pem_slice(signed.cert.as_bytes()).unwrap();
    let cert = EndEntityCert::try_from(&der).unwrap();
    for name in ["localhost", "client.dc1.consul", "10.0.0.1"] {
        let name = tokio_rustls::rustls::pki_types::ServerName::try_from(name).unwrap();
        assert_eq!(cert.verify_is_valid_for_subject_name(&name), Ok(()));
    }

    let refused = ask(&["localhost", "server.dc1.consul"]).unwrap_err();
    assert!(refused.to_string().contains("the server name"), "{refused}");
    let many: Vec<String> = (0..70).map(|n| format!("n{n}.example")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let refused = ask(&many).unwrap_err().to_string();
    assert!(refused.contains("at most 64"), "{refused}");

    // A service's certificate has one name.
    let web = spiffe::of_service(&domain, "dc1", "web");
    let csr = request_of_agent(&web, &["localhost".into()], &[])
        .unwrap()
        .csr;
    let refused = sign(&csr, &root, &domain, SCOPE, TTL, (NOW, 7)).unwrap_err();
    assert!(
        refused.to_string().contains("and nothing else"),
        "{refused}"
    );
}

#[test]
fn ingress_certificate_may_have_host_names_but_no_server_or_service_names() {
    let root = TestCa::new(json!({})).root();
    let domain = spiffe::trust_domain(Uuid::from_u128(5));
    let scope = SigningScope {
        is_ingress: true,
        ..SCOPE
    };
    let ask = |host: &str| {
        let id = spiffe::of_service(&domain, "dc1", "edge");
        let csr = request_of_agent(&id, &[host.to_owned()], &[]).unwrap().csr;
        sign(&csr, &root, &domain, scope, TTL, (NOW, 7)).is_ok()
    };
    for host in [
        "shop.example",
        "*.example",
        "*.ingress.consul",
        "*.ingress.dc1.consul",
        "*.api-gateway.consul",
    ] {
        assert!(ask(host), "{host}");
    }
    let other = spiffe::of_service(&domain, "dc1", "admin");
    for host in ["server.dc1.consul", "*.dc1.consul", &other] {
        assert!(!ask(host), "{host}");
    }
}

#[test]
fn non_canonical_service_id_is_not_signed() {
    let root = TestCa::new(json!({})).root();
    let domain = spiffe::trust_domain(Uuid::from_u128(5));
    let csr = request(&format!("spiffe://{domain}/ns/default/dc/dc1/svc/%77eb"))
        .unwrap()
        .csr;
    let refused = sign(&csr, &root, &domain, SCOPE, TTL, (NOW, 7)).unwrap_err();
    assert!(refused.to_string().ends_with("/svc/web"), "{refused}");
}

#[test]
fn certificates_of_old_and_new_root_verify_during_a_rotation() {
    let mut ca = TestCa::new(json!({}));
    let old = ca.root();
    let before = ca.leaf("web", NOW);
    // Other settings do not change the root.
    assert_eq!(ca.set(json!({"LeafCertTTL": "48h"}), NOW), Ok(true));
    assert_eq!(ca.root().id, old.id);

    let later = NOW + HOUR_MS;
    assert_eq!(
        ca.set(json!({"LeafCertTTL": "48h", "PrivateKeyBits": 384}), later),
        Ok(true)
    );
    let new = ca.root();
    assert_ne!(new.id, old.id);
    let rows = ca.store.ca_roots();
    assert_eq!(rows.len(), 2);
    assert_eq!(rows[1].rotated_out_at_ms, Some(later));
    assert_eq!(
        rows[1].signing_key, "",
        "the old root's private key is deleted"
    );
    let after = ca.leaf("db", later);

    // With both roots, both certificates verify. The new certificate also verifies with either root alone.
    let both = [new.root_cert.as_str(), old.root_cert.as_str()];
    for leaf in [&before, &after] {
        assert_eq!(verify(&leaf.cert, &both, later), Ok(()));
    }
    assert_eq!(verify(&after.cert, &both[..1], later), Ok(()));
    assert_eq!(verify(&after.cert, &both[1..], later), Ok(()));
    // Without the cross-signed root, the old root does not suffice.
    let alone = after
        .cert
        .split_inclusive("-----END CERTIFICATE-----\n")
        .next()
        .unwrap();
    assert!(verify(alone, &both[1..], later).is_err());

    assert_eq!(
        expire_roots(&ca.store, later + 96 * HOUR_MS),
        None,
        "certificates of the old root may be in use"
    );
    let command = expire_roots(&ca.store, later + 96 * HOUR_MS + 1).unwrap();
    assert_eq!(ca.apply(command), Outcome::Bool(true));
    assert_eq!(ca.store.ca_roots().len(), 1);
    assert_eq!(ca.root().intermediate_certs, [""; 0]);
    assert_eq!(expire_roots(&ca.store, u64::MAX), None);
}

#[test]
fn root_with_a_repeated_subject_attribute_can_sign() {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    // Add a second common name, by its OID.
    params
        .distinguished_name
        .push(rcgen::DnType::CustomDnType(vec![2, 5, 4, 3]), "second");
    let cert = params.self_signed(&key).unwrap().pem();
    let mut ca = TestCa::new(json!({}));
    let old = ca.root();
    let config = json!({"PrivateKey": key.serialize_pem(), "RootCert": cert});
    assert_eq!(ca.set(config, NOW), Ok(true));
    let leaf = ca.leaf("web", NOW);
    for trusted in [cert.as_str(), &old.root_cert] {
        assert_eq!(verify(&leaf.cert, &[trusted], NOW), Ok(()));
    }
}

#[test]
fn user_provided_root_can_sign() {
    // Key, subject and extensions are from OpenSSL.
    let key = include_str!("tests/own-ca.key");
    let cert = include_str!("tests/own-ca.pem");
    let mut ca = TestCa::new(json!({}));
    let old = ca.root();
    let config = json!({"PrivateKey": key, "RootCert": cert});
    assert_eq!(ca.set(config.clone(), NOW), Ok(true));
    let root = ca.root();
    assert_eq!(root.root_cert.trim(), cert.trim());
    // Output of `openssl x509 -fingerprint -sha1`.
    let fingerprint = include_str!("tests/own-ca.sha1").trim();
    assert_eq!(root.id, fingerprint);
    let leaf = ca.leaf("web", NOW);
    for trusted in [cert, &old.root_cert] {
        assert_eq!(verify(&leaf.cert, &[trusted], NOW), Ok(()));
    }

    // Setting the same root again, also with the key shown as hidden, does not change it.
    let hidden = json!({"PrivateKey": "hidden", "RootCert": cert});
    for same in [config, hidden] {
        assert_eq!(ca.set(same, NOW), Ok(true));
        assert_eq!(ca.root().id, root.id);
    }
    assert_eq!(ca.store.ca_roots().len(), 2);

    for (config, wanted) in [
        (
            json!({"PrivateKey": "x"}),
            "PrivateKey: not a PEM-encoded key",
        ),
        (
            json!({"PrivateKey": key, "RootCert": "x"}),
            "RootCert: not a PEM-encoded certificate",
        ),
        (
            json!({"PrivateKey": key, "RootCert": leaf.cert}),
            "RootCert: not a CA certificate",
        ),
        (
            json!({"PrivateKey": key, "RootCert": old.root_cert}),
            "RootCert: the certificate does not match the PrivateKey",
        ),
    ] {
        let error = ca.set(config, NOW).unwrap_err().to_string();
        assert!(error.starts_with(wanted), "{error}");
        assert_eq!(ca.root().id, root.id);
    }
}

#[test]
fn update_with_a_stale_index_or_an_unsupported_provider_changes_nothing() {
    let mut ca = TestCa::new(json!({}));
    let index = ca.store.ca_config().unwrap().modify_index;
    let stale = Update {
        provider: "consul".into(),
        config: "{}".into(),
        cas: Some(index + 1),
        ..Update::default()
    };
    assert_eq!(change(&ca.store, &stale, NOW, &ca.random), Ok(None));
    let vault = Update {
        provider: "vault".into(),
        ..stale.clone()
    };
    let refused = change(&ca.store, &vault, NOW, &ca.random);
    assert_eq!(refused, Err(Error::Provider("vault".into())));
    let other = change(&Store::default(), &stale, NOW, &ca.random);
    assert_eq!(other, Err(Error::Uninitialized));

    // Two leaders that initialize the CA at the same time create one root.
    let parsed = settings::read(&serde_json::Map::new(), "").unwrap();
    let again = initialize(&parsed, Uuid::from_u128(6), NOW, &ca.random).unwrap();
    let root = ca.root().id;
    assert_eq!(ca.apply(again), Outcome::Bool(false));
    assert_eq!(ca.root().id, root);
}

#[test]
fn the_first_root_verifies_new_certificates_after_four_rotations() {
    let mut ca = TestCa::new(json!({}));
    let first = ca.root().root_cert;
    for bits in [384, 256, 384, 256] {
        assert_eq!(ca.set(json!({"PrivateKeyBits": bits}), NOW), Ok(true));
        for root in [&first, &ca.root().root_cert] {
            assert_eq!(verify(&ca.leaf("web", NOW).cert, &[root], NOW), Ok(()));
        }
    }
}

#[test]
fn a_private_key_in_the_root_certificate_is_not_published() {
    let key = include_str!("tests/own-ca.key");
    let cert = include_str!("tests/own-ca.pem");
    for combined in [format!("{key}{cert}"), format!("{cert}{key}")] {
        let ca = TestCa::new(json!({"PrivateKey": key, "RootCert": combined}));
        assert_eq!(ca.root().root_cert, cert);
        assert!(!ca.store.ca_config().unwrap().config.contains("PRIVATE"));
    }
}

#[test]
fn a_root_signs_only_while_it_is_valid() {
    let mut ca = TestCa::new(json!({}));
    let root = TestCa::new(json!({})).root();
    let config = json!({"PrivateKey": root.signing_key, "RootCert": root.root_cert});
    let parsed = settings::read(config.as_object().unwrap(), "").unwrap();
    assert!(initialize(&parsed, Uuid::from_u128(5), NOW - HOUR_MS, &ca.random).is_err());
    let early = ca.set(config, NOW - HOUR_MS).unwrap_err();
    assert!(early.to_string().contains("not valid yet"), "{early}");

    let domain = spiffe::trust_domain(Uuid::from_u128(5));
    let csr = request(&spiffe::of_service(&domain, "dc1", "web"))
        .unwrap()
        .csr;
    let late = sign(&csr, &root, &domain, SCOPE, TTL, (root.not_after_ms, 7));
    assert_eq!(late, Err(Error::Expired));
}

#[test]
fn a_root_that_proxies_could_not_use_is_refused() {
    use rcgen::KeyUsagePurpose::{CrlSign, KeyCertSign};
    let set = |usage, permitted: &[u8; 7], rest: &str| {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.key_usages = vec![usage];
        // Name constraints with one permitted URI, which rcgen has no type for.
        let constraints = [&[0x30, 13, 0xa0, 11, 0x30, 9, 0x86, 7][..], &permitted[..]].concat();
        params.custom_extensions = vec![rcgen::CustomExtension::from_oid_content(
            &[2, 5, 29, 30],
            constraints,
        )];
        let root = params.self_signed(&key).unwrap().pem() + rest;
        TestCa::new(json!({})).set(
            json!({"PrivateKey": key.serialize_pem(), "RootCert": root}),
            NOW,
        )
    };
    assert_eq!(set(KeyCertSign, b".consul", ""), Ok(true));
    assert!(set(CrlSign, b".consul", "").is_err());
    assert!(set(KeyCertSign, b".a.test", "").is_err());
    for end in ["", "-----END CERTIFICATE-----\n"] {
        let torn = format!("-----BEGIN CERTIFICATE-----\nMIIB\n{end}");
        assert!(set(KeyCertSign, b".consul", &torn).is_err());
    }
}

#[test]
fn csr_is_accepted_if_its_uri_comes_after_its_dns_names() {
    let id = spiffe::of_service(&spiffe::trust_domain(Uuid::from_u128(5)), "dc1", "web");
    let mut params = rcgen::CertificateParams::new(["web.example".to_owned()]).unwrap();
    params
        .subject_alt_names
        .push(crate::cert::uri(&id).unwrap());
    let csr = params
        .serialize_request(&rcgen::KeyPair::generate().unwrap())
        .unwrap();
    assert_eq!(subject_of(csr.der()), Some(Subject::Service("web".into())));
}

#[test]
fn rotation_repairs_a_stored_root_with_corrupt_pem() {
    let mut ca = TestCa::new(json!({}));
    let mut root = ca.root();
    assert_eq!(defect(&root), None);
    let intact = root.root_cert.clone();
    root.root_cert
        .push_str("-----BEGIN CERTIFICATE-----\nMIIB\n");
    assert!(defect(&root).is_some());
    let stored = ca.apply(CaCommand::Set {
        config: Box::new(agent_state::CaConfig::clone(ca.store.ca_config().unwrap())),
        roots: vec![root],
        cas: ca.store.ca_index(),
    });
    assert_eq!(stored, Outcome::Bool(true));
    assert_eq!(ca.set(json!({"PrivateKeyBits": 384}), NOW), Ok(true));
    assert_eq!(ca.store.ca_roots()[1].root_cert, intact);
}
