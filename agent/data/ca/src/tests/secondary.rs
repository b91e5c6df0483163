//! The CAs of a primary and a secondary datacenter.

use super::super::secondary::{
    Step, install_intermediate, next_step, request_intermediate, sign_intermediate,
};
use super::super::settings::{KeyKind, ParsedSettings};
use super::*;
use agent_state::{Answer, CaRoots, Query};

const PRIMARY: Uuid = Uuid::from_u128(5);

fn parse(config: serde_json::Value) -> ParsedSettings {
    settings::read(config.as_object().unwrap(), "").unwrap()
}

/// A primary and a secondary datacenter.
struct Datacenters {
    primary: TestCa,
    secondary: TestCa,
    defaults: ParsedSettings,
}

impl Datacenters {
    fn new() -> Self {
        Self {
            primary: TestCa::new(json!({})),
            secondary: TestCa {
                store: Store::default(),
                random: SeededRandom::new(2),
            },
            defaults: parse(json!({})),
        }
    }

    /// The primary's roots as its API shows them, without private keys.
    fn roots(&self) -> CaRoots {
        match self.primary.store.query(&Query::CaRoots) {
            Answer::CaRoots(roots) => roots,
            answer => panic!("{answer:?}"),
        }
    }

    fn next(&self, now: u64) -> Step {
        next_step(&self.secondary.store, &self.roots(), &self.defaults, now).unwrap()
    }

    /// Installs a new intermediate certificate, which must be the next step. Returns the reason for it.
    fn follow(&mut self, now: u64) -> &'static str {
        let Step::RequestIntermediate(kind, why) = self.next(now) else {
            panic!("{:?}", self.next(now));
        };
        let requested = request_intermediate(&self.roots(), kind).unwrap();
        let settings = current(&self.primary.store).unwrap();
        let store = &self.primary.store;
        let signed = sign_intermediate(store, &settings, &requested.csr, (now, 9)).unwrap();
        let intermediate = (requested.private_key, signed);
        let command = install_intermediate(
            &self.secondary.store,
            &self.roots(),
            intermediate,
            &self.defaults,
            now,
        )
        .unwrap();
        assert_eq!(self.secondary.apply(command), Outcome::Bool(true));
        why
    }

    /// A certificate for a service in the secondary datacenter.
    fn leaf(&self, now: u64) -> Signed {
        let domain = spiffe::trust_domain(PRIMARY);
        let name = spiffe::of_service(&domain, "dc2", "web");
        let requested = request(&name).unwrap();
        let settings = current(&self.secondary.store).unwrap();
        let scope = SigningScope {
            is_ingress: false,
            datacenter: "dc2",
            domain: "consul",
        };
        sign_with(
            &self.secondary.store,
            &settings,
            &requested.csr,
            scope,
            (now, 7),
        )
        .unwrap()
    }
}

#[test]
fn services_in_a_secondary_datacenter_verify_with_the_primarys_root() {
    let mut datacenters = Datacenters::new();
    let root = datacenters.primary.root();
    assert_eq!(
        datacenters.follow(NOW),
        "this datacenter has no intermediate certificate for the primary's trust domain"
    );
    let half = NOW + 8760 * HOUR_MS / 2;
    assert_eq!(datacenters.next(NOW), Step::Wait(half));
    let leaf = datacenters.leaf(NOW);
    assert_eq!(
        leaf.uri,
        "spiffe://00000000-0000-0000-0000-000000000005.consul/ns/default/dc/dc2/svc/web"
    );
    assert_eq!(verify(&leaf.cert, &[&root.root_cert], NOW), Ok(()));
    assert_eq!(leaf.root_id, root.id);
    let own = datacenters.secondary.root();
    assert_eq!((&own.id, &own.root_cert), (&root.id, &root.root_cert));
    assert_ne!(own.signing_key, root.signing_key);
    // The secondary does not sign with the root's key.
    let alone = leaf
        .cert
        .split_inclusive("-----END CERTIFICATE-----\n")
        .next()
        .unwrap();
    assert!(verify(alone, &[&root.root_cert], NOW).is_err());

    // The intermediate certificate is renewed before it expires; certificates from the previous one stay valid.
    assert!(matches!(datacenters.next(half - 1), Step::Wait(_)));
    assert_eq!(
        datacenters.follow(half),
        "half of the current certificate's validity has passed"
    );
    assert!(matches!(datacenters.next(half), Step::Wait(_)));
    let after = datacenters.leaf(half);
    assert_eq!(verify(&after.cert, &[&root.root_cert], half), Ok(()));
    assert_eq!(verify(&leaf.cert, &[&root.root_cert], NOW), Ok(()));

    // A change of the key type takes effect as well.
    let update = Update {
        provider: "consul".into(),
        config: json!({"PrivateKeyBits": 384}).to_string(),
        ..Update::default()
    };
    let (command, _) = change_secondary(&datacenters.secondary.store, &update)
        .unwrap()
        .unwrap();
    assert_eq!(datacenters.secondary.apply(command), Outcome::Bool(true));
    assert!(matches!(
        datacenters.next(half),
        Step::RequestIntermediate(KeyKind::P384, _)
    ));
    datacenters.follow(half);
    let last = datacenters.leaf(half);
    assert_eq!(verify(&last.cert, &[&root.root_cert], half), Ok(()));
}

#[test]
fn leaf_certificate_expires_no_later_than_the_intermediate() {
    let mut datacenters = Datacenters::new();
    let short = json!({"IntermediateCertTTL": "10s", "LeafCertTTL": "1h", "SkipValidate": true});
    assert_eq!(datacenters.primary.set(short, NOW), Ok(true));
    datacenters.follow(NOW);
    assert_eq!(datacenters.leaf(NOW).valid_before_ms, NOW + 10_000);
    // The renewal time is measured from issuance, not from the backdated start of the validity period.
    assert_eq!(datacenters.next(NOW), Step::Wait(NOW + 5_000));
}

#[test]
fn secondary_follows_rotation_and_expiry_of_the_primarys_roots() {
    let mut datacenters = Datacenters::new();
    datacenters.follow(NOW);
    let old = datacenters.primary.root();
    let before = datacenters.leaf(NOW);
    let later = NOW + HOUR_MS;
    assert_eq!(
        datacenters
            .primary
            .set(json!({"PrivateKeyBits": 384}), later),
        Ok(true)
    );
    assert_eq!(
        datacenters.follow(later),
        "the primary datacenter has a different root"
    );
    let new = datacenters.primary.root();
    let after = datacenters.leaf(later);
    assert_eq!(datacenters.secondary.store.ca_roots().len(), 2);
    let known = [new.root_cert.as_str(), old.root_cert.as_str()];
    for leaf in [&before, &after] {
        assert_eq!(verify(&leaf.cert, &known, later), Ok(()));
    }
    // The new certificate also verifies with either root alone.
    assert_eq!(verify(&after.cert, &known[..1], later), Ok(()));
    assert_eq!(verify(&after.cert, &known[1..], later), Ok(()));

    let end = later + 144 * HOUR_MS + 1;
    let command = expire_roots(&datacenters.primary.store, end).unwrap();
    assert_eq!(datacenters.primary.apply(command), Outcome::Bool(true));
    let Step::Apply(command) = datacenters.next(end) else {
        panic!("{:?}", datacenters.next(end));
    };
    assert_eq!(datacenters.secondary.apply(command), Outcome::Bool(true));
    assert!(matches!(datacenters.next(end), Step::Wait(_)));
    assert_eq!(datacenters.secondary.store.ca_roots().len(), 1);
    let last = datacenters.leaf(end);
    assert_eq!(verify(&last.cert, &known[..1], end), Ok(()));
}

#[test]
fn former_local_roots_are_kept_while_their_certificates_may_be_in_use() {
    let mut datacenters = Datacenters::new();
    let config = parse(json!({}));
    let command = initialize(
        &config,
        Uuid::from_u128(6),
        NOW,
        &datacenters.secondary.random,
    )
    .unwrap();
    assert_eq!(datacenters.secondary.apply(command), Outcome::Bool(true));
    let own = datacenters.secondary.root();

    datacenters.follow(NOW);
    let rows = datacenters.secondary.store.ca_roots();
    assert_eq!(rows.len(), 2);
    assert_eq!((&rows[1].id, rows[1].active), (&own.id, false));
    assert_eq!(
        (&rows[1].signing_key[..], rows[1].rotated_out_at_ms),
        ("", Some(NOW))
    );
    let domain = datacenters.secondary.store.ca_config().unwrap().cluster_id;
    assert_eq!(domain, PRIMARY);

    assert!(matches!(
        datacenters.next(NOW + 144 * HOUR_MS),
        Step::Wait(_)
    ));
    let Step::Apply(command) = datacenters.next(NOW + 144 * HOUR_MS + 1) else {
        panic!("the old root was not removed");
    };
    assert_eq!(datacenters.secondary.apply(command), Outcome::Bool(true));
    assert_eq!(datacenters.secondary.store.ca_roots().len(), 1);
}

#[test]
fn invalid_requests_for_an_intermediate_are_refused() {
    let mut datacenters = Datacenters::new();
    let none = next_step(
        &datacenters.secondary.store,
        &CaRoots::default(),
        &datacenters.defaults,
        NOW,
    );
    assert!(matches!(none, Err(Error::Primary(why)) if why.contains("has no CA")));

    let settings = current(&datacenters.primary.store).unwrap();
    let asked = request_intermediate(&datacenters.roots(), KeyKind::P256).unwrap();
    let ask = |store: &Store, csr: &[u8]| {
        let signed = sign_intermediate(store, &settings, csr, (NOW, 9));
        signed.unwrap_err().to_string()
    };
    let web = spiffe::of_service(&spiffe::trust_domain(PRIMARY), "dc2", "web");
    let web = request(&web).unwrap();
    for csr in [&web.csr, &{
        let elsewhere = CaRoots {
            cluster_id: Some(Uuid::from_u128(7)),
            ..datacenters.roots()
        };
        request_intermediate(&elsewhere, KeyKind::P256).unwrap().csr
    }] {
        let refused = ask(&datacenters.primary.store, csr);
        assert!(
            refused.contains("the URI of this trust domain"),
            "{refused}"
        );
    }

    datacenters.follow(NOW);
    let refused = ask(&datacenters.secondary.store, &asked.csr);
    assert!(
        refused.contains("this datacenter is not the primary"),
        "{refused}"
    );

    // The root can be changed only in the primary datacenter.
    let key = include_str!("own-ca.key");
    let update = Update {
        provider: "consul".into(),
        config: json!({"PrivateKey": key}).to_string(),
        ..Update::default()
    };
    let refused = change_secondary(&datacenters.secondary.store, &update).unwrap_err();
    assert!(refused.to_string().contains("change it there"), "{refused}");

    // The primary rotated its root after it signed the certificate.
    let intermediate = {
        let signed = sign_intermediate(&datacenters.primary.store, &settings, &asked.csr, (NOW, 9));
        (asked.private_key, signed.unwrap())
    };
    assert_eq!(
        datacenters.primary.set(json!({"PrivateKeyBits": 384}), NOW),
        Ok(true)
    );
    let late = install_intermediate(
        &datacenters.secondary.store,
        &datacenters.roots(),
        intermediate,
        &datacenters.defaults,
        NOW,
    );
    assert!(matches!(late, Err(Error::Primary(why)) if why.contains("root changed while")));
}

#[test]
fn secondary_with_its_own_configured_root_signs_under_the_primarys_root() {
    let mut datacenters = Datacenters::new();
    let key = include_str!("own-ca.key");
    let cert = include_str!("own-ca.pem");
    datacenters.secondary = TestCa::new(json!({"PrivateKey": key, "RootCert": cert}));
    datacenters.follow(NOW);
    let root = datacenters.primary.root().root_cert;
    assert_eq!(verify(&datacenters.leaf(NOW).cert, &[&root], NOW), Ok(()));
}

#[test]
fn a_promoted_secondary_signs_after_it_has_removed_an_old_root() {
    let mut datacenters = Datacenters::new();
    assert_eq!(
        datacenters.primary.set(json!({"PrivateKeyBits": 384}), NOW),
        Ok(true)
    );
    datacenters.follow(NOW);
    let end = NOW + 145 * HOUR_MS;
    let command = expire_roots(&datacenters.secondary.store, end).unwrap();
    assert_eq!(datacenters.secondary.apply(command), Outcome::Bool(true));
    let root = datacenters.primary.root().root_cert;
    assert_eq!(verify(&datacenters.leaf(end).cert, &[&root], end), Ok(()));
}
