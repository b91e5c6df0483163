//! Sends the same requests to Consul and to this project's agent, and prints the differences between their responses.
//!
//! Run it with `make compare CONSUL=/usr/bin/consul`. `GROUP="kv sessions"` selects only these files of the `requests` directory.
//! The groups `random` and `random-agent` are generated, and `SEED` reproduces them. The exit code is 1 if there are differences
//! that the tables do not list.

mod answer;
#[cfg(test)]
mod coverage;
#[cfg(test)]
mod last_release;
mod output;
mod peer;
mod random;
mod table;

use std::path::Path;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use tests::{AddressBlock, binary, seed};

use answer::{Answer, Difference};
use peer::Peer;
use table::{Group, Known, Reason, Request, Version};

/// How many preceding writes are printed when a group stops at its first difference.
const SHOWN_BEFORE: usize = 10;

/// How long eventually consistent responses may differ. Consul updates some alias checks only once a minute.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(70);

fn main() -> ExitCode {
    let Some(consul) = std::env::var_os("CONSUL").filter(|path| !path.is_empty()) else {
        eprintln!("there is nothing to compare with: set CONSUL to the path of a Consul binary");
        return ExitCode::from(2);
    };
    let chosen: Vec<String> = std::env::args().skip(1).collect();
    let consul = Path::new(&consul);
    let compared = match consul.canonicalize() {
        Ok(consul) => compare(&consul, &chosen),
        Err(error) => Err(format!("CONSUL={}: {error}", consul.display())),
    };

    match compared {
        Ok(0) => {
            println!("no differences other than the known ones");
            ExitCode::SUCCESS
        }
        Ok(found) => {
            println!(
                "{found} differences. Fix them, or list them in tests/compare with their reason."
            );
            ExitCode::FAILURE
        }
        Err(why) => {
            eprintln!("{why}");
            ExitCode::from(2)
        }
    }
}

/// Compares the chosen groups, or all if none is chosen. Returns the number of differences.
fn compare(consul: &Path, chosen: &[String]) -> Result<usize, String> {
    let everywhere = table::known_everywhere()?;
    let mut groups = table::groups()?;
    let is_chosen = |name: &str| chosen.is_empty() || chosen.iter().any(|group| group == name);
    let mut drawn = None;
    for (name, draw) in random::GROUPS {
        let group = is_chosen(name).then(|| draw(*drawn.get_or_insert_with(seed)));
        groups.push((name.to_owned(), group.unwrap_or_default()));
    }

    if let Some(unknown) = chosen
        .iter()
        .find(|name| groups.iter().all(|(of, _)| of != *name))
    {
        let names: Vec<&str> = groups.iter().map(|(name, _)| name.as_str()).collect();
        return Err(format!(
            "unknown group {unknown:?}; the groups are {}",
            names.join(", ")
        ));
    }

    let mut count = 0;
    for (name, group) in &groups {
        if is_chosen(name) {
            count += compare_group(consul, name, group, &everywhere, CommandLine::Own);
            if group.requests.iter().any(|request| request.method == "RUN") {
                let name = format!("{name}, with the Consul CLI");
                count += compare_group(consul, &name, group, &everywhere, CommandLine::Consul);
            }
        }
    }
    Ok(count)
}

/// Selects the binary whose CLI sends commands to this project's agent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CommandLine {
    Own,
    Consul,
}

fn compare_group(
    consul: &Path,
    name: &str,
    group: &Group,
    everywhere: &[Known],
    command_line: CommandLine,
) -> usize {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let block = AddressBlock::take();
    let start = |what: &str, program: &Path, host| {
        let folder = folder.path().join(what);
        Peer::start(what, program, block.ip(host), folder, &group.settings)
    };
    let mut consul = start("consul", consul, 1);
    let mut agent = start("agent", &binary("agent"), 2);
    if command_line == CommandLine::Consul {
        agent.program.clone_from(&consul.program);
    }

    let version = table::version(&consul.identity.version).unwrap_or_default();
    println!(
        "{name}: {} requests, Consul {}",
        group.requests.len(),
        consul.identity.version
    );

    let mut count = 0;
    for request in &group.requests {
        let is_foreign = request.needs_own_command_line && command_line == CommandLine::Consul;
        if is_foreign || request.since.is_some_and(|since| version < since) {
            continue;
        }
        let known: [&[Known]; 3] = [everywhere, &group.known, &request.known];
        let is_unknown = |difference: &Difference| counts(difference, request, &known, version);
        let started = Instant::now();
        let (consul, agent) = loop {
            let consul = consul.answer(request);
            let agent = agent.answer(request);
            let may_converge = request.converges && started.elapsed() < CONVERGENCE_TIMEOUT;
            if !may_converge || !Answer::differences(&consul, &agent).iter().any(is_unknown) {
                break (consul, agent);
            }
            sleep(Duration::from_millis(100));
        };

        if request.any_refusal && consul.is_error() && agent.is_error() {
            continue;
        }
        let mut found = Answer::differences(&consul, &agent);
        if command_line == CommandLine::Own {
            for (field, words) in outdated(request, &found) {
                println!(
                    "\n  {} {}\n    {field}: no longer differs, so remove it from the table: {words}",
                    request.method, request.path
                );
            }
        }
        found.retain(is_unknown);

        if !found.is_empty() {
            println!("\n  {} {}", request.method, request.path);
            if !request.body.is_empty() {
                println!("  {}", request.body.replace('\n', "\n  "));
            }
            for difference in &found {
                println!("{difference}");
            }
        }

        count += found.len();
        if group.ends_early && count > 0 {
            println!("\n  Preceding writes:");
            let before = group
                .requests
                .iter()
                .take_while(|earlier| !std::ptr::eq(*earlier, request));
            let writes: Vec<&Request> = before.filter(|earlier| earlier.method != "GET").collect();
            for write in &writes[writes.len().saturating_sub(SHOWN_BEFORE)..] {
                println!("  {} {}\n  {}", write.method, write.path, write.body);
            }
            break;
        }
    }
    count
}

/// Returns the known differences of a request that no longer occur, with their reasons.
fn outdated<'a>(request: &'a Request, found: &[Difference]) -> Vec<(&'a str, &'a str)> {
    let known = request.known.iter().filter_map(|known| {
        let Reason::Page(words) = &known.reason else {
            return None;
        };
        let field = known.field.as_str();
        let is_found = found
            .iter()
            .any(|difference| table::matches(field, &difference.field));
        (!is_found).then_some((field, words.as_str()))
    });
    known.collect()
}

/// Returns whether a difference must be reported: it is in a field that the request compares, and is not a known difference.
fn counts(
    difference: &Difference,
    request: &Request,
    known: &[&[Known]],
    version: Version,
) -> bool {
    let field = difference.field.as_str();
    let is_known = known.iter().copied().flatten().any(|known| {
        let applies = match &known.reason {
            Reason::Page(_) => true,
            Reason::Since(since) => version < *since,
        };
        applies && table::matches(&known.field, field)
    });
    let mut only = request.only.iter();
    let is_asked_for = request.only.is_empty() || only.any(|only| table::matches(only, field));
    is_asked_for && !is_known
}
