//! Extracts the requests of a client from the logs of the agents.

use std::collections::BTreeSet;

use tests::{Agent, Cluster, Process};

/// A method and a path: `("GET", "/v1/status/leader")`.
pub(crate) type Request = (String, String);

/// Records the requests to some agents, while only one client uses them.
pub(crate) struct Recorder {
    /// Agent names, each with its number of log lines when the recording started.
    agents: Vec<(&'static str, usize)>,
}

impl Recorder {
    /// Starts to record. The agents must log at level debug.
    pub(crate) fn start(cluster: &Cluster, names: &[&'static str]) -> Self {
        let agents = names.iter().map(|name| (*name, logged(&cluster[name])));
        Self {
            agents: agents.collect(),
        }
    }

    /// All requests since the start.
    pub(crate) fn requests(&self, cluster: &Cluster) -> BTreeSet<Request> {
        let of = |(name, mark): &(&str, usize)| {
            logged(&cluster[name]);
            requests(&cluster[name], *mark)
        };
        self.agents.iter().flat_map(of).collect()
    }
}

/// Waits until all earlier requests appear in the agent's log, and returns the number of log lines. An agent logs a request
/// before it responds, but the harness reads the line later.
fn logged(agent: &Agent) -> usize {
    let mark = agent.mark();
    let path = format!("/v1/nothing/{mark}");
    if agent.http().get(&path).is_ok() {
        agent.wait_for_line_after(mark, &path);
    } else {
        // The agent has left.
        agent.drain();
    }
    agent.mark()
}

fn requests(process: &Process, mark: usize) -> Vec<Request> {
    let lines = process.lines();
    let requests = lines.iter().skip(mark).filter_map(|line| {
        let (_, fields) = line.text.split_once("http: Request finished: ")?;
        let field = |name| {
            fields
                .split_whitespace()
                .find_map(|field| field.strip_prefix(name))
        };
        Some((field("method=")?.to_owned(), field("url=")?.to_owned()))
    });
    requests.collect()
}
