//! An agent's diagnosis in the operator's status commands. Pure.
//!
//! The problems are those of `agent status`. Remedies that would start, stop or configure agents are replaced by what
//! the operator does, or by the decision that it waits for.

use agent_types::diagnosis::{self, CatalogHealth, Kind, Problem, Severity, Step, quote};
use serde::Deserialize;

use crate::crd::{ConsulClusterStatus, Phase, condition};

/// Placeholder for a token in the messages of conditions.
const ANY_TOKEN: &str = "ANY-NEW-VALUE";

/// What the status commands show of an agent's diagnosis.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Findings {
    leader: String,
    voters: usize,
    quorum: usize,
    failure_tolerance: usize,
    catalog: Option<CatalogHealth>,
    problems: Vec<Problem>,
}

/// How the user reaches the cluster.
pub(super) struct Access {
    /// The command that runs the `agent` binary, quoted for a shell.
    pub(super) agent: String,
    /// Its flags for the connection.
    pub(super) flags: Vec<String>,
    /// Name and namespace of the resource as arguments of kubectl; `None` for a local cluster.
    pub(super) resource: Option<String>,
    /// A value for tokens in the spec that was not used before.
    pub(super) new_token: String,
    /// The step that makes the operator work again, if it does not.
    pub(super) resume: Option<Step>,
}

impl Findings {
    /// Renders quorum, health and problems.
    pub(super) fn render(mut self, status: &ConsulClusterStatus, access: &Access) -> String {
        let mut lines = Vec::new();
        if self.voters > 0 {
            let mut line = format!("{} of {} voters", self.quorum, self.voters);
            if !self.leader.is_empty() {
                line.push_str(&format!("; failure tolerance {}", self.failure_tolerance));
            }
            lines.push(("quorum", line));
        }
        lines.extend(self.catalog.iter().flat_map(CatalogHealth::lines));
        // The first problem is the most severe one, and the operator does one thing at a time.
        let mut own = Some(operator_steps(status, access));
        for problem in &mut self.problems {
            match problem.kind {
                Kind::CertificateExpiry => problem.set_steps(vec![Step::manual(
                    "The operator renews the certificates that it has issued. Renew those of your own Secrets or files.",
                )]),
                kind if kind.changes_agents() => {
                    let same = || vec![Step::manual("The remedy above also ends this.")];
                    problem.set_steps(own.take().unwrap_or_else(same));
                }
                _ => problem.connect(&access.agent, &access.flags, |step| step.node.is_empty()),
            }
        }
        let needs_user = |steps: &Vec<Step>| {
            steps.iter().any(|step| !step.command.is_empty()) && status.phase != Some(Phase::Paused)
        };
        if let Some(steps) = own.filter(needs_user) {
            let what =
                "The cluster does not match its spec, and the operator cannot continue by itself.";
            let problem = Problem::new(Kind::Other, Severity::Critical, what, steps);
            self.problems.insert(0, problem);
        }
        let lines = lines
            .iter()
            .map(|(name, text)| format!("{name:<12} {text}\n"));
        lines.collect::<String>() + &diagnosis::print(&self.problems)
    }
}

/// What the operator needs from the user, or what it is doing.
fn operator_steps(status: &ConsulClusterStatus, access: &Access) -> Vec<Step> {
    if let Some(resume) = &access.resume {
        return vec![resume.clone()];
    }
    let waiting = status.conditions.iter().filter(|found| {
        let said = (found.type_.as_str(), found.status.as_str());
        matches!(
            said,
            (condition::STALLED, "True") | (condition::CONSISTENT, "False")
        )
    });
    let lines = waiting.flat_map(|found| found.message.lines());
    let steps: Vec<Step> = lines.flat_map(|line| decision(line, access)).collect();
    match (steps.is_empty(), status.phase, &status.message) {
        (false, ..) => steps,
        (true, Some(Phase::Running) | None, _) | (true, _, None) => vec![Step::manual(
            "The operator has not acted on this yet. If it does not within a minute, check that it is running.",
        )],
        (true, _, Some(message)) => vec![Step::manual(format!(
            "The operator is working on it: {message}."
        ))],
    }
}

/// The message of a condition as steps. Each patch of the spec in it becomes a command.
fn decision(message: &str, access: &Access) -> Vec<Step> {
    let message = message.replace(ANY_TOKEN, &access.new_token);
    let (mut steps, mut rest) = (Vec::new(), message.as_str());
    while let Some((before, patch, after)) = split_at_patch(rest) {
        steps.push(match &access.resource {
            Some(resource) => Step::shell(
                format!("{}:", sentence(before)),
                format!(
                    "kubectl patch consulcluster {resource} --type merge -p {}",
                    quote(patch)
                ),
            ),
            None => Step::manual(format!(
                "{} `{patch}` in the cluster's file.",
                sentence(before)
            )),
        });
        rest = after;
    }
    let last = sentence(rest);
    steps.extend((!last.is_empty()).then(|| Step::manual(last + ".")));
    steps
}

/// The text before the first JSON patch of the spec, the patch, and the text after it.
fn split_at_patch(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_at(text.find(r#"{"spec":"#)?);
    let mut values = serde_json::Deserializer::from_str(rest).into_iter::<serde_json::Value>();
    values.next()?.ok()?;
    let (patch, after) = rest.split_at(values.byte_offset());
    Some((before, patch, after))
}

/// A part of a message without the punctuation around it, and with a capital letter.
fn sentence(part: &str) -> String {
    let mut text = part.trim_matches([' ', ';', ',', '.']).to_owned();
    let is_word = text
        .split(' ')
        .next()
        .is_some_and(|first| first.chars().all(char::is_alphabetic));
    if let Some(first) = text.get_mut(..1).filter(|_| is_word) {
        first.make_ascii_uppercase();
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn render(problems: Vec<Problem>, status: serde_json::Value) -> String {
        let access = Access {
            agent: "kubectl exec demo-server-0 -- /bin/agent".to_owned(),
            flags: vec!["-token-file=/token".to_owned()],
            resource: Some("demo".to_owned()),
            new_token: "t1".to_owned(),
            resume: None,
        };
        let findings = Findings {
            problems,
            ..Findings::default()
        };
        findings.render(&serde_json::from_value(status).unwrap(), &access)
    }

    fn problem(kind: Kind) -> Problem {
        let steps = vec![Step::agent("Remove it:", "force-leave", &["x"])];
        Problem::new(kind, Severity::Warning, "It failed.", steps)
    }

    #[test]
    fn only_remedies_that_leave_the_agents_to_the_operator_are_kept() {
        let problems = vec![problem(Kind::ServerDown), problem(Kind::FailedMembers)];
        assert_eq!(
            render(
                problems,
                json!({"phase": "Healing", "message": "start demo-server-1"})
            ),
            "\nWARNING: It failed.\n  The operator is working on it: start demo-server-1.\n\
             \nWARNING: It failed.\n  Remove it:\n       \
             kubectl exec demo-server-0 -- /bin/agent force-leave -token-file=/token x\n"
        );
    }

    #[test]
    fn a_decision_becomes_a_command_also_if_no_agent_answers() {
        let stalled = json!({
            "type": "Stalled", "status": "True", "reason": "Stuck", "lastTransitionTime": "2026-01-01T00:00:00Z",
            "message": r#"to move it aside, set {"spec":{"recovery":{"token":"ANY-NEW-VALUE"}}}; its data is kept"#,
        });
        let text = render(
            Vec::new(),
            json!({"phase": "Stalled", "conditions": [stalled]}),
        );
        let wanted = r#"  1. To move it aside, set:
       kubectl patch consulcluster demo --type merge -p '{"spec":{"recovery":{"token":"t1"}}}'
  2. Its data is kept.
"#;
        assert!(text.ends_with(wanted), "{text}");
    }
}
