//! Checks after the faults have ended: the cluster recovers, its status shows no problem, and no write is missing.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use agent_client::{Client, Error};
use agent_gossip::Status as MemberStatus;
use agent_types::diagnosis::{self, Problem, Survivor};
use futures::future::join_all;
use serde::Deserialize;

use super::probes::{BASE_KEY, WRITES};
use super::topology::RECOVERY_TOKEN;
use super::{Broken, Swarm};
use crate::cluster::lan_members;

/// Time limit for every agent and datacenter to recover by itself. It covers a TCP timeout, failure detection in the WAN pool,
/// and two attempts to reconnect.
const RETURN_TIME_MAX: Duration = Duration::from_secs(150);

/// How long the administrator waits before the first remedy and after each remedy.
const PATIENCE: Duration = Duration::from_secs(30);

/// Maximum time for which an alarm may persist after its cause has ended.
const ALARM_TIME_MAX: Duration = Duration::from_secs(130);

const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum number of remedies that the administrator follows: one for each agent, and a few for the cluster.
const REMEDIES_MAX: usize = 12;

/// Maximum age of a successful probe for the agent to count as working.
const FRESH: Duration = Duration::from_millis(1500);

/// The response that `agent status` receives from an agent.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Status {
    pub(super) problems: Vec<Problem>,
    pub(super) survivor: Option<Survivor>,
    pub(super) servers: Vec<ServerStatus>,
}

/// A server of the Raft configuration in a [`Status`].
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServerStatus {
    #[serde(rename = "ID")]
    pub(super) id: uuid::Uuid,
    pub(super) address: SocketAddr,
    pub(super) last_index: Option<u64>,
}

/// Fetches the status of an agent. On a 403 it retries with the recovery token, as `agent status` advises.
pub(super) async fn status(api: Client) -> Result<Status, Error> {
    match api.get_json(diagnosis::PATH).await {
        Err(Error::Status { status, .. }) if status == 403 => {
            let api = api.with_token(RECOVERY_TOKEN)?;
            api.get_json(diagnosis::PATH).await
        }
        result => result,
    }
}

/// A host with the problems that its agent reports, or with the error from querying it.
type Report = (u8, Result<Vec<Problem>, Error>);

impl Swarm {
    pub(super) fn end(&mut self) {
        self.note("all faults have ended");
        if self.wait(PATIENCE, Self::check_well).is_err() && self.has_lost_quorum() {
            self.need_person("the disks of a majority are gone");
        }

        let losses = &self.losses;
        if losses.needs_person || losses.is_forked || losses.is_empty {
            self.follow_remedies();
        } else if let Err(why) = self.wait(RETURN_TIME_MAX - PATIENCE, Self::check_well) {
            let reports = self.reports();
            let what = format!("{why}: {}{}", self.describe(), print(&reports));
            self.fail(Broken::NotBack, what);
        } else if let Err(reports) = self.wait_for_clean_status() {
            self.fail(Broken::FalseProblem, print(&reports));
        }

        self.check_kept_writes();
        self.check_repairs();
    }

    /// Whether too few voters still have their Raft data for a quorum. This is checked for the last known leader's configuration,
    /// and for the configurations of all remaining servers, because a leader may be gone before its last configuration change was
    /// observed.
    pub(super) fn has_lost_quorum(&self) -> bool {
        let servers = self.topology.servers().into_iter();
        let states: Vec<_> = servers.filter_map(|host| self.cluster.raft(host)).collect();
        let ids: BTreeSet<_> = states.iter().map(|raft| raft.id).collect();
        let is_lost = |voters: &BTreeSet<_>| voters.intersection(&ids).count() <= voters.len() / 2;
        let with_data = states.iter().filter(|raft| !raft.voters.is_empty());
        let lost: Vec<bool> = with_data
            .map(|raft| raft.voters.iter().any(is_lost))
            .collect();
        self.leader
            .iter()
            .flat_map(|leader| &leader.voters)
            .any(is_lost)
            || (!lost.is_empty() && !lost.contains(&false))
    }

    fn follow_remedies(&mut self) {
        for round in 0..REMEDIES_MAX {
            let reports = if self.check_well().is_ok() {
                match self.wait_for_clean_status() {
                    Ok(()) => return,
                    Err(reports) => reports,
                }
            } else {
                self.reports()
            };
            self.check_reports(&reports);
            // Start with a different agent in each round, because an administrator may ask any of them.
            let mut turn = reports.iter().cycle().skip(round).take(reports.len());
            turn.any(|(host, problems)| {
                let mut problems = problems.iter().flatten();
                problems.any(|problem| self.follow(*host, problem, round))
            });
            self.run(STATUS_INTERVAL);
            let _ = self.wait(PATIENCE, Self::check_well);
        }

        let why = self.check_well().err().unwrap_or_default();
        let reports = self.reports();
        let what = format!("{why}: {}{}", self.describe(), print(&reports));
        self.fail(Broken::DeadEnd, what);
    }

    /// Checks that an agent that accepts no writes reports a problem, and that a cluster that reports no problem recovers by
    /// itself.
    fn check_reports(&mut self, reports: &[Report]) {
        let clean: Vec<u8> = reports
            .iter()
            .filter(|report| is_clean(report))
            .map(|report| report.0)
            .collect();
        if clean.len() == reports.len()
            && let Err(why) = self.wait(RETURN_TIME_MAX, Self::check_well)
            && self.reports().iter().all(is_clean)
        {
            self.fail(
                Broken::MissedProblem,
                format!("no status shows a problem: {why}"),
            );
        }

        for host in clean {
            if let Err(why) = self.wait(PATIENCE, |swarm| swarm.check_writes_of(host))
                && self
                    .reports()
                    .iter()
                    .any(|report| report.0 == host && is_clean(report))
            {
                self.fail(
                    Broken::MissedProblem,
                    format!("the agent's status shows no problem: {why}"),
                );
            }
        }
    }

    fn wait_for_clean_status(&mut self) -> Result<(), Vec<Report>> {
        let until = self.now() + ALARM_TIME_MAX;
        loop {
            let reports = self.reports();
            if reports.iter().all(is_clean) {
                return Ok(());
            }
            if self.now() >= until {
                return Err(reports);
            }
            self.run(STATUS_INTERVAL);
        }
    }

    fn reports(&mut self) -> Vec<Report> {
        let ask = |host: u8| {
            let status = status(self.api(host));
            async move { (host, status.await.map(|status| status.problems)) }
        };
        let reports = join_all(self.topology.agents().into_iter().map(ask));
        self.call(reports)
    }

    /// Checks that the cluster is as healthy as a newly formed one. It does not use the status, because the status is itself
    /// checked against this result.
    pub(super) fn check_well(&self) -> Result<(), String> {
        let topology = self.topology;
        for host in topology.agents() {
            self.check_writes_of(host)?;
            let read = self.probes.read_remote.get(&host);
            if topology.remote > 0 && read.is_none_or(|at| self.now() - *at > FRESH) {
                let error = self.probes.errors.get(&host);
                return Err(format!(
                    "n{host} does not reach the other datacenter ({error:?})"
                ));
            }
        }

        for (servers, agents) in [
            (topology.servers(), topology.primary()),
            (topology.remote(), topology.remote()),
        ] {
            self.check_voters(&servers)?;
            agents
                .iter()
                .try_for_each(|host| self.check_members(*host, &agents))?;
        }
        Ok(())
    }

    fn check_writes_of(&self, host: u8) -> Result<(), String> {
        let written = self.probes.written.get(&host);
        if self.is_running(host) && written.is_some_and(|at| self.now() - *at <= FRESH) {
            return Ok(());
        }
        let error = self
            .cluster
            .failure(host)
            .or_else(|| self.probes.errors.get(&host).cloned());
        Err(format!("n{host} accepts no writes ({error:?})"))
    }

    pub(super) fn check_voters(&self, servers: &[u8]) -> Result<(), String> {
        let states: Vec<_> = servers
            .iter()
            .filter_map(|host| self.cluster.raft(*host))
            .collect();
        let all = [states.iter().map(|raft| raft.id).collect::<BTreeSet<_>>()];
        if let Some(host) = servers.iter().find(|host| !self.is_ready(**host)) {
            return Err(format!("n{host} is not ready"));
        }
        if all[0].len() < servers.len() || states.iter().any(|raft| raft.voters != all) {
            return Err(format!("the voters are not {servers:?}"));
        }
        match states.iter().filter(|raft| raft.leads).count() {
            leaders if leaders == servers.len().min(1) => Ok(()),
            leaders => Err(format!("{servers:?} have {leaders} leaders")),
        }
    }

    fn check_members(&self, host: u8, agents: &[u8]) -> Result<(), String> {
        let members = self.cluster.ask(host, lan_members).unwrap_or_default();
        for other in agents {
            let id = self.cluster.node_id(*other);
            let address = self.cluster.address(*other);
            let mut alive = members
                .iter()
                .filter(|member| member.status == MemberStatus::Alive);
            if !alive.any(|member| Some(member.id) == id && member.addr.ip() == address) {
                return Err(format!("n{host} does not list n{other} as alive"));
            }
        }
        Ok(())
    }

    fn check_kept_writes(&mut self) {
        let kept = self.losses.kept.clone();
        let api = self.api(1);
        let found = self.call(async move {
            let keys = api.kv_keys(WRITES, "", &[("consistent", None)]).await?;
            Ok::<_, Error>((keys, api.get(BASE_KEY).await?.status == 200))
        });
        let (keys, has_base) = found.unwrap_or_else(|error| self.fail(Broken::NotBack, error));

        let keys: BTreeSet<String> = keys.into_iter().collect();
        self.check_refused_writes(&keys);
        let lost: Vec<_> = kept
            .iter()
            .filter(|(key, _)| !keys.contains(*key))
            .collect();
        if let Some(first) = lost.first() {
            let what = format!(
                "{} acknowledged writes are lost, such as {first:?}",
                lost.len()
            );
            self.fail(Broken::LostWrite, what);
        }
        if self.losses.has_base_data && !has_base {
            self.fail(Broken::LostWrite, "the first key is lost");
        }
    }

    /// The state of the servers of the primary datacenter, for the message of a failure.
    pub(super) fn describe(&self) -> String {
        let describe = |host: u8| {
            let raft = self.cluster.raft(host);
            let error = self.probes.errors.get(&host);
            let not_ready = self.cluster.ask(host, |node| node.own_health().not_ready());
            format!("\n  n{host}: {raft:?}\n    not ready: {not_ready:?}; last error: {error:?}")
        };
        self.topology.servers().into_iter().map(describe).collect()
    }
}

fn is_clean((_, problems): &Report) -> bool {
    problems.as_ref().is_ok_and(Vec::is_empty)
}

fn print(reports: &[Report]) -> String {
    let print = |(host, problems): &Report| match problems {
        Ok(problems) => format!("\nstatus on n{host}:{}", diagnosis::print(problems)),
        Err(error) => format!("\nstatus on n{host}: {error}"),
    };
    reports.iter().map(print).collect()
}
