//! `agent exec`: runs a command on remote nodes.

use std::time::Instant;

use clap::Args;
use tokio::time::sleep;

use super::api::{ApiFlags, IgnoredStale};
use super::ignored::{self, Rule};
use super::{CommandResult, Failure, Io, Line, escape, flags};
use agent_recipes::child_process::StopSignals;
use agent_recipes::remote_exec::{self, Event, Filter, Job};
use agent_types::duration::GoDuration;
use agent_types::remote_exec::Spec;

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
    let client = flags.api.client(io)?;
    let job = Job::create(client, &flags.prefix, datacenter).await?;
    if flags::on(flags.verbose) {
        writeln!(
            io.out,
            "Created remote execution session: {}",
            job.session()
        )?;
    }

    let mut signals = StopSignals::listen().map_err(Failure::because("Cannot handle signals"))?;
    let done = tokio::select! {
        done = execute(&job, &spec, &flags, io) => done,
        _ = signals.next() => Err(Failure::Message("Shutdown triggered, stopping the job".into())),
    };
    job.clean_up().await;
    done
}

/// Starts the job, and prints the results of the nodes until no more arrive.
async fn execute(job: &Job, spec: &Spec, flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let verbose = flags::on(flags.verbose);
    job.upload(spec).await?;
    if verbose {
        writeln!(io.out, "Uploaded remote execution spec")?;
    }

    sleep(flags.wait_repl.0).await;
    let filter = Filter {
        node: &flags.node,
        service: &flags.service,
        tag: &flags.tag,
    };
    let id = job.fire(&filter).await?;
    if verbose {
        writeln!(io.out, "Fired remote execution event: {id}")?;
    }

    let start = Instant::now();
    let mut results = job.results(flags.wait.0);
    while let Some((node, event)) = results.receive().await? {
        print(&node, event, verbose, io)?;
    }

    let tally = results.tally();
    writeln!(
        io.out,
        "{} / {} node(s) completed / acknowledged",
        tally.completed, tally.acknowledged
    )?;
    if verbose {
        let took = start.elapsed().as_secs_f64();
        writeln!(io.out, "Completed in {took:.2} seconds")?;
    }
    Ok(if tally.has_succeeded() { 0 } else { 2 })
}

/// Prints what a node has reported.
fn print(node: &str, event: Event, verbose: bool, io: &mut Io<'_>) -> std::io::Result<()> {
    let node = escape::line(node);
    match event {
        Event::Acknowledged if verbose => writeln!(io.out, "==> {node}: acknowledged"),
        Event::Heartbeat if verbose => writeln!(io.out, "==> {node}: heartbeat received"),
        Event::Acknowledged | Event::Heartbeat => Ok(()),
        Event::Completed(code) => {
            let code = escape::line(&code);
            writeln!(io.out, "==> {node}: finished with exit code {code}")
        }
        Event::Output(output) => {
            for line in output.split(|byte| *byte == b'\n') {
                let line = [format!("    {node}: ").as_bytes(), line].concat();
                io.out.write_all(line.trim_ascii_end())?;
                writeln!(io.out)?;
            }
            Ok(())
        }
    }
}

impl From<remote_exec::Error> for Failure {
    fn from(error: remote_exec::Error) -> Self {
        Self::Message(error.to_string())
    }
}
