use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use agent_client::Client;
use agent_client::tls::ClientTls;
use agent_client::tls::issue::{Authority, Names, Pair, authority, certificate};
use agent_config::Config;
use agent_config::testing::load_text;
use agent_env::{Listener, RealNet};

mod auto_encrypt;
mod trust;

const DAY: Duration = Duration::from_secs(86_400);

/// Files with certificates of unrelated CAs.
struct Files {
    folder: tempfile::TempDir,
    own: Pair,
}

impl Files {
    fn new() -> Self {
        let files = Self {
            folder: tempfile::tempdir().unwrap(),
            own: new_ca("own"),
        };
        files.write("ca.pem", &files.own.cert);
        files.write("foreign-ca.pem", &new_ca("foreign").cert);
        for role in ["server", "client"] {
            files.issue(&files.own, role, role);
        }
        files.issue(&new_ca("stranger"), "server", "stranger");
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Issues a certificate for `role`, and saves it in files called `name`.
    fn issue(&self, by: &Pair, role: &str, name: &str) {
        let names = Names {
            common_name: role.into(),
            dns: vec![format!("{role}.dc1.consul"), "localhost".into()],
            ips: vec![[127, 0, 0, 1].into()],
            server: true,
        };
        let issued = certificate(by, &names, DAY).unwrap();
        self.write(&format!("{name}.pem"), &issued.cert);
        self.write(&format!("{name}-key.pem"), &issued.key);
    }

    /// A configuration that trusts the CA `ca` and presents the certificate `cert`.
    fn config(&self, ca: &str, cert: &str, more: &str) -> Config {
        self.config_with(ca, cert, more, "")
    }

    /// Like [`Files::config`], with further blocks after `tls`.
    fn config_with(&self, ca: &str, cert: &str, more: &str, other_blocks: &str) -> Config {
        let folder = self.folder.path().display();
        let mut text = format!(
            "data_dir = \"/d\" node_name = \"n\" bind_addr = \"127.0.0.1\" tls {{ defaults {{ ca_file = \"{folder}/{ca}.pem\""
        );
        if !cert.is_empty() {
            text += &format!(
                " cert_file = \"{folder}/{cert}.pem\" key_file = \"{folder}/{cert}-key.pem\""
            );
        }
        load(&format!("{text} {more} }} }} {other_blocks}"))
    }

    fn tls(&self, ca: &str, cert: &str, more: &str) -> Arc<Tls> {
        Arc::new(Tls::load(&self.config(ca, cert, more)).unwrap())
    }
}

fn new_ca(name: &str) -> Pair {
    authority(&Authority {
        common_name: name.into(),
        lifetime: DAY,
        ..Authority::default()
    })
    .unwrap()
}

fn load(text: &str) -> Config {
    load_text("a.hcl", text).unwrap().config
}

async fn listen() -> (Box<dyn Listener>, SocketAddr) {
    let listener = RealNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Connects the client to the server and exchanges a byte in each direction. Returns the server's view of the client.
async fn connect(server: &Arc<Tls>, client: &Arc<Tls>) -> Result<Peer, String> {
    let (mut listener, address) = listen().await;
    let net = client.outgoing(Arc::new(RealNet));
    let serve = async {
        let (stream, _) = listener.accept().await.unwrap();
        let (mut stream, peer) = server.accept_rpc(stream).await?;
        let word = stream.read_u8().await?;
        stream.write_u8(word + 1).await?;
        stream.flush().await?;
        io::Result::Ok(peer)
    };
    let ask = async {
        let mut stream = net.connect(address).await?;
        stream.write_u8(b'c').await?;
        stream.flush().await?;
        match stream.read_u8().await? {
            b'd' => Ok(()),
            other => Err(io::Error::other(format!("unexpected response {other}"))),
        }
    };
    let (served, asked) = tokio::join!(serve, ask);
    match (served, asked) {
        (Ok(peer), Ok(())) => Ok(peer),
        (served, asked) => Err(format!("{:?}; {:?}", served.err(), asked.err())),
    }
}

#[tokio::test]
async fn running_cluster_is_migrated_to_tls_step_by_step() {
    let files = Files::new();
    let plain = Arc::new(Tls::load(&load("data_dir = \"/d\" bind_addr = \"127.0.0.1\"")).unwrap());
    let certificates = files.tls("ca", "server", "");
    let outgoing = files.tls("ca", "server", "verify_outgoing = true");
    let both = files.tls(
        "ca",
        "server",
        "verify_outgoing = true verify_incoming = true",
    );
    // Each step is compatible with the previous one, in both directions.
    for (server, client, seen) in [
        (&plain, &plain, Peer::Unidentified),
        (&plain, &certificates, Peer::Unidentified),
        (&certificates, &plain, Peer::Unidentified),
        (&certificates, &outgoing, Peer::Server),
        (&outgoing, &certificates, Peer::Unidentified),
        (&outgoing, &both, Peer::Server),
        (&both, &outgoing, Peer::Server),
        (&both, &both, Peer::Server),
    ] {
        assert_eq!(connect(server, client).await, Ok(seen));
    }
    let refused = connect(&both, &certificates).await.unwrap_err();
    assert!(
        refused.contains("which verify_incoming requires"),
        "{refused}"
    );
}

#[tokio::test]
async fn certificates_of_unknown_cas_are_refused_by_both_sides() {
    let files = Files::new();
    let more = "verify_outgoing = true verify_incoming = true";
    let server = files.tls("ca", "server", more);
    for (ca, cert, wanted) in [
        // The client does not trust the server.
        ("foreign-ca", "server", "UnknownIssuer"),
        // The server does not trust the client.
        ("ca", "stranger", "UnknownIssuer"),
    ] {
        let client = files.tls(ca, cert, more);
        let refused = connect(&server, &client).await.unwrap_err();
        assert!(refused.contains(wanted), "{ca}, {cert}: {refused}");
    }
    let nobody = files.tls("ca", "", "verify_outgoing = true");
    let refused = connect(&server, &nobody).await.unwrap_err();
    assert!(refused.contains("NoCertificatesPresented"), "{refused}");
}

#[tokio::test]
async fn servers_are_identified_by_the_name_in_their_certificate() {
    let files = Files::new();
    let more = "verify_outgoing = true verify_incoming = true";
    let server = files.tls("ca", "server", more);
    let client = files.tls("ca", "client", more);
    assert_eq!(connect(&server, &client).await, Ok(Peer::Client));
    assert!(!server.only_servers_speak_raft());

    let more = "verify_outgoing = true verify_incoming = true verify_server_hostname = true";
    let strict = files.tls("ca", "client", more);
    assert!(strict.only_servers_speak_raft());
    assert_eq!(connect(&server, &strict).await, Ok(Peer::Client));
    // A client's certificate does not identify a server, even if it contains the address's name.
    let refused = connect(&client, &strict).await.unwrap_err();
    assert!(refused.contains("NotValidForName"), "{refused}");
}

#[tokio::test]
async fn expired_certificate_is_refused() {
    let files = Files::new();
    let names = Names {
        dns: vec!["server.dc1.consul".into()],
        server: true,
        ..Names::default()
    };
    let issued = certificate(&files.own, &names, Duration::ZERO).unwrap();
    files.write("old.pem", &issued.cert);
    files.write("old-key.pem", &issued.key);
    // Validity has a resolution of one second.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let more = "verify_outgoing = true verify_incoming = true";
    let server = files.tls("ca", "server", more);
    let old = files.tls("ca", "old", more);
    let refused = connect(&server, &old).await.unwrap_err();
    assert!(refused.contains("ExpiredContext"), "{refused}");
    let refused = connect(&old, &server).await.unwrap_err();
    assert!(refused.contains("ExpiredContext"), "{refused}");
}

#[tokio::test]
async fn reload_applies_valid_tls_files_to_new_connections_and_rejects_invalid_files() {
    let files = Files::new();
    let more = "verify_outgoing = true verify_incoming = true";
    let a = files.tls("ca", "server", more);
    let b = files.tls("ca", "server", more);
    assert_eq!(connect(&a, &b).await, Ok(Peer::Server));

    // The CA is replaced: first both sides trust the old and the new one.
    let next = new_ca("next");
    files.write("both.pem", &format!("{}{}", files.own.cert, next.cert));
    files.issue(&next, "server", "next");
    for tls in [&a, &b] {
        let settings = files.config("both", "server", more).tls;
        tls.activate(tls.prepare(&settings).unwrap());
    }
    assert_eq!(connect(&a, &b).await, Ok(Peer::Server));

    let settings = files.config("both", "next", more).tls;
    let before = b.digest();
    assert_eq!((before.len(), &before), (64, &a.digest()));
    let prepared = b.prepare(&settings).unwrap();
    assert_eq!(b.digest(), before, "prepared, but not active");
    b.activate(prepared);
    assert_ne!(b.digest(), before);
    assert_eq!(connect(&a, &b).await, Ok(Peer::Server));
    assert_eq!(connect(&b, &a).await, Ok(Peer::Server));

    for (name, text, wanted) in [
        (
            "next.pem",
            "",
            "does not contain certificates in PEM format: there is none",
        ),
        (
            "next-key.pem",
            "x",
            "does not contain a private key in PEM format",
        ),
        ("next-key.pem", &files.own.key, "cannot use the certificate"),
    ] {
        let before = fs::read_to_string(files.path(name)).unwrap();
        files.write(name, text);
        let error = b.prepare(&settings).map(drop).unwrap_err().to_string();
        assert!(error.contains(wanted), "{error}");
        files.write(name, &before);
    }
    assert_eq!(connect(&a, &b).await, Ok(Peer::Server));
}

#[test]
fn unusable_files_are_reported_by_name() {
    let files = Files::new();
    let error = |config: &Config| Tls::load(config).map(drop).unwrap_err().to_string();
    let missing = error(&files.config("nothing", "server", "verify_outgoing = true"));
    let path = files.path("nothing.pem");
    assert_eq!(
        missing,
        format!(
            "cannot read certificates {}: No such file or directory (os error 2)",
            path.display()
        )
    );

    let suites = "tls_cipher_suites = \"TLS_RSA_WITH_AES_128_CBC_SHA\"";
    let unsafe_suite = error(&files.config("ca", "server", suites));
    assert!(
        unsafe_suite.starts_with(
            "tls_cipher_suites: \"TLS_RSA_WITH_AES_128_CBC_SHA\" is not supported; use TLS_ECDHE_"
        ),
        "{unsafe_suite}"
    );

    let folder = files.folder.path().display();
    let good = load(&format!(
        "data_dir = \"/d\" bind_addr = \"127.0.0.1\" tls {{ defaults {{ ca_path = \"{folder}\" verify_outgoing = true
         tls_cipher_suites = \"TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256\" }} }}"
    ));
    // The directory also contains keys, which are not CA certificates.
    assert!(error(&good).contains("does not contain certificates"));
    for entry in fs::read_dir(files.folder.path()).unwrap() {
        let path: PathBuf = entry.unwrap().path();
        if Path::new(&path).to_string_lossy().ends_with("-key.pem") {
            fs::remove_file(path).unwrap();
        }
    }
    Tls::load(&good).unwrap();
}

/// Answers each HTTPS connection's request with a fixed response.
async fn serve_https(mut https: Https) {
    loop {
        let (mut stream, _) = https.accept().await.unwrap();
        tokio::spawn(async move {
            let mut head = vec![0; 4096];
            let read = stream.read(&mut head).await.unwrap();
            assert!(head[..read].starts_with(b"GET /v1/status/leader"));
            let answer = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\nConnection: close\r\n\r\n\"me\"";
            stream.write_all(answer.as_bytes()).await.unwrap();
            stream.shutdown().await.unwrap();
        });
    }
}

#[tokio::test]
async fn https_api_accepts_only_clients_with_a_valid_certificate() {
    let files = Files::new();
    let (listener, address) = listen().await;
    let tls = files.tls("ca", "server", "verify_incoming = true");
    tokio::spawn(serve_https(Https::new(listener, tls, Default::default())));
    // A connection without data does not block others.
    let silent = RealNet.connect(address).await.unwrap();

    let client = |settings: &ClientTls| {
        let client = Client::new(&format!("https://{address}")).unwrap();
        client.with_tls(settings, false).unwrap()
    };
    let good = ClientTls {
        ca_file: Some(files.path("ca.pem")),
        cert_file: Some(files.path("client.pem")),
        key_file: Some(files.path("client-key.pem")),
        ..ClientTls::default()
    };
    let answer = client(&good).get("/v1/status/leader").await.unwrap();
    assert_eq!(answer.body, "\"me\"");

    let ca_file = Some(files.path("foreign-ca.pem"));
    for (settings, wanted) in [
        (
            ClientTls {
                ca_file,
                ..good.clone()
            },
            "UnknownIssuer",
        ),
        (
            ClientTls {
                cert_file: None,
                key_file: None,
                ..good.clone()
            },
            "ertificate",
        ),
        (
            ClientTls {
                server_name: Some("elsewhere.example".into()),
                ..good.clone()
            },
            "not valid for name",
        ),
    ] {
        let error = client(&settings)
            .get("/v1/status/leader")
            .await
            .unwrap_err();
        assert!(error.to_string().contains(wanted), "{error}");
    }

    // A client that does not verify the server is accepted if it presents a certificate.
    let unverified = ClientTls {
        ca_file: None,
        skip_verify: true,
        ..good
    };
    client(&unverified).get("/v1/status/leader").await.unwrap();
    drop(silent);

    let plain = Client::new(&format!("http://{address}")).unwrap();
    let answer = plain.get("/v1/status/leader").await.unwrap();
    assert_eq!(answer.status.as_u16(), 400);
    assert_eq!(
        answer.body,
        "Client sent an HTTP request to an HTTPS server.\n"
    );
}

#[tokio::test]
async fn client_connects_by_address_and_verifies_the_server_name() {
    let files = Files::new();
    let (listener, address) = listen().await;
    let tls = files.tls("ca", "server", "");
    tokio::spawn(serve_https(Https::new(listener, tls, Default::default())));
    let ask = async |authority: &str, name: &str| {
        let pem = fs::read_to_string(files.path(authority)).unwrap();
        let client = Client::new(&address.to_string()).unwrap();
        let client = client.with_authorities(&pem, name).unwrap();
        let answer = client.get("/v1/status/leader").await;
        answer
            .map(|answer| answer.body)
            .map_err(|error| error.to_string())
    };
    let good = ask("ca.pem", "server.dc1.consul").await.unwrap();
    assert_eq!(good, "\"me\"");
    for (authority, name, wanted) in [
        ("ca.pem", "server.dc2.consul", "not valid for name"),
        ("foreign-ca.pem", "server.dc1.consul", "UnknownIssuer"),
    ] {
        let why = ask(authority, name).await.unwrap_err();
        assert!(why.contains(wanted), "{why}");
    }
    let none = Client::new("127.0.0.1:1")
        .unwrap()
        .with_authorities("", "x");
    let why = none.map(drop).unwrap_err().to_string();
    assert!(why.contains("there is none"), "{why}");
}
