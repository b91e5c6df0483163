//! Reports when the size of the state is near its quota, or has reached it.

use agent_rpc::StateUsage;
use agent_types::diagnosis::{Kind, Problem, Severity, Step};

/// The quota problem, if any. `has_owner` is set if the operator manages the cluster.
pub(super) fn problem(usage: &StateUsage, has_owner: bool) -> Option<Problem> {
    let (kind, severity, effect) = match (usage.is_full(), usage.is_enforced) {
        _ if !usage.is_near_quota() => return None,
        (true, true) => (
            Kind::StateFull,
            Severity::Critical,
            "Writes that add data are refused, beyond a small reserve for each application.",
        ),
        (false, true) => (
            Kind::StateLarge,
            Severity::Warning,
            "At the quota, writes that add data will be refused.",
        ),
        (_, false) => (
            Kind::StateLarge,
            Severity::Warning,
            "The quota is not enforced, so the servers may run out of memory.",
        ),
    };
    let mut steps = vec![
        Step::agent("See what fills the state:", "operator usage state", &[]),
        Step::agent(
            "Find the client that writes the data, and stop it or limit its rate:",
            "top",
            &["-sort=writes", "-once"],
        ),
        Step::manual(
            "Delete what is not needed. `agent kv delete -recurse PREFIX` deletes every key that begins with PREFIX, so list these first with `agent kv get -keys -separator= PREFIX`. `agent services deregister -id=ID` on its agent removes one instance with its checks. The problem then ends by itself.",
        ),
    ];
    if usage.tables.contains_key("history") {
        steps.push(Step::manual(
            "The history keeps deleted keys, in at most a quarter of the quota. `agent kv history -purge -recurse PREFIX` deletes the earlier values of every key that begins with PREFIX, so that none of them can be undone.",
        ));
    }
    steps.push(Step::manual(if has_owner {
"If the data is needed, raise the memory limit in `spec.resources`, and set `spec.stateQuota` to `auto` or to a size."
} else {
"If the data is needed, give the servers more memory. Set `limits.state_quota` to `auto` or to a size on each, and reload them."
}));
    Some(Problem::new(
        kind,
        severity,
        format!("{} {effect}", usage.summary()),
        steps,
    ))
}
