//! Secrets that the spec refers to.

use super::*;

#[test]
fn valid_user_secrets_are_applied_and_invalid_ones_change_nothing() {
    let mut world = World::settled("{}");
    let before = world.secrets.clone();
    world.cluster = cluster(
        "{gossip: {secretRef: {name: mine}}, tls: {mode: Secret, secretRef: {name: servers}, clientSecretRef: {name: clients}}}",
    );
    let other = made(&cluster("{}"), all(Stage::Full));
    // Add a BOM and CRLF line endings, as a Windows editor does.
    let saved = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n")).into_bytes();
    let tls = |pair: &Pair, authorities: &str| -> Data {
        [
            ("ca.crt", authorities),
            ("tls.crt", &pair.cert),
            ("tls.key", &pair.key),
        ]
        .map(|(key, text)| (key.to_owned(), saved(text)))
        .into()
    };
    let servers = &other.server;
    let clients = other.client.as_ref().unwrap();
    let good: BTreeMap<String, Data> = [
        (
            "mine",
            [("key".to_owned(), saved(&format!("{}\n", other.gossip_key)))].into(),
        ),
        ("servers", tls(servers, &other.authorities)),
        ("clients", tls(clients, &other.authorities)),
    ]
    .map(|(name, data)| (name.to_owned(), data))
    .into();

    type Spoil = fn(&mut BTreeMap<String, Data>);
    let bad: [(Spoil, &str); 5] = [
        (|s| drop(s.remove("mine")), "Secret mine is missing"),
        (
            |s| drop(s.get_mut("servers").unwrap().remove("tls.key")),
            "Secret servers: tls.key is missing",
        ),
        (
            |s| *s.get_mut("mine").unwrap() = [("key".into(), b"c2hvcnQ=".to_vec())].into(),
            "5 bytes long",
        ),
        (
            |s| {
                let key = s["clients"]["tls.key"].clone();
                s.get_mut("servers").unwrap().insert("tls.key".into(), key);
            },
            "do not match",
        ),
        (
            |s| drop(s.insert("servers".into(), s["clients"].clone())),
            "is not valid for server.dc1.consul",
        ),
    ];

    for (spoil, expected) in bad {
        let mut secrets = good.clone();
        spoil(&mut secrets);
        world.user_secrets = UserSecrets::read(&world.cluster, &secrets, world.now);
        let problem = world.user_secrets.problem().expect(expected).to_string();
        assert!(problem.contains(expected), "{expected}: {problem}");
        let user = &world.user_secrets;
        let random = SeededRandom::new(1);
        assert!(
            issue(
                &world.cluster,
                user,
                all(Stage::Full),
                world.now,
                &random,
                &TestIssuer
            )
            .is_err()
        );
        world.settle();
        if problem.starts_with("Secret mine") {
            assert_eq!(world.secrets.gossip_key, before.gossip_key, "{problem}");
        } else {
            assert_eq!(world.secrets.server.cert, before.server.cert, "{problem}");
        }
        world.secrets = before.clone();
        world.start_agents();
    }

    world.user_secrets = UserSecrets::read(&world.cluster, &good, world.now);
    assert_eq!(world.user_secrets.problem(), None);
    world.settle();
    assert_eq!(world.secrets.gossip_key, other.gossip_key);
    assert!(world.secrets.server == other.server && world.secrets.signer.is_none());

    // A change of ca.crt alone.
    let mut more = good.clone();
    let both = format!("{}{}", other.authorities, before.authorities);
    more.insert("servers".to_owned(), tls(servers, &both));
    world.user_secrets = UserSecrets::read(&world.cluster, &more, world.now);
    world.settle();
    assert!(holds_all(&world.secrets.authorities, &both));

    // Back to certificates of the operator.
    world.cluster = cluster("{}");
    world.user_secrets = UserSecrets::default();
    world.settle();
    assert!(world.secrets.signer.is_some() && world.secrets.server != other.server);
}

#[test]
fn edited_tokens_and_keys_may_have_a_bom_crlf_or_utf16() {
    let secrets = made(&cluster("{}"), all(Stage::Full));
    let (annotations, mut data) = written(&secrets);
    for key in ["token", "agent.token", "gossip.key"] {
        let text = format!("\u{feff}{}\r\n", String::from_utf8_lossy(&data[key]));
        let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [text.into_bytes(), utf16] {
            data.insert(key.to_owned(), saved);
            assert_eq!(ClusterSecrets::read(&annotations, &data).unwrap(), secrets);
        }
    }
}
