//! Starts one of the two compared agents, and sends it each kind of request that the tables support.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Map, Value, json};
use tests::{Http, Process, Reply, eventually, resolve_at};

use crate::answer::{Answer, Identity};
use crate::output::{printed, resolved};
use crate::table::{ROOT, Request};

/// Name of both nodes.
const NODE: &str = "n";

/// The names of the configuration files: one for the settings, and one for services and checks.
const SETTINGS: &str = "agent.json";
const DEFINITIONS: &str = "agent-definitions.json";

/// How long a request with `until` is repeated.
const UNTIL_TIMEOUT: Duration = Duration::from_secs(20);

/// An agent that forms a single-server cluster.
pub(crate) struct Peer {
    /// The binary that runs CLI commands. It defaults to the agent's own binary.
    pub(crate) program: PathBuf,
    /// The working directory of CLI commands.
    folder: PathBuf,
    http: Http,
    /// The token for CLI commands, if ACLs are enabled.
    token: Option<&'static str>,
    pub(crate) identity: Identity,
    /// The values of the `{NAME}` placeholders.
    kept: BTreeMap<String, String>,
    /// The agent's own binary, and its name in logs.
    daemon: (PathBuf, String),
    /// `None` during a restart.
    process: Option<Process>,
}

impl Peer {
    /// Starts a server, and waits until its own catalog entry is complete. `settings` override those of [`configuration`].
    pub(crate) fn start(
        name: &str,
        program: &Path,
        ip: Ipv4Addr,
        folder: PathBuf,
        settings: &Map<String, Value>,
    ) -> Self {
        fs::create_dir(&folder).expect("a new folder");
        let file = folder.join(SETTINGS);
        let mut config = configuration(&ip.to_string(), &folder.join("data"));
        config.extend(settings.clone());
        fs::write(&file, Value::Object(config).to_string()).expect("a file in a temporary folder");
        write_definitions(&folder, "{}");
        let http = Http {
            address: SocketAddr::from((ip, 8500)),
        };
        let (process, node) = launch(name, program, &folder, http);
        let version = node[0]["Service"]["Meta"]["version"].as_str();
        let kept = [("ip", ip.to_string()), ("root", ROOT.to_owned())];
        Self {
            program: program.to_owned(),
            folder,
            http,
            token: settings.contains_key("acl").then_some(ROOT),
            identity: Identity {
                ip,
                version: version.expect("servers show their version").to_owned(),
            },
            kept: kept.map(|(name, value)| (name.to_owned(), value)).into(),
            daemon: (program.to_owned(), name.to_owned()),
            process: Some(process),
        }
    }

    /// Sends a request, and stores the values that later requests need.
    pub(crate) fn answer(&mut self, request: &Request) -> Answer {
        let awaited = request.until.as_deref().unwrap_or_default();
        let started = Instant::now();
        let (text, answer) = loop {
            let (text, answer) = self.ask(request);
            if text.contains(awaited) || started.elapsed() > UNTIL_TIMEOUT {
                break (text, answer);
            }
            sleep(Duration::from_millis(50));
        };
        let json: Value = serde_json::from_str(&text).unwrap_or_default();
        for (name, pointer) in &request.keep {
            let value = json.pointer(pointer).and_then(Value::as_str);
            let value = value.unwrap_or("missing").to_owned();
            self.kept.insert(name.clone(), value);
        }
        answer
    }

    /// Sends a request once. Returns the raw text of the response and its normalized form.
    fn ask(&mut self, request: &Request) -> (String, Answer) {
        let path = self.fill(&request.path);
        let body = self.fill(&request.body);
        let unordered = request.unordered;
        match request.method.as_str() {
            "RUN" => {
                if let Some(name) = &request.file {
                    fs::write(self.folder.join(name), &body).expect("a file in a temporary folder");
                }
                let words = path.split(' ').map(|word| word.trim_matches('\''));
                let output = self.run(words, &body);
                let text = String::from_utf8_lossy(&output.stdout).into_owned();
                let errors = String::from_utf8_lossy(&output.stderr);
                let shown = printed(&text, &errors, &self.identity);
                let answer = Answer::without_headers(code(&output), shown, unordered);
                (text, answer)
            }
            "DNS" => {
                let (name, kind) = path.split_once(' ').expect("a name and a type");
                let name = format!("{}.", name.trim_end_matches('.'));
                let kind = kind.parse().expect("a type of records");
                let server = SocketAddr::from((self.identity.ip, 8600));
                let shown = resolved(&resolve_at(server, &name, kind), &self.identity);
                let text = shown.to_string();
                (text, Answer::without_headers(0, shown, unordered))
            }
            "VALIDATE" => {
                let output = self.validate(&body);
                // The messages differ, so only the exit code is compared.
                let answer = Answer::without_headers(code(&output), Value::Null, unordered);
                (String::new(), answer)
            }
            "RELOAD" => {
                write_definitions(&self.folder, &body);
                let output = self.run(["reload"].into_iter(), "");
                (
                    String::new(),
                    Answer::without_headers(code(&output), Value::Null, unordered),
                )
            }
            "RESTART" => {
                self.process.take().expect("a running agent").kill();
                write_definitions(&self.folder, &body);
                let (program, name) = &self.daemon;
                self.process = Some(launch(name, program, &self.folder, self.http).0);
                (
                    String::new(),
                    Answer::without_headers(0, Value::Null, unordered),
                )
            }
            method => {
                let reply = self.http.request(method, &path, body.as_bytes());
                // A missing response is reported as a difference too.
                let reply = reply.unwrap_or_else(|error| Reply {
                    status: 0,
                    headers: Vec::new(),
                    body: error.to_string().into_bytes(),
                });
                (reply.text(), Answer::new(&reply, &self.identity, unordered))
            }
        }
    }

    /// Runs a CLI command against this agent.
    fn run<'a>(&self, words: impl Iterator<Item = &'a str>, input: &str) -> Output {
        let mut command = Command::new(&self.program);
        command
            .env_clear()
            .env("CONSUL_HTTP_ADDR", self.http.address.to_string())
            .envs(self.token.map(|token| ("CONSUL_HTTP_TOKEN", token)))
            .env("HOME", &self.folder)
            .env("PATH", "/usr/bin:/bin")
            .args(words)
            .current_dir(&self.folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().expect("the program of the agent");
        let mut stdin = child.stdin.take().expect("it is piped");
        // Most commands exit without reading stdin.
        let _ = stdin.write_all(input.as_bytes());
        drop(stdin);
        child.wait_with_output().expect("a child")
    }

    /// Validates a configuration file, together with a base file that has the required settings.
    fn validate(&self, file: &str) -> Output {
        let data = self.folder.join("unused");
        let base = json!({"data_dir": data, "bind_addr": self.identity.ip.to_string()});
        for (name, text) in [
            ("base.json", base.to_string().as_str()),
            ("file.json", file),
        ] {
            fs::write(self.folder.join(name), text).expect("a file in a temporary folder");
        }
        self.run(["validate", "base.json", "file.json"].into_iter(), "")
    }

    /// Replaces each `{NAME}` with the value stored under that name.
    fn fill(&self, text: &str) -> String {
        let kept = self.kept.iter();
        kept.fold(text.to_owned(), |text, (name, value)| {
            text.replace(&format!("{{{name}}}"), value)
        })
    }
}

fn write_definitions(folder: &Path, text: &str) {
    fs::write(folder.join(DEFINITIONS), text).expect("a file in a temporary folder");
}

/// Starts a server with the configuration files in `folder`. Waits until the server's catalog entry is complete, and returns the
/// process and the entry.
fn launch(name: &str, program: &Path, folder: &Path, http: Http) -> (Process, Value) {
    let mut command = Command::new(program);
    command.env_clear().arg("agent");
    for file in [SETTINGS, DEFINITIONS] {
        command.arg("-config-file").arg(folder.join(file));
    }
    let process = Process::start(name, command);
    let node = eventually(&format!("{name} is in its catalog"), || {
        assert!(process.is_running(), "{name} has exited");
        let path = format!("/v1/health/service/consul?token={ROOT}");
        let reply = http.get(&path).map_err(|e| e.to_string())?;
        // The leader registers the node first, and the agent adds its addresses and metadata later.
        let is_complete = reply.status == 200 && reply.text().contains("consul-network-segment");
        is_complete
            .then(|| reply.json())
            .ok_or_else(|| reply.text())
    });
    (process, node)
}

/// Returns the exit code, or `u16::MAX` if the process was ended by a signal.
fn code(output: &Output) -> u16 {
    let code = output.status.code().map(u16::try_from);
    code.and_then(Result::ok).unwrap_or(u16::MAX)
}

/// Returns the configuration of both agents: a single-server cluster that makes no outgoing connections.
fn configuration(ip: &str, data: &Path) -> Map<String, Value> {
    let config = json!({
        "node_name": NODE,
        "server": true,
        "bootstrap_expect": 1,
        "bind_addr": ip,
        "client_addr": ip,
        "data_dir": data,
        "disable_update_check": true,
        "disable_anonymous_signature": true,
        "log_level": "warn",
        "performance": {"raft_multiplier": 1},
        "ports": {
            "dns": 8600, "http": 8500, "https": -1, "grpc": -1, "grpc_tls": -1,
            "server": 8300, "serf_lan": 8301, "serf_wan": 8302,
        },
    });
    match config {
        Value::Object(settings) => settings,
        _ => Map::new(),
    }
}
