//! `agent exec`: runs a command on remote nodes with Consul's protocol.
//!
//! The job is a key under `PREFIX/SESSION/`, and a user event announces it to the nodes. Under the same prefix, each node writes
//! an acknowledgement, the command's output and its exit code. All keys are deleted with the session.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::api::{ApiFlags, IgnoredStale};
use super::child_process::StopSignals;
use super::ignored::{self, Rule};
use super::{CommandResult, Failure, Io, Line, escape, flags};
use agent_client::api::session::{Behavior, NewSession};
use agent_client::{Client, Error, KvPut, api};
use agent_types::duration::GoDuration;
use agent_types::remote_exec::{ACK, EVENT, EXIT, JOB, OUTPUT, Spec};

/// TTL of the session. The session is renewed every half TTL.
const SESSION_TTL: Duration = Duration::from_secs(15);

/// Pause after a blocking query that returned without a change.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs a command on remote nodes and prints its output. Nodes need disable_remote_exec = false.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Datacenter in which to run the command [default: the agent's]
    #[arg(long)]
    datacenter: Option<String>,
    #[command(flatten)]
    _stale: IgnoredStale,
    /// Regular expression for the names of nodes
    #[arg(long, default_value = "")]
    node: String,
    /// Prefix in the key/value store for the data of the job
    #[arg(long, default_value = "_rexec")]
    prefix: String,
    /// Regular expression for services: only nodes with a matching one
    #[arg(long, default_value = "")]
    service: String,
    /// Run the command in a shell; -shell=false runs it directly [default: true]
    #[arg(long, default_value = "true", action = clap::ArgAction::Set)]
    shell: bool,
    /// Regular expression for tags of -service: only nodes with a matching one
    #[arg(long, default_value = "")]
    tag: String,
    /// Print each step
    #[arg(long)]
    verbose: Option<bool>,
    /// Time without any response after which the command exits
    #[arg(long, default_value = "2s")]
    wait: GoDuration,
    /// Time for the job to replicate to all servers before nodes are notified
    #[arg(long, default_value = "200ms")]
    wait_repl: GoDuration,
    /// Command to run; `-` reads a script from standard input
    #[arg(value_name = "COMMAND...", trailing_var_arg = true)]
    words: Vec<String>,
}

/// A running job.
struct Job<'a> {
    client: Client,
    flags: &'a Flags,
    session: String,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let rules = [Rule::STALE_WRITE, Rule::not_empty("-node -service -tag")];
    ignored::check(line, &rules, io)?;
    let wrong = |text: &str| Err(Failure::Usage(text.to_owned()));
    if flags.service.is_empty() && !flags.tag.is_empty() {
        return wrong("Cannot provide tag filter without service filter.");
    }

    let mut spec = Spec {
        wait: flags.wait.0,
        ..Spec::default()
    };
    match &flags.words[..] {
        [] => return wrong("Must specify a command to execute"),
        [dash] if dash == "-" => spec.script = io.read_data(dash, crate::kv::VALUE_BYTES_MAX)?,
        words if flags.shell => spec.command = words.join(" "),
        words => spec.args = words.to_vec(),
    }

    let datacenter = flags.datacenter.as_deref().filter(|dc| !dc.is_empty());
    let client = flags.api.client(io)?.in_datacenter(datacenter);
    let verbose = flags::on(flags.verbose);
    let mut session = create_session(&client, None).await;
    // The agent's node is not in another datacenter's catalog, so create the session on one of that datacenter's servers.
    if session.is_err()
        && datacenter.is_some()
        && let Some(server) = healthy_server(&client).await
    {
        session = create_session(&client, Some(&server)).await;
    }
    let session = session?;
    if verbose {
        writeln!(io.out, "Created remote execution session: {session}")?;
    }

    let renewing = tokio::spawn(renew(client.clone(), session.clone()));
    let job = Job {
        client,
        flags: &flags,
        session,
    };
    let mut signals = StopSignals::listen().map_err(Failure::because("Cannot handle signals"))?;
    let done = tokio::select! {
        done = job.run(&spec, io) => done,
        _ = signals.next() => Err(Failure::Message("Shutdown triggered, stopping the job".into())),
    };
    renewing.abort();
    // Cleanup is best effort: the session expires by itself, which deletes the keys.
    let _ = timeout(SESSION_TTL, job.clean_up()).await;
    done
}

/// The node name of a server whose checks pass.
async fn healthy_server(client: &Client) -> Option<String> {
    let request = api::health::service("consul").flag("passing");
    let found = client.send(&request).await.ok()?;
    found[0]["Node"]["Node"].as_str().map(str::to_owned)
}

/// Creates a session on `node`, or on the agent's node by default.
async fn create_session(client: &Client, node: Option<&str>) -> Result<String, Failure> {
    let session = NewSession::named("Remote Exec")
        .node(node)
        .ttl(&agent_types::duration::print(SESSION_TTL))
        .behavior(Behavior::Delete)
        .without_checks();
    let created = client.send(&api::session::create(&session)).await;
    let created = created.map_err(Failure::because("Failed to create session"))?;
    Ok(created.id)
}

/// Renews the session until it is cancelled. A failed renewal is retried before the session expires.
async fn renew(client: Client, session: String) {
    let request = api::session::renew(&session);
    loop {
        sleep(SESSION_TTL / 2).await;
        if let Err(error) = client.response_to(&request).await {
            tracing::debug!("cannot renew session {session}: {error}");
        }
    }
}

impl Job<'_> {
    fn folder(&self) -> String {
        format!("{}/{}/", self.flags.prefix.trim_matches('/'), self.session)
    }

    async fn run(&self, spec: &Spec, io: &mut Io<'_>) -> CommandResult {
        let verbose = flags::on(self.flags.verbose);
        let put = KvPut {
            acquire: Some(self.session.clone()),

            ..KvPut::default()
        };
        let failed = "Failed to create job file";
        let text = serde_json::to_vec(spec).map_err(Failure::because(failed))?;
        let key = format!("{}{JOB}", self.folder());
        let written = self.client.kv_put(&key, text, &put).await;
        if !written.map_err(Failure::because(failed))? {
            let text = format!("{failed}: {key} is locked");
            return Err(Failure::Message(text));
        }
        if verbose {
            writeln!(io.out, "Uploaded remote execution spec")?;
        }

        sleep(self.flags.wait_repl.0).await;
        let id = self.fire().await;
        let id = id.map_err(Failure::because("Failed to fire event"))?;
        if verbose {
            writeln!(io.out, "Fired remote execution event: {id}")?;
        }
        self.listen(io).await
    }

    async fn fire(&self) -> Result<String, Error> {
        let prefix = self.flags.prefix.trim_matches('/');
        let payload = json!({"Prefix": prefix, "Session": self.session});
        let mut params = Vec::new();
        for (name, value) in [
            ("node", &self.flags.node),
            ("service", &self.flags.service),
            ("tag", &self.flags.tag),
        ] {
            if !value.is_empty() {
                params.push((name, Some(value.as_str())));
            }
        }
        let request = api::event::fire(EVENT, payload.to_string()).params(params);
        Ok(self.client.send(&request).await?.id)
    }

    /// Prints the results of the nodes until no more arrive.
    async fn listen(&self, io: &mut Io<'_>) -> CommandResult {
        let folder = self.folder();
        let start = Instant::now();
        let mut seen = BTreeSet::new();
        let mut index = 0;
        let mut acknowledged = 0;
        let mut completed = 0;
        let mut bad = false;
        loop {
            // Wait twice as long while a node is known to be running the command.
            let is_running = acknowledged > completed;
            let patience = self.flags.wait.0 * if is_running { 2 } else { 1 };
            let new_keys = async {
                loop {
                    let (keys, next) = self.keys(index).await?;
                    let is_new = |key: &String| !key.ends_with(JOB) && seen.insert(key.clone());
                    let mut new: Vec<String> = keys.into_iter().filter(is_new).collect();
                    let moved = next != index;
                    index = next;
                    if !new.is_empty() {
                        // Sort the exit codes last, so that a node's output is printed before its exit code.
                        new.sort_by_key(|key| key.ends_with(EXIT));
                        return Ok::<_, Error>(new);
                    }
                    if !moved {
                        sleep(PAUSE).await;
                    }
                }
            };
            let keys = match timeout_at(Instant::now() + patience, new_keys).await {
                Err(_) => break,
                Ok(found) => found.map_err(Failure::because("Failed to read results"))?,
            };
            for key in keys {
                let rest = key.strip_prefix(&folder).unwrap_or_default();
                let (node, what) = rest.split_once('/').unwrap_or((rest, ""));
                match self.show(node, what, &key, io).await? {
                    Event::Acknowledged => acknowledged += 1,
                    Event::Completed(code) => {
                        completed += 1;
                        bad |= code != "0";
                    }
                    Event::Other => {}
                }
            }
        }
        writeln!(
            io.out,
            "{completed} / {acknowledged} node(s) completed / acknowledged"
        )?;
        if flags::on(self.flags.verbose) {
            let took = start.elapsed().as_secs_f64();
            writeln!(io.out, "Completed in {took:.2} seconds")?;
        }
        Ok(if bad || completed < acknowledged {
            2
        } else {
            0
        })
    }

    /// Prints what a node wrote to a key.
    async fn show(
        &self,
        node: &str,
        what: &str,
        key: &str,
        io: &mut Io<'_>,
    ) -> Result<Event, Failure> {
        let verbose = flags::on(self.flags.verbose);
        let node = escape::line(node);
        if what == ACK {
            if verbose {
                writeln!(io.out, "==> {node}: acknowledged")?;
            }
            return Ok(Event::Acknowledged);
        }
        if what != EXIT && !what.starts_with(OUTPUT) {
            return Ok(Event::Other);
        }
        let pair = self.client.kv_get(key, &[]).await;
        let pair = pair.map_err(Failure::because("Failed to read results"))?;
        let value = pair.map(|pair| pair.value).unwrap_or_default();
        if what == EXIT {
            let text = String::from_utf8_lossy(&value);
            writeln!(
                io.out,
                "==> {node}: finished with exit code {}",
                escape::line(&text)
            )?;
            return Ok(Event::Completed(text.into_owned()));
        }
        if value.is_empty() {
            if verbose {
                writeln!(io.out, "==> {node}: heartbeat received")?;
            }
            return Ok(Event::Other);
        }
        for line in value.split(|byte| *byte == b'\n') {
            let line = [format!("    {node}: ").as_bytes(), line].concat();
            io.out.write_all(line.trim_ascii_end())?;
            writeln!(io.out)?;
        }
        Ok(Event::Other)
    }

    /// A blocking query for the keys of the job. Returns them with their index.
    async fn keys(&self, index: u64) -> Result<(Vec<String>, u64), Error> {
        let mut request = api::kv::keys(&self.folder());
        if index > 0 {
            request = request.blocking(index, "10s");
        }
        crate::kv::read_with_index(&self.client, &request).await
    }

    /// Destroys the session and deletes the keys. Errors are ignored, because the keys expire with the session.
    async fn clean_up(&self) {
        let destroy = api::session::destroy(&self.session);
        let _ = self.client.execute(&destroy).await;
        let _ = self.client.kv_delete_tree(&self.folder()).await;
    }
}

/// The meaning of a key that a node has written.
enum Event {
    /// The node has received the job.
    Acknowledged,
    /// The command has ended with this exit code.
    Completed(String),
    /// Output, a heartbeat or an unknown key.
    Other,
}
