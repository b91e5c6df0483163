//! Problems of agents that are refused because they have a public address and no secret.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::list;
use crate::ClusterObservations;
use agent_types::access::STRANGER_REMEDY;
use agent_types::diagnosis::{Kind, Problem, Severity, Step};

pub(super) fn problems(observed: &ClusterObservations) -> impl Iterator<Item = Problem> {
    refused_by_others(observed)
        .into_iter()
        .chain(refused_others(observed))
}

fn refused_by_others(observed: &ClusterObservations) -> Option<Problem> {
    let others = addresses(&observed.strangers.refused_by)?;
    let what = format!(
        "{} is unauthenticated and has a public address, so the agents at these addresses refuse it: {others}.",
        observed.node
    );
    let severity = match observed.health {
        Some(_) => Severity::Warning,
        None => Severity::Critical,
    };
    let steps = vec![remedy("To admit this agent")];
    Some(Problem::new(Kind::PublicAddress, severity, what, steps))
}

fn refused_others(observed: &ClusterObservations) -> Option<Problem> {
    let others = addresses(&observed.strangers.refused)?;
    let what = format!(
        "{} has refused unauthenticated agents at these public addresses: {others}.",
        observed.node
    );
    let steps = vec![
        remedy("If they belong to this cluster"),
        Step::manual(
            "Otherwise, block them in the firewall. This warning ends a minute after their last attempt.",
        ),
    ];
    Some(Problem::new(
        Kind::PublicAddress,
        Severity::Warning,
        what,
        steps,
    ))
}

fn remedy(condition: &str) -> Step {
    Step::manual(format!(
        "{condition}, {STRANGER_REMEDY}. Restart each agent that you change."
    ))
}

/// Lists addresses; `None` if there are none.
fn addresses(all: &BTreeSet<IpAddr>) -> Option<String> {
    let texts: Vec<String> = all.iter().map(ToString::to_string).collect();
    (!texts.is_empty()).then(|| list(&texts))
}
