//! Removes the warnings of a diagnosis that a planned change explains. Pure.
//!
//! An agent does not know about the operator's planned restarts, so it reports them as problems.

use agent_types::diagnosis::{Kind, Problem, Severity};

use super::Findings;
use operator_api::crd::{ConsulClusterStatus, Phase};

/// The voters that are unhealthy because they are being restarted.
pub(super) fn restarting_voters(findings: &Findings) -> Vec<&str> {
    let servers = findings.diagnosis.servers.iter();
    servers
        .filter(|server| !server.healthy && server.is_voter())
        .filter(|server| findings.planned_restarts.contains(&server.name))
        .map(|server| server.name.as_str())
        .collect()
}

/// Removes the warnings that a planned change explains. Critical problems always stay.
pub(super) fn remove_explained(findings: &mut Findings, status: &ConsulClusterStatus) {
    // Problems do not name their server, so keep all of them if any server is unhealthy for a reason other than a restart.
    let servers = findings.diagnosis.servers.iter();
    let unhealthy = servers.filter(|server| !server.healthy).count();
    let is_restart = unhealthy > 0 && unhealthy == restarting_voters(findings).len();

    let is_explained = |problem: &Problem| match problem.kind {
        Kind::ServerDown | Kind::ServerUnhealthy | Kind::NoFailureTolerance => is_restart,
        Kind::MixedReleases => status.phase == Some(Phase::Updating),
        _ => false,
    };
    findings
        .diagnosis
        .problems
        .retain(|problem| problem.severity == Severity::Critical || !is_explained(problem));
}

#[cfg(test)]
mod tests {
    use agent_types::diagnosis::{Diagnosis, Role, Server};
    use uuid::Uuid;

    use super::*;
    use crate::findings::Access;

    /// The findings while server `c` is down.
    fn dead_server() -> Findings {
        let server = |name: &str| Server {
            name: name.to_owned(),
            id: Uuid::nil(),
            address: ([127, 0, 0, 1], 8300).into(),
            version: String::new(),
            release: String::new(),
            role: Role::Voter,
            healthy: name != "c",
            last_contact: String::new(),
            last_term: None,
            last_index: None,
            stable_since: String::new(),
            bootstrap: false,
        };
        let problem = |kind| Problem::new(kind, Severity::Warning, "", Vec::new());
        Findings::new(Diagnosis {
            leader: "a".to_owned(),
            voters: 3,
            quorum: 2,
            servers: ["a", "b", "c"].map(server).into(),
            problems: [Kind::ServerDown, Kind::NoFailureTolerance]
                .map(problem)
                .into(),
            ..Diagnosis::default()
        })
    }

    fn restarting(name: &str) -> Findings {
        dead_server().with_planned_restarts(vec![name.to_owned()])
    }

    fn remaining(mut findings: Findings, phase: Phase) -> Vec<Kind> {
        let status = ConsulClusterStatus {
            phase: Some(phase),
            ..ConsulClusterStatus::default()
        };
        remove_explained(&mut findings, &status);
        let problems = findings.diagnosis.problems.iter();
        problems.map(|problem| problem.kind).collect()
    }

    #[test]
    fn a_planned_restart_hides_only_warnings_about_the_restarting_server() {
        assert_eq!(remaining(restarting("c"), Phase::Updating), []);
        assert_eq!(
            remaining(restarting("b"), Phase::Updating),
            [Kind::ServerDown, Kind::NoFailureTolerance]
        );

        let mut findings = restarting("c");
        findings.diagnosis.problems[1].severity = Severity::Critical;
        let kinds = remaining(findings, Phase::Updating);
        assert_eq!(kinds, [Kind::NoFailureTolerance]);
    }

    #[test]
    fn restarting_server_is_listed_once_and_causes_no_warning() {
        let access = Access {
            agent: String::new(),
            flags: Vec::new(),
            resource: None,
            new_token: String::new(),
            resume: None,
        };
        let render = |reported: &[&str]| {
            let mut findings = restarting("c");
            findings.diagnosis.restarting = reported.iter().map(ToString::to_string).collect();
            findings.render(&ConsulClusterStatus::default(), &access)
        };

        let text = render(&[]);
        assert!(
            text.contains("failure tolerance 0\nrestarting   c\n"),
            "{text}"
        );
        assert!(!text.contains("WARNING"), "{text}");
        assert!(!render(&["c"]).contains("restarting"));
    }

    #[test]
    fn failure_tolerance_is_the_lower_of_the_agents_and_the_operators() {
        let access = Access {
            agent: String::new(),
            flags: Vec::new(),
            resource: None,
            new_token: String::new(),
            resume: None,
        };
        for (of_nodes, expected) in [(None, 1), (Some(0), 0), (Some(2), 1)] {
            let findings = Findings::new(Diagnosis {
                leader: "a".to_owned(),
                voters: 3,
                failure_tolerance: 1,
                ..Diagnosis::default()
            });
            let status = ConsulClusterStatus {
                failure_tolerance: of_nodes,
                ..ConsulClusterStatus::default()
            };

            let text = findings.render(&status, &access);
            assert!(
                text.contains(&format!("failure tolerance {expected}")),
                "{text}"
            );
        }
    }

    #[test]
    fn mixed_releases_are_a_problem_unless_a_rollout_is_running() {
        for (phase, expected) in [(Phase::Updating, 0), (Phase::Stalled, 1)] {
            let problem = Problem::new(Kind::MixedReleases, Severity::Warning, "", Vec::new());
            let findings = Findings::new(Diagnosis {
                problems: vec![problem],
                ..Diagnosis::default()
            });
            assert_eq!(remaining(findings, phase).len(), expected);
        }
    }
}
