//! No output contains a secret of a user's definitions or values.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use tests::{Agent, Cluster, Process, Signal, binary, eventually, run};

const MANAGEMENT: &str = "5ec2e701-4a5e-4f60-8172-93a4b5c6d7e8";
const READER: &str = "5ec2e702-4a5e-4f60-8172-93a4b5c6d7e8";
const UNKNOWN_TOKEN: &str = "5ec2e703-4a5e-4f60-8172-93a4b5c6d7e8";
const GOSSIP_KEY: &str = "Z29zc2lwS2V5T2ZUaGVTZWNyZXRzVGVzdDAxMjM0NTY=";

/// Each planted secret is this marker, followed by the name of its place. Percent-encoding leaves letters and digits as they are.
const MARKER: &str = "zq7SECRET";

/// The forms in which a secret could appear: as text, as a list of bytes, and in base64 at each alignment.
fn encodings(secret: &str) -> Vec<String> {
    let bytes = format!("{:?}", secret.as_bytes());
    let mut all = vec![secret.to_owned(), bytes.trim_matches(['[', ']']).to_owned()];
    all.extend((0..3).map(|skipped| {
        let rest = &secret.as_bytes()[skipped..];
        BASE64_STANDARD.encode(&rest[..rest.len() / 3 * 3])
    }));
    all
}

/// Starts a server that answers `/health` with 200, repeats requests for `/hook` in a 500, and refuses all others.
fn start_mock(ip: Ipv4Addr) -> SocketAddr {
    let listener = TcpListener::bind((ip, 0)).expect("a port");
    let address = listener.local_addr().expect("bound");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut buffer = [0; 8192];
            let size = stream.read(&mut buffer).unwrap_or(0);
            let request = String::from_utf8_lossy(&buffer[..size]);
            let (status, body) = match request.split([' ', '?']).nth(1) {
                Some("/health") => ("200 OK", "healthy"),
                Some("/hook") => ("500 Failed", &*request),
                _ => ("403 Forbidden", ""),
            };
            // The client may have gone.
            let _ = write!(stream, "HTTP/1.0 {status}\r\n\r\n{body}");
            let _ = stream.shutdown(Shutdown::Write);
            let _ = stream.read_to_end(&mut Vec::new());
        }
    });
    address
}

/// The agent's configuration, with a secret in each place that can hold one.
fn configuration(files: &Path, mock: SocketAddr) -> String {
    let closed = SocketAddr::new(mock.ip(), 1);
    let http_check = |name: &str, url: String| {
        json!({"name": name, "http": url, "method": "POST", "interval": "1s",
            "header": {"X-Key": ["zq7SECRETcheckHeader"]}, "body": "zq7SECRETcheckBody"})
    };
    let http_watch = |address: SocketAddr| {
        json!({"type": "key", "key": "password", "handler_type": "http", "http_handler_config": {
            "path": format!("http://me:zq7SECRETwatchUser@{address}/hook?key=zq7SECRETwatchQuery"),
            "header": {"X-Key": ["zq7SECRETwatchHeader"]}}})
    };
    let config = json!({
        "log_level": "trace",
        "log_file": files.join("agent.log"),
        "audit": {"enabled": true, "sink": {"file": {"path": files.join("audit.json")}}},
        "encrypt": GOSSIP_KEY,
        "enable_local_script_checks": true,
        "disable_remote_exec": false,
        "acl": {"enabled": true, "default_policy": "deny", "tokens": {
            "initial_management": MANAGEMENT, "default": MANAGEMENT, "agent_recovery": "zq7SECRETrecovery"}},
        "retry_join_wan": [format!("provider=aws region=r tag_key=k tag_value=v endpoint=http://{mock} \
            access_key_id=zq7SECRETcloudId secret_access_key=zq7SECRETcloudKey")],
        "checks": [
            http_check("answered", format!("http://me:zq7SECRETcheckUser@{mock}/health?key=zq7SECRETcheckQuery")),
            http_check("refused", format!("http://me:zq7SECRETcheckUser@{closed}/?zq7SECRETcheckQuery")),
            http_check("invalid", "http://no host/?key=zq7SECRETinvalidUrl".to_owned()),
            {"name": "tcp", "tcp": "redis://:zq7SECRETaddress@localhost?key=zq7SECRETtcpquery", "interval": "1s"},
            {"name": "script", "args": ["sh", "-c", "echo ran", "zq7SECRETscript"], "interval": "1s"},
            {"name": "missing", "args": ["/missing", "zq7SECRETscript"], "interval": "1s"},
            {"name": "unsplit", "args": ["/missing zq7SECRETunsplit"], "interval": "1s"},
        ],
        "watches": [
            {"type": "key", "key": "password", "args": ["cat"]},
            {"type": "key", "key": "password", "handler": "cat >&2; echo zq7SECRETshell; exit 3"},
            {"type": "key", "key": "password", "args": ["/missing", "zq7SECRETwatchArgument"]},
            {"type": "event", "name": "deploy", "args": ["cat"]},
            http_watch(mock),
            http_watch(closed),
        ],
    });
    config.to_string()
}

/// Sends secrets in requests that succeed and in requests that fail. The responses are for their sender, and are not searched.
fn send_secrets(agent: &Agent, certificate: &str, key: &str) {
    let send = |succeeds: bool, request: &str, body: &str| {
        let (method, path) = request.split_once(' ').expect("two words");
        let reply = agent.http().request(method, path, body.as_bytes());
        let reply = reply.expect("a response");
        assert_eq!(reply.status == 200, succeeds, "{request}: {}", reply.text());
    };
    let value = BASE64_STANDARD.encode("zq7SECRETtxn");
    let method = |kind: &str, config: Value| json!({"Name": kind, "Type": kind, "Config": config});
    let host = format!("https://{}:1", agent.ip);
    let jwt = "e30.e30.zq7SECRETaccount";

    send(true, "PUT /v1/kv/password", "zq7SECRETvalue");
    send(true, "PUT /v1/event/fire/deploy", "zq7SECRETevent");
    for (request, body) in [
        (
            "PUT /v1/txn",
            json!([{"KV": {"Verb": "set", "Key": "other", "Value": value}}]),
        ),
        (
            "PUT /v1/acl/policy",
            json!({"Name": "reader", "Rules": "operator = \"read\"\nacl = \"read\""}),
        ),
        (
            "PUT /v1/acl/token",
            json!({"SecretID": READER, "Policies": [{"Name": "reader"}]}),
        ),
        (
            "POST /v1/query",
            json!({"Name": "q", "Token": READER, "Service": {"Service": "web"}}),
        ),
        (
            "PUT /v1/config",
            json!({"Kind": "inline-certificate", "Name": "c", "Certificate": certificate, "PrivateKey": key}),
        ),
        (
            "PUT /v1/acl/auth-method",
            method(
                "kubernetes",
                json!({"Host": host, "CACert": certificate, "ServiceAccountJWT": jwt}),
            ),
        ),
        (
            "PUT /v1/agent/token/dns",
            json!({"Token": "zq7SECRETagentToken"}),
        ),
        ("POST /v1/operator/keyring", json!({"Key": GOSSIP_KEY})),
    ] {
        send(true, request, &body.to_string());
    }

    let keys_url = format!("https://me:zq7SECRETkeysUrl@{}:1", agent.ip);
    for (request, body) in [
        (
            "PUT /v1/txn",
            json!([{"KV": {"Verb": "cas", "Key": "other", "Index": 1, "Value": value}}]),
        ),
        ("PUT /v1/acl/token", json!({"SecretID": READER})),
        (
            "PUT /v1/acl/auth-method",
            method("jwt", json!({"JWKSURL": keys_url})),
        ),
        (
            "POST /v1/acl/login",
            json!({"AuthMethod": "kubernetes", "BearerToken": "e30.e30.zq7SECRETbearer"}),
        ),
        (
            "PUT /v1/connect/ca/configuration",
            json!({"Provider": "consul", "Config": {"PrivateKey": [key]}}),
        ),
        (
            "PUT /v1/config",
            json!({"Kind": "inline-certificate", "Name": "d", "PrivateKey": key}),
        ),
        (
            "POST /v1/operator/keyring",
            json!({"Key": "zq7SECRETkeyring"}),
        ),
        (
            "PUT /v1/agent/check/register",
            json!({"Name": "c", "Args": "zq7SECRETbody"}),
        ),
        ("PUT /v1/snapshot", json!("zq7SECRETsnapshot")),
    ] {
        send(false, request, &body.to_string());
    }
    send(false, &format!("GET /v1/kv/a?token={UNKNOWN_TOKEN}"), "");
    send(false, &format!("GET /v1/acl/token/{READER}"), "");

    // Anybody may try to log in, so this error is not only for the method's author.
    let keyed = method(
        "jwt",
        json!({"JWKSURL": format!("{host}/keys?key=zq7SECRETquery")}),
    );
    send(true, "PUT /v1/acl/auth-method", &keyed.to_string());
    let login =
        json!({"AuthMethod": "jwt", "BearerToken": "eyJhbGciOiJSUzI1NiJ9.e30.c2ln"}).to_string();
    let refusal = agent
        .http()
        .request("POST", "/v1/acl/login", login.as_bytes());
    let refusal = refusal.expect("a response").text();
    assert!(refusal.contains("/keys?<hidden>"), "{refusal}");
    send(true, "DELETE /v1/acl/auth-method/jwt", "");

    agent.cli(&["exec", "echo zq7SECRETexec"]).success();
}

/// What `validate` prints about files with a mistake next to a secret.
fn validation_errors(cluster: &Cluster) -> String {
    let path = cluster.path("wrong.hcl");
    let errors = [
        r#"encrypt = "zq7SECRETshortKey""#,
        r#"encrypt = "zq7SECRETunclosed"#,
        "acl { tokens { agent = zq7SECRETunquoted } }",
        r#"acl { tokens = "zq7SECRETwrongType" }"#,
        r#"acl { tokens { agnet = "zq7SECRETmisspelt" } }"#,
        r#"retry_join = ["provider=os password=zq7SECRETprovider"]"#,
    ];
    let errors = errors.map(|text| {
        fs::write(&path, text).expect("written");
        run("agent", &["validate".as_ref(), path.as_os_str()]).failure()
    });
    errors.concat()
}

/// The files in a directory and below it.
fn files_in(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let files = paths.flat_map(|path| {
        if path.is_dir() {
            files_in(&path)
        } else {
            vec![path]
        }
    });
    files.collect()
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("it exists").permissions().mode()
}

#[test]
fn no_log_archive_report_or_check_output_contains_a_planted_secret() {
    let mut cluster = Cluster::new();
    let files = cluster.path("files");
    fs::create_dir(&files).expect("created");
    let in_files = |name: &str| files.join(name).display().to_string();
    let config = cluster.path("agent.json").display().to_string();
    let mock = start_mock(cluster["A"].ip);
    fs::write(&config, configuration(&files, mock)).expect("written");
    cluster["A"].start(&["-server", "-bootstrap", "-config-file", &config]);
    let agent = &cluster["A"];
    agent.wait_for_token(MANAGEMENT);

    let mut command = Command::new(binary("agent"));
    let address = format!("-http-addr={}", agent.http().address);
    command.args(["debug", &address, "-output", &in_files("debug")]);
    let mut debug = Process::start("debug", command);
    let wait_for_capture = |line: &str| {
        eventually(line, || {
            agent.put(
                "/v1/kv/password",
                &format!("{MARKER}{:?}", std::time::Instant::now()),
            );
            let log = fs::read_to_string(files.join("debug/consul.log")).unwrap_or_default();
            log.contains(line).then_some(()).ok_or("not captured")
        });
    };
    for line in [
        "handler=cat",
        "exit status: 3",
        "HTTP status 500",
        "handler=/missing",
    ] {
        wait_for_capture(line);
    }
    assert_eq!(mode(&files.join("debug")) & 0o077, 0);

    let pair = rcgen::generate_simple_self_signed(["a".to_owned()]).expect("a certificate");
    let key = pair.signing_key.serialize_pem();
    send_secrets(agent, &pair.cert.pem(), &key);
    agent.cli(&["reload"]).success();
    agent.wait_for_line("Cannot discover servers");
    eventually("each check's output is in the catalog", || {
        let checks = agent.json("/v1/health/node/A");
        let checks = checks.as_array().expect("a list").iter();
        match checks.filter(|check| check["Output"] != "").count() {
            8 => Ok(()),
            count => Err(count),
        }
    });
    debug.signal(Signal::INT);
    assert!(debug.wait().success());

    let mut outputs = vec![("validate".to_owned(), validation_errors(&cluster))];
    let snapshot = in_files("state.snap");
    agent.cli(&["snapshot", "save", &snapshot]).success();
    let archive = Command::new("tar")
        .args(["-xzOf", &in_files("debug.tar.gz")])
        .output();
    let archive = String::from_utf8(archive.expect("tar runs").stdout).expect("text");
    assert!(archive.contains("Ran watch handler") && archive.contains("DebugConfig"));
    outputs.push(("debug archive".to_owned(), archive));
    for (name, output) in [
        ("validate", run("agent", &["validate", "-server", &config])),
        (
            "inspect",
            run("agent", &["snapshot", "inspect", "-kvdetails", &snapshot]),
        ),
        ("status", agent.cli(&["status"])),
        ("top", agent.cli(&["top"])),
        ("info", agent.cli(&["info"])),
        ("members", agent.cli(&["members", "-detailed"])),
    ] {
        outputs.push((name.to_owned(), output.stdout + &output.stderr));
    }
    let for_everybody = [
        "agent/self",
        "agent/checks",
        "agent/host",
        "agent/metrics",
        "health/node/A",
    ];
    let for_readers = [
        "config/inline-certificate",
        "config/inline-certificate/c",
        "acl/tokens",
        "acl/auth-method/kubernetes",
        "connect/ca/configuration",
    ];
    for (paths, token) in [(for_everybody, MANAGEMENT), (for_readers, READER)] {
        for path in paths {
            let body = agent.json(&format!("/v1/{path}?token={token}"));
            outputs.push((path.to_owned(), body.to_string()));
        }
    }

    // Outputs of services and scripts stay, and a token that may write a certificate still reads its key.
    let checks = agent.json("/v1/agent/checks");
    let answered = format!("HTTP POST http://{mock}/health?<hidden>: 200 OK Output: healthy");
    assert_eq!(checks["answered"]["Output"], answered);
    assert_eq!(checks["script"]["Output"], "ran\n");
    let entry = agent.json("/v1/config/inline-certificate/c");
    assert_eq!(entry["PrivateKey"], key);
    agent.put("/v1/config", &entry.to_string());
    let guess =
        format!("/v1/config/inline-certificate?token={READER}&filter=PrivateKey+contains+BEGIN");
    assert_eq!(agent.json(&guess), json!([]));

    let (_, log) = cluster["A"].interrupt();
    outputs.push(("standard output".to_owned(), log.stdout() + &log.stderr()));
    for name in ["agent.log", "audit.json"] {
        outputs.push((
            name.to_owned(),
            fs::read_to_string(files.join(name)).expect(name),
        ));
    }

    let key_line = key.lines().nth(2).expect("a line of the key");
    let secrets = [
        MARKER,
        MANAGEMENT,
        READER,
        UNKNOWN_TOKEN,
        GOSSIP_KEY,
        key_line,
    ];
    let forms: Vec<_> = secrets.into_iter().flat_map(encodings).collect();
    let mut leaks = Vec::new();
    for (name, text) in &outputs {
        let has_secret = |line: &&str| forms.iter().any(|form| line.contains(form));
        leaks.extend(
            text.lines()
                .filter(has_secret)
                .map(|line| format!("{name}: {line}")),
        );
    }
    assert!(leaks.is_empty(), "{}", leaks.join("\n"));

    for path in files_in(&files)
        .into_iter()
        .chain(files_in(&cluster["A"].data))
    {
        let is_empty = fs::metadata(&path).expect("it exists").len() == 0;
        let forbidden = if path.ends_with("agent.log") {
            0o027
        } else {
            0o077
        };
        assert!(
            is_empty || mode(&path) & forbidden == 0,
            "{path:?}: {:o}",
            mode(&path)
        );
    }
}
