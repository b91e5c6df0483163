//! Renders an agent's diagnosis for the operator's status commands. Pure.
//!
//! The problems are those of `agent status`. Remedies that would start, stop or configure agents are replaced by the operator's
//! current step, or by the decision that the operator needs from the user.

mod causes;

use agent_types::colour::Palette;
use agent_types::diagnosis::{
    self, CatalogHealth, Diagnosis, Kind, Problem, Severity, Step, quote,
};

use operator_api::crd::{ConsulClusterStatus, Phase, Remedy, condition};

/// An agent's diagnosis, and what the operator knows in addition.
#[derive(Debug, Default)]
pub struct Findings {
    diagnosis: Diagnosis,
    /// The servers that the platform is restarting on purpose.
    planned_restarts: Vec<String>,
    /// Whether the operator's step and the conditions were printed already.
    follows_conditions: bool,
}

/// How the user reaches the cluster.
pub struct Access {
    /// The command that runs the `agent` binary, quoted for a shell.
    pub agent: String,
    /// The connection flags for that command.
    pub flags: Vec<String>,
    /// Name and namespace of the resource as arguments of kubectl; `None` for a local cluster.
    pub resource: Option<String>,
    /// A fresh value for recovery tokens in the spec.
    pub new_token: String,
    /// The step that resumes the operator, if it is not reconciling.
    pub resume: Option<Step>,
}

impl Findings {
    /// The findings of an agent.
    pub fn new(diagnosis: Diagnosis) -> Self {
        Self {
            diagnosis,
            ..Self::default()
        }
    }

    /// Sets the servers that are being restarted on purpose. They are not reported as down.
    #[must_use]
    pub fn with_planned_restarts(self, planned_restarts: Vec<String>) -> Self {
        Self {
            planned_restarts,
            ..self
        }
    }

    /// Notes that the operator's step and the conditions were already printed. Their messages are then only repeated if they have
    /// a [`Remedy`].
    #[must_use]
    pub fn after_conditions(self) -> Self {
        Self {
            follows_conditions: true,
            ..self
        }
    }

    /// Renders quorum, health and problems.
    pub fn render(self, status: &ConsulClusterStatus, access: &Access) -> String {
        self.paint(status, access, Palette::Plain)
    }

    /// Renders the same text with colour.
    pub fn paint(
        mut self,
        status: &ConsulClusterStatus,
        access: &Access,
        palette: Palette,
    ) -> String {
        let mut lines = Vec::new();
        if self.diagnosis.voters > 0 {
            let (tone, mut line) = self.diagnosis.quorum_text();
            if !self.diagnosis.leader.is_empty() {
                // The agents do not know which servers share a Kubernetes node.
                let of_nodes = status
                    .failure_tolerance
                    .and_then(|nodes| usize::try_from(nodes).ok());
                let tolerance = self
                    .diagnosis
                    .failure_tolerance
                    .min(of_nodes.unwrap_or(usize::MAX));
                line.push_str(&format!("; failure tolerance {tolerance}"));
            }
            lines.push(("quorum", palette.paint(tone, &line)));
        }

        let mut restarting = causes::restarting_voters(&self);
        let reported = &self.diagnosis.restarting;
        restarting.retain(|name| !reported.iter().any(|reported| reported == name));
        if !restarting.is_empty() {
            lines.push(("restarting", restarting.join(", ")));
        }
        lines.extend(self.diagnosis.catalog.iter().flat_map(CatalogHealth::lines));

        self.diagnosis
            .problems
            .retain(|problem| problem.caused_by.is_none());
        causes::remove_explained(&mut self, status);
        // Only the first, most severe problem gets the operator's steps, because the operator does one thing at a time.
        let mut own = Some(operator_steps(status, access, self.follows_conditions));
        for problem in &mut self.diagnosis.problems {
            match problem.kind {
                Kind::CertificateExpiry => problem.set_steps(vec![Step::manual(
                    "The operator renews the certificates that it has issued. You must renew certificates that come from your own Secrets or files.",
                )]),
                kind if kind.changes_agents() => {
                    let same = || vec![Step::manual("The remedy above also resolves this problem.")];
                    problem.set_steps(own.take().unwrap_or_else(same));
                }
                _ => problem.connect(&access.agent, &access.flags, |step| step.node.is_empty()),
            }
        }

        // A local cluster has no conditions in its status, so its stall has to be shown as a problem.
        let is_local_stall = access.resource.is_none() && status.phase == Some(Phase::Stalled);
        let needs_user = |steps: &Vec<Step>| {
            let has_command = steps.iter().any(|step| !step.command.is_empty());
            is_local_stall || (has_command && status.phase != Some(Phase::Paused))
        };
        if let Some(steps) = own.filter(needs_user) {
            let what =
                "The cluster does not match its spec, and the operator cannot continue by itself.";
            let problem = Problem::new(Kind::Other, Severity::Critical, what, steps);
            self.diagnosis.problems.insert(0, problem);
        }

        let lines = lines
            .iter()
            .map(|(name, text)| format!("{name:<12} {text}\n"));
        lines.collect::<String>() + &diagnosis::paint(&self.diagnosis.problems, palette)
    }
}

/// The steps that tell the user which decision the operator needs, or what the operator is doing.
fn operator_steps(
    status: &ConsulClusterStatus,
    access: &Access,
    follows_conditions: bool,
) -> Vec<Step> {
    if let Some(resume) = &access.resume {
        return vec![resume.clone()];
    }
    let steps = decisions(status, access);
    match (steps.is_empty(), status.phase, &status.message) {
        (false, ..) if follows_conditions && status.remedies.is_empty() => vec![Step::manual(
            "The operator cannot repair this by itself. Follow its message above.",
        )],
        (false, ..) => steps,
        (true, Some(Phase::Running) | None, _) | (true, _, None) => vec![Step::manual(
            "The operator has not acted on this problem yet. If nothing happens within a minute, check that the operator is running.",
        )],
        (true, ..) if follows_conditions => vec![Step::manual("The operator is working on it.")],
        (true, _, Some(message)) => vec![Step::manual(format!(
            "The operator is working on it: {message}."
        ))],
    }
}

/// The steps for a stall and for critical alarms. If there is no remedy, the steps contain only the messages.
fn decisions(status: &ConsulClusterStatus, access: &Access) -> Vec<Step> {
    let remedy = |reason: &str, server: Option<&str>| {
        let mut all = status.remedies.iter();
        all.find(|remedy| remedy.reason == reason && remedy.move_aside.as_deref() == server)
    };
    let mut steps = Vec::new();
    for found in &status.conditions {
        match (found.type_.as_str(), found.status.as_str()) {
            (condition::STALLED, "True") if let Some(remedy) = remedy(&found.reason, None) => {
                steps.extend(remedy_steps(&remedy.message, remedy, access));
            }
            (condition::CONSISTENT, "False") if !status.alarms.is_empty() => {
                for alarm in &status.alarms {
                    match remedy(&alarm.reason, Some(&alarm.node)) {
                        Some(remedy) => {
                            let text =
                                format!("{} {}: {}", alarm.reason, alarm.node, remedy.message);
                            steps.extend(remedy_steps(&text, remedy, access));
                        }
                        None => steps.push(manual(&alarm.to_string())),
                    }
                }
            }
            (condition::STALLED, "True") | (condition::CONSISTENT, "False") => {
                steps.extend(found.message.lines().map(manual));
            }
            _ => {}
        }
    }
    steps
}

/// Two steps: `text` followed by the remedy's spec patch, and the remedy's note.
fn remedy_steps(text: &str, remedy: &Remedy, access: &Access) -> [Step; 2] {
    let text = sentence(text);
    let patch = remedy.patch(&access.new_token);
    let change = match &access.resource {
        Some(resource) => Step::shell(
            format!("{text}:"),
            format!(
                "kubectl patch consulcluster {resource} --type merge -p {}",
                quote(&patch)
            ),
        ),
        None => Step::manual(format!("{text} `{patch}` in the cluster's file.")),
    };
    [change, manual(&remedy.note)]
}

fn manual(text: &str) -> Step {
    Step::manual(sentence(text) + ".")
}

/// Trims the punctuation around a message fragment and capitalizes it.
fn sentence(part: &str) -> String {
    let mut text = part.trim_matches([' ', ';', ',', '.']).to_owned();
    let is_word = text
        .split(' ')
        .next()
        .is_some_and(|first| first.chars().all(char::is_alphabetic));
    if is_word && let Some(first) = text.get_mut(..1) {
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
        let findings = Findings::new(Diagnosis {
            problems,
            ..Diagnosis::default()
        });
        findings.render(&serde_json::from_value(status).unwrap(), &access)
    }

    fn problem(kind: Kind) -> Problem {
        let steps = vec![Step::agent("Remove it:", "force-leave", &["x"])];
        Problem::new(kind, Severity::Warning, "It failed.", steps)
    }

    #[test]
    fn advice_to_change_agents_by_hand_is_replaced_by_what_the_operator_is_doing() {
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

    fn said(name: &str, status: &str, reason: &str, message: &str) -> serde_json::Value {
        json!({"type": name, "status": status, "reason": reason, "message": message, "lastTransitionTime": "2026-01-01T00:00:00Z"})
    }

    #[test]
    fn a_remedy_is_rendered_as_a_command_even_if_no_agent_responds() {
        let status = json!({
            "phase": "Stalled", "conditions": [said("Stalled", "True", "QuorumLost", "in other words")],
            "remedies": [{"reason": "QuorumLost", "message": "to recover, set", "token": "c0de", "note": "writes are lost"}],
        });
        let text = render(Vec::new(), status);
        let wanted = r#"  1. To recover, set:
       kubectl patch consulcluster demo --type merge -p '{"spec":{"recovery":{"token":"c0de"}}}'
  2. Writes are lost.
"#;
        assert!(text.ends_with(wanted), "{text}");
    }

    #[test]
    fn alarm_with_a_remedy_is_rendered_as_a_patch_command_with_a_new_token() {
        let status = json!({
            "conditions": [said("Consistent", "False", "StateMismatch", "in other words")],
            "alarms": [
                {"reason": "StateMismatch", "node": "a", "message": "in other words"},
                {"reason": "ForeignCluster", "node": "b", "message": r#"It is named {"spec":{"servers":1}}."#},
            ],
            "remedies": [{"reason": "StateMismatch", "message": "to rejoin it, set", "moveAside": "a", "note": "its data is kept"}],
        });
        let text = render(Vec::new(), status);
        let wanted = r#"  1. StateMismatch a: to rejoin it, set:
       kubectl patch consulcluster demo --type merge -p '{"spec":{"recovery":{"moveAside":{"server":"a","token":"t1"}}}}'
  2. Its data is kept.
  3. ForeignCluster b: It is named {"spec":{"servers":1}}.
"#;
        assert!(text.ends_with(wanted), "{text}");
    }

    #[test]
    fn condition_messages_are_shown_if_the_status_lists_no_alarms_or_remedies() {
        let conditions = [
            said(
                "Stalled",
                "True",
                "QuorumLost",
                r#"set {"spec":{"recovery":{"token":"c0de"}}}"#,
            ),
            said(
                "Consistent",
                "False",
                "StateMismatch",
                "StateMismatch a: one\nStateMismatch b: two",
            ),
        ];
        let text = render(
            vec![problem(Kind::ServerDown)],
            json!({"conditions": conditions}),
        );
        let wanted = r#"  1. Set {"spec":{"recovery":{"token":"c0de"}}}.
  2. StateMismatch a: one.
  3. StateMismatch b: two.
"#;
        assert!(text.ends_with(wanted), "{text}");
    }
}
