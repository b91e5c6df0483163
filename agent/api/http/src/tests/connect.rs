//! `/v1/connect/ca` and `/v1/agent/connect`.

use agent_ca::spiffe;
use agent_state::CaRoot;

use super::*;

const ROOTS: &str = "/v1/connect/ca/roots";
const CONFIGURATION: &str = "/v1/connect/ca/configuration";
const AUTHORIZE: &str = "/v1/agent/connect/authorize";

impl TestServer {
    /// Starts a secondary datacenter that has not reached its primary, and so has no CA.
    async fn without_ca() -> Self {
        Self::with(json!({"primary_datacenter": "dc2"})).await
    }

    async fn root(&self) -> CaRoot {
        CaRoot::clone(&self.store().await.ca_roots()[0])
    }

    async fn cluster_id(&self) -> Uuid {
        self.store().await.cluster_id().unwrap()
    }
}

fn config(config: Value) -> String {
    json!({"Provider": "consul", "Config": config}).to_string()
}

#[tokio::test(start_paused = true)]
async fn roots_are_shown_as_consul_shows_them() {
    let bench = TestServer::without_ca().await;
    let none = json!({"ActiveRootID": "", "TrustDomain": "", "Roots": []});
    assert_eq!(bench.get(ROOTS).await.json(), none);

    let bench = TestServer::new().await;
    let cluster = bench.cluster_id().await;
    let row = bench.root().await;
    for path in [ROOTS, "/v1/agent/connect/ca/roots"] {
        let got = bench.get(path).await;
        assert_eq!(got.index(), row.modify_index);
        let shown = got.json();
        assert_eq!(shown["ActiveRootID"], row.id.as_str());
        assert_eq!(shown["TrustDomain"], format!("{cluster}.consul"));
        let root = shown["Roots"][0].as_object().unwrap();
        let names: Vec<_> = root.keys().map(String::as_str).collect();
        let wanted = [
            "ID",
            "Name",
            "SerialNumber",
            "SigningKeyID",
            "ExternalTrustDomain",
            "NotBefore",
            "NotAfter",
            "DaysRemaining",
            "RootCert",
            "IntermediateCerts",
            "Active",
            "PrivateKeyType",
            "PrivateKeyBits",
            "CreateIndex",
            "ModifyIndex",
        ];
        assert_eq!(names, wanted);
        for (field, value) in [
            ("ID", json!(row.id)),
            ("Name", json!("Consul CA Primary Cert")),
            ("ExternalTrustDomain", json!(cluster)),
            ("RootCert", json!(row.root_cert)),
            ("IntermediateCerts", Value::Null),
            ("Active", json!(true)),
            ("PrivateKeyType", json!("ec")),
            ("PrivateKeyBits", json!(256)),
        ] {
            assert_eq!(root[field], value, "{field}");
        }
        // The root is valid for ten years, minus the time since it was created.
        let days = root["DaysRemaining"].as_i64().unwrap();
        assert!((3649..=3650).contains(&days), "{days}");
        let time: jiff::Timestamp = root["NotAfter"].as_str().unwrap().parse().unwrap();
        assert_eq!(time.as_millisecond() as u64, row.not_after_ms);
        assert!(!got.body.contains("PRIVATE KEY"), "{got:?}");
    }
    let pem = bench.get(&format!("{ROOTS}?pem=true")).await;
    assert_eq!(
        pem.header("content-type"),
        "application/pem-certificate-chain"
    );
    assert_eq!(pem.body, row.root_cert);
    let bad = bench.get(&format!("{ROOTS}?pem=maybe")).await;
    bad.is(400, "The 'pem' query parameter must be a boolean value");
}

#[tokio::test(start_paused = true)]
async fn a_ca_configuration_that_was_read_can_be_sent_back() {
    let bench = TestServer::new().await;
    let with_state = config(json!({"test_state": {"Foo": "bar"}}));
    bench.put(CONFIGURATION, with_state).await.is(200, "");
    let mut shown = bench.get(CONFIGURATION).await.json();
    assert_eq!(shown["State"], json!({"Foo": "bar"}));
    bench
        .put(CONFIGURATION, shown.to_string())
        .await
        .is(200, "");
    shown["State"]["Foo"] = json!("other");
    let changed = bench.put(CONFIGURATION, shown.to_string()).await;
    assert_eq!(changed.status, 400, "{changed:?}");
}

#[tokio::test(start_paused = true)]
async fn ca_root_rotation_wakes_blocking_queries() {
    let bench = TestServer::new().await;
    let old = bench.root().await;
    let shown = bench.get(CONFIGURATION).await.json();
    assert_eq!(
        shown,
        json!({"Provider": "consul",
               "Config": {"LeafCertTTL": "72h", "IntermediateCertTTL": "8760h", "RootCertTTL": "87600h"},
               "State": null, "ForceWithoutCrossSigning": false, "CreateIndex": old.create_index, "ModifyIndex": old.create_index})
    );
    // Changing only the leaf TTL does not rotate the root.
    let put = bench
        .put(CONFIGURATION, config(json!({"leaf_cert_ttl": "24h"})))
        .await;
    put.is(200, "");
    let shown = bench.get(CONFIGURATION).await.json();
    assert_eq!(shown["Config"]["LeafCertTTL"], "24h");
    let path = format!("{ROOTS}?index={}&wait=60s", old.modify_index);
    let rotate = config(json!({"LeafCertTTL": "24h", "PrivateKeyBits": 384}));
    let (woken, put) = tokio::join!(bench.get(&path), bench.put(CONFIGURATION, rotate));
    put.is(200, "");
    let roots = woken.json();
    assert_ne!(roots["ActiveRootID"], old.id.as_str());
    assert_eq!(roots["Roots"][1]["ID"], old.id.as_str());
    assert_eq!(roots["Roots"][1]["Active"], false);
    let cross = roots["Roots"][0]["IntermediateCerts"][0].as_str().unwrap();
    let pem = bench.get(&format!("{ROOTS}?pem=1")).await.body;
    assert!(pem.contains(cross) && pem.ends_with(&old.root_cert));
}

#[tokio::test(start_paused = true)]
async fn an_invalid_ca_configuration_is_refused() {
    let bench = TestServer::without_ca().await;
    bench
        .get(CONFIGURATION)
        .await
        .is(500, "CA has not finished initializing");

    let bench = TestServer::new().await;
    let before = bench.get(CONFIGURATION).await.body;
    for (body, status, why) in [
        (
            json!({"Provider": "vault", "Config": {}}),
            500,
            "unknown CA provider \"vault\"",
        ),
        (json!({"Config": {}}), 500, "unknown CA provider \"\""),
        (
            json!({"Provider": "consul", "Config": {"LeafCertTTL": "1s"}}),
            500,
            "leaf cert TTL must be greater",
        ),
        (
            json!({"Provider": "consul", "Config": {"RootCert": "x"}}),
            500,
            "RootCert needs the matching PrivateKey",
        ),
        (
            json!({"Provider": "consul", "Config": {"PrivateKey": "x"}}),
            500,
            "PrivateKey: not a PEM-encoded key",
        ),
        (
            json!({"Provider": "consul", "Config": "x"}),
            400,
            "Request decode failed: ",
        ),
        (
            json!({"Provider": "consul", "State": {"a": "b"}}),
            400,
            "Provider State is read-only.",
        ),
    ] {
        let got = bench.put(CONFIGURATION, body.to_string()).await;
        assert_eq!(got.status, status, "{got:?}");
        assert!(got.body.starts_with(why), "{got:?}");
    }
    let other = format!("{CONFIGURATION}?cas=77");
    assert_eq!(bench.put(&other, config(json!({}))).await.status, 500);
    bench
        .put(&format!("{CONFIGURATION}?cas=x"), config(json!({})))
        .await
        .is(
            400,
            "Request decode failed: strconv.ParseUint: parsing \"x\": invalid syntax",
        );
    assert_eq!(bench.get(CONFIGURATION).await.body, before);
}

#[tokio::test(start_paused = true)]
async fn a_certificate_is_shown_as_consul_shows_it() {
    let bench = TestServer::without_ca().await;
    let path = "/v1/agent/connect/ca/leaf/web";
    let none = "CA is uninitialized and unable to sign certificates yet: no root certificate";
    bench.get(path).await.is(500, none);

    let bench = TestServer::new().await;
    let got = bench.get(path).await;
    assert_eq!(got.header("x-cache"), "MISS");
    let shown = got.json();
    let names: Vec<_> = shown.as_object().unwrap().keys().cloned().collect();
    assert_eq!(
        names,
        [
            "SerialNumber",
            "CertPEM",
            "PrivateKeyPEM",
            "Service",
            "ServiceURI",
            "ValidAfter",
            "ValidBefore",
            "CreateIndex",
            "ModifyIndex"
        ]
    );
    assert_eq!(shown["Service"], "web");
    assert_eq!(
        shown["ServiceURI"],
        format!(
            "spiffe://{}.consul/ns/default/dc/dc1/svc/web",
            bench.cluster_id().await
        )
    );
    assert!(
        shown["PrivateKeyPEM"]
            .as_str()
            .unwrap()
            .starts_with("-----BEGIN PRIVATE KEY-----\n")
    );
    assert_eq!(shown["ModifyIndex"], got.index());
    let serial = shown["SerialNumber"].as_str().unwrap().split(':');
    let serial: Vec<_> = serial
        .map(|byte| (byte.len(), u8::from_str_radix(byte, 16).is_ok()))
        .collect();
    assert_eq!(serial, [(2, true); 8]);

    // Only a request with the certificate's index waits.
    for (index, seconds) in [(0, 0), (got.index() - 1, 0), (got.index(), 1)] {
        let begun = Instant::now();
        bench
            .get(&format!("{path}?index={index}&wait=1s"))
            .await
            .is(200, &got.body);
        assert_eq!(begun.elapsed().as_secs(), seconds, "{index}");
    }
    let missing = bench.get("/v1/agent/connect/ca/leaf/").await;
    missing.is(400, "Missing service name");
}

#[tokio::test(start_paused = true)]
async fn intention_for_a_peer_or_namespace_does_not_allow_the_local_service_of_that_name() {
    let bench = TestServer::new().await;
    for field in ["Peer", "SamenessGroup", "Namespace", "Partition"] {
        let sources = json!([{"Name": "web", field: "other", "Action": "allow"}, {"Name": "*", "Action": "deny"}]);
        let entry = json!({"Kind": "service-intentions", "Name": "db", "Sources": sources});
        bench
            .put("/v1/config", entry.to_string())
            .await
            .is(200, "true");
        let uri = spiffe::of_service("any.consul", "dc1", "web");
        let body = json!({"Target": "db", "ClientCertURI": uri});
        let answer = bench.send("POST", AUTHORIZE, body.to_string()).await.json();
        assert_eq!(answer["Authorized"], false, "{field}");
    }
}

#[tokio::test(start_paused = true)]
async fn authorize_endpoint_allows_or_denies_according_to_intentions() {
    let bench = TestServer::new().await;
    let ask = async |source: &str| {
        let uri = spiffe::of_service("any.consul", "dc9", source);
        let body = json!({"Target": "db", "ClientCertURI": uri, "ClientCertSerial": "1"});
        bench.send("POST", AUTHORIZE, body.to_string()).await.json()
    };
    let allowed = ask("web").await;
    let wanted = json!({"Authorized": true, "Reason": "Default behavior configured by ACLs"});
    assert_eq!(allowed, wanted);
    let entry = json!({"Kind": "service-intentions", "Name": "db", "Sources": [
        {"Name": "web", "Action": "deny"}, {"Name": "*", "Action": "allow"},
        {"Name": "l7", "Permissions": [{"Action": "allow", "HTTP": {"PathExact": "/"}}]}]});
    // L7 permissions require an HTTP-based protocol.
    let protocol = json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http"});
    for entry in [protocol, entry] {
        bench
            .put("/v1/config", entry.to_string())
            .await
            .is(200, "true");
    }
    for (source, authorized, reason) in [
        (
            "web",
            false,
            "Matched L4 intention: default/web => default/db (Precedence: 9, Action: DENY)",
        ),
        (
            "other",
            true,
            "Matched L4 intention: default/* => default/db (Precedence: 8, Action: ALLOW)",
        ),
        (
            "l7",
            false,
            "Matched L7 intention: default/l7 => default/db (Precedence: 9, Permissions: 1)",
        ),
    ] {
        let wanted = json!({"Authorized": authorized, "Reason": reason});
        assert_eq!(ask(source).await, wanted);
    }
    let namesake =
        json!({"Target": "db", "ClientCertURI": "spiffe://a.consul/ns/other/dc/dc1/svc/web"});
    let answer = bench.send("POST", AUTHORIZE, namesake.to_string()).await;
    assert_eq!(answer.json(), ask("other").await);
    for (body, why) in [
        (
            json!({"ClientCertURI": "x"}),
            "Target service must be specified",
        ),
        (
            json!({"Target": "db", "ClientCertURI": "x"}),
            "ClientCertURI not a valid Connect identifier",
        ),
        (
            json!({"Target": "db", "ClientCertURI": spiffe::of_authority(Uuid::from_u128(5))}),
            "ClientCertURI not a valid Service identifier",
        ),
    ] {
        bench
            .send("POST", AUTHORIZE, body.to_string())
            .await
            .is(400, why);
    }
    let broken = bench.send("POST", AUTHORIZE, "{").await;
    broken.is(400, "Request decode failed: unexpected EOF");
}

#[tokio::test(start_paused = true)]
async fn ca_endpoints_fail_when_connect_is_disabled() {
    let bench = TestServer::with(json!({"connect": {"enabled": false}})).await;
    let why = "Connect must be enabled in order to use this endpoint";
    for path in [
        ROOTS,
        CONFIGURATION,
        "/v1/agent/connect/ca/roots",
        "/v1/agent/connect/ca/leaf/web",
    ] {
        bench.get(path).await.is(500, why);
    }
    bench
        .put(CONFIGURATION, config(json!({})))
        .await
        .is(500, why);
}
