//! Tests of which certificates are trusted as issuers, and which ones an agent accepts as its own.

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

use super::*;

const MUTUAL: &str = "verify_outgoing = true verify_incoming = true";

impl Files {
    /// Saves a self-signed certificate in files called `name`, and adds it to `ca.pem`.
    fn trust(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Pair {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        let key = KeyPair::generate().unwrap();
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, name);
        change(&mut params);
        let cert = params.self_signed(&key).unwrap().pem();
        let key = key.serialize_pem();
        self.write(&format!("{name}.pem"), &cert);
        self.write(&format!("{name}-key.pem"), &key);
        self.write(
            "ca.pem",
            &(fs::read_to_string(self.path("ca.pem")).unwrap() + &cert),
        );
        Pair { cert, key }
    }
}

#[tokio::test]
async fn only_certificates_issued_by_a_valid_ca_are_trusted() {
    let files = Files::new();
    let expired = files.trust("expired", |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    });
    let leaf = files.trust("leaf", |params| params.is_ca = IsCa::ExplicitNoCa);
    files.trust("own-ca", |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    });
    files.issue(&expired, "server", "by-expired");
    files.issue(&leaf, "server", "by-leaf");

    let tls = |name| files.tls("ca", name, MUTUAL);
    for (name, is_trusted) in [
        ("client", true),
        ("leaf", true),
        ("own-ca", true),
        ("expired", false),
        ("by-expired", false),
        ("by-leaf", false),
    ] {
        for (server, client) in [("server", name), (name, "server")] {
            let result = connect(&tls(server), &tls(client)).await;
            assert_eq!(
                result.is_ok(),
                is_trusted,
                "{client} to {server}: {result:?}"
            );
        }
        // The HTTP client of CLI commands and health checks applies the same rules.
        let (listener, address) = listen().await;
        tokio::spawn(serve_https(Https::new(
            listener,
            files.tls("ca", name, ""),
            Default::default(),
        )));
        let settings = ClientTls {
            ca_file: Some(files.path("ca.pem")),
            server_name: Some("localhost".into()),
            ..ClientTls::default()
        };
        let client = Client::new(&format!("https://{address}")).unwrap();
        let client = client.with_tls(&settings, false).unwrap();
        let response = client.get("/v1/status/leader").await;
        assert_eq!(response.is_ok(), is_trusted, "{name}");
    }

    // Agents with a rejected certificate report the defect.
    assert_eq!(tls("leaf").defect(), None);
    assert!(matches!(tls("by-leaf").defect(), Some(Defect::NoCa(_))));
    assert!(matches!(
        tls("by-expired").defect(),
        Some(Defect::ExpiredCa(_))
    ));
    let ca = &tls("by-expired").certificate_files()[1];
    assert_eq!(ca.path, files.path("ca.pem"));
    assert_eq!(expiry::date(ca.validity.ends), "2001-01-01T00:00:00Z");
}

#[test]
fn self_signed_certificates_with_the_same_subject_are_not_reported_as_defective() {
    let files = Files::new();
    for name in ["own", "peer"] {
        files.trust(name, |params| {
            params.is_ca = IsCa::ExplicitNoCa;
            params
                .distinguished_name
                .push(rcgen::DnType::CommonName, "consul");
        });
    }
    let config = files.config_with("peer", "own", MUTUAL, "");
    assert_eq!(Tls::load(&config).unwrap().defect(), None);
}

#[test]
fn reload_refuses_a_certificate_without_a_usage_that_the_agent_needs() {
    let files = Files::new();
    for (usage, role, settings, is_refused) in [
        (ServerAuth, "server = true", MUTUAL, true),
        (ClientAuth, "server = true", MUTUAL, true),
        (ServerAuth, "", MUTUAL, true),
        (ClientAuth, "", MUTUAL, false),
        (ServerAuth, "server = true", "", false),
    ] {
        files.trust("renewed", |params| params.extended_key_usages = vec![usage]);
        let [old, new] =
            ["server", "renewed"].map(|name| files.config_with("ca", name, settings, role));
        assert_eq!(
            refuses_reload(&old, &new, 0),
            is_refused,
            "{role} {settings}"
        );
        // An agent that was started with the defective certificate can still reload other settings.
        let started = Tls::load(&new).unwrap();
        assert_eq!(started.defect().is_some(), is_refused);
        assert!(!refuses_reload(&new, &new, 0));
    }
}

fn refuses_reload(old: &Config, new: &Config, now: i64) -> bool {
    let tls = Tls::load(old).unwrap();
    tls.check_replacement(&tls.prepare(&new.tls).unwrap(), now)
        .is_err()
}

#[test]
fn reload_keeps_the_working_certificate_if_servers_would_refuse_the_new_one() {
    let files = Files::new();
    files.trust("expired", |params| {
        params.not_after = rcgen::date_time_ymd(2001, 1, 1)
    });
    files.trust("own-ca", |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    });
    files.trust("early", |params| {
        params.not_before = rcgen::date_time_ymd(3001, 1, 1);
    });

    let by_name = "server = true verify_server_hostname = true";
    for (old, new, role, is_refused) in [
        ("server", "server", by_name, false),
        ("server", "client", by_name, true),
        ("server", "own-ca", by_name, true),
        ("server", "client", "server = true", false),
        ("server", "stranger", "server = true", true),
        ("client", "stranger", "", false),
        ("client", "expired", "", true),
        ("client", "early", "", true),
        ("server", "early", "server = true", true),
        ("", "expired", "", false),
    ] {
        let [before, after] =
            [old, new].map(|name| files.config_with("ca", name, "verify_outgoing = true", role));
        assert_eq!(
            refuses_reload(&before, &after, 0),
            is_refused,
            "{old} to {new}: {role}"
        );
        // Once the old certificate has expired, any replacement is accepted, so that a repair can take several steps.
        assert!(!refuses_reload(&before, &after, i64::MAX));
    }
}

#[tokio::test]
async fn https_without_verify_incoming_serves_a_client_with_a_foreign_certificate() {
    let files = Files::new();
    let (listener, address) = listen().await;
    let tls = files.tls("ca", "server", "");
    tokio::spawn(serve_https(Https::new(listener, tls, Default::default())));
    let foreign = ClientTls {
        ca_file: Some(files.path("ca.pem")),
        cert_file: Some(files.path("stranger.pem")),
        key_file: Some(files.path("stranger-key.pem")),
        ..ClientTls::default()
    };
    let client = Client::new(&format!("https://{address}")).unwrap();
    let client = client.with_tls(&foreign, false).unwrap();
    client.get("/v1/status/leader").await.unwrap();
}

#[test]
fn new_ca_with_the_same_subject_does_not_hide_the_old_cas_expiry() {
    let files = Files::new();
    let [old, _] = [2001, 3001].map(|year| {
        files.trust("same", |params| {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
        })
    });
    files.issue(&old, "server", "by-old");
    let defect = files.tls("ca", "by-old", MUTUAL).defect();
    assert!(matches!(defect, Some(Defect::ExpiredCa(_))), "{defect:?}");
}

#[test]
fn only_sessions_without_a_client_certificate_are_resumed() {
    let files = Files::new();
    for (settings, resumes) in [(MUTUAL, false), ("", true)] {
        let active = files.tls("ca", "server", settings).active.load_full();
        let https = active.https.as_ref().unwrap();
        assert_eq!(https.session_storage.can_cache(), resumes);
    }
}

#[test]
fn certificate_counts_as_expired_when_its_required_intermediate_expires() {
    let files = Files::new();
    let root_key = KeyPair::from_pem(&files.own.key).unwrap();
    let root = rcgen::Issuer::from_ca_cert_pem(&files.own.cert, root_key).unwrap();
    let mut params = CertificateParams::default();
    let key = KeyPair::generate().unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let intermediate = Pair {
        cert: params.signed_by(&key, &root).unwrap().pem(),
        key: key.serialize_pem(),
    };
    files.issue(&intermediate, "server", "chained");
    files.issue(&intermediate, "server", "renewed");
    params.not_after = rcgen::date_time_ymd(3001, 1, 1);
    let renewal = params.signed_by(&key, &root).unwrap().pem();

    for (name, more, is_needed) in [
        ("chained", "", true),
        ("server", "", false),
        ("renewed", renewal.as_str(), false),
    ] {
        let file = format!("{name}.pem");
        let chain = fs::read_to_string(files.path(&file)).unwrap() + &intermediate.cert + more;
        files.write(&file, &chain);
        let ends = files.tls("ca", name, MUTUAL).certificate_ends().unwrap();
        assert_eq!(expiry::date(ends).starts_with("2001"), is_needed, "{name}");
        let [old, new] = ["client", name]
            .map(|name| files.config_with("ca", name, "verify_outgoing = true", ""));
        assert_eq!(refuses_reload(&old, &new, 0), is_needed, "{name}");
    }
}
