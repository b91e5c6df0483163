//! Pure functions that build the list of proxies from the catalog and the agents' reports.

use std::collections::{BTreeMap, BTreeSet};

use agent_acl::{Access, Permissions, Resource};
use agent_rpc::{ProxyList, ProxyState, ProxyStatus};
use agent_state::RegisteredProxy;

const NO_REPORT: &str =
    "the proxy's agent has not reported: the agent is down, or its agent token lacks node:write";
const NO_RESPONSE: &str = "a server that may serve this proxy does not respond";
const NO_STREAM: &str = "the proxy's checks pass, but it has had no stream since its agent started";
const HIDDEN: &str =
    "hidden: needs service:write on this service, or read access to all services and nodes";

/// The status of a proxy without a known stream. If the proxy is running, it must have got its configuration from an earlier
/// agent process, so it counts as disconnected.
pub(super) fn without_stream(is_running: bool) -> ProxyStatus {
    let (state, reason) = if is_running {
        (ProxyState::Disconnected, NO_STREAM)
    } else {
        (ProxyState::NeverConnected, "")
    };
    ProxyStatus {
        state,
        reason: reason.to_owned(),
        ..ProxyStatus::default()
    }
}

/// Whether `status` should replace `other` as the status of a proxy.
pub(super) fn is_more_current(status: &ProxyStatus, other: &ProxyStatus) -> bool {
    if status.agent == other.agent && status.reported_at != other.reported_at {
        return status.reported_at > other.reported_at;
    }
    let rank = |of: &ProxyStatus| (of.state.is_connected(), of.since, of.reported_at.is_some());
    rank(status) > rank(other)
}

/// A row for each registered proxy that the token may read, with the most current report.
pub(super) fn join<'a>(
    registered: impl Iterator<Item = RegisteredProxy<'a>>,
    reported: impl Iterator<Item = &'a ProxyStatus>,
    permissions: &Permissions,
) -> ProxyList {
    let mut reports: BTreeMap<_, &ProxyStatus> = BTreeMap::new();
    for report in reported {
        let best = reports
            .entry(key(&report.node, &report.id))
            .or_insert(report);
        if is_more_current(report, best) {
            *best = report;
        }
    }

    let sees_catalog = permissions.sees_catalog();
    let mut list = ProxyList::default();
    for proxy in registered {
        let node = proxy.node;
        let service = proxy.service;
        if !permissions.may(Resource::Node, node, Access::Read)
            || !permissions.may(Resource::Service, &service.service, Access::Read)
        {
            list.is_filtered = true;
            continue;
        }
        let status = match reports.get(&key(node, &service.id)) {
            Some(report) => ProxyStatus::clone(report),
            None if proxy.has_agent => unknown(NO_REPORT),
            None => without_stream(proxy.is_running),
        };
        let identity = agent_xds::identity(service).unwrap_or(&service.service);
        let mut status = ProxyStatus {
            node: node.to_owned(),
            id: service.id.clone(),
            kind: service.kind.clone(),
            service: identity.to_owned(),
            ..status
        };
        if !sees_catalog && !permissions.may(Resource::Service, identity, Access::Write) {
            hide_details(&mut status);
        }
        list.proxies.push(status);
    }
    list
}

/// Merges the rows of the other servers into `own`. `None` stands for a server that did not respond. `agents` are the gossip
/// members.
pub(super) fn merge(
    mut own: ProxyList,
    others: Vec<Option<Vec<ProxyStatus>>>,
    agents: &BTreeSet<&str>,
) -> ProxyList {
    let is_complete = others.iter().all(Option::is_some);
    let rows = own.proxies.iter_mut();
    let mut rows: BTreeMap<_, _> = rows.map(|row| (key(&row.node, &row.id), row)).collect();
    for other in others.into_iter().flatten().flatten() {
        if let Some(row) = rows.get_mut(&key(&other.node, &other.id))
            && is_more_current(&other, row)
        {
            **row = other;
        }
    }

    if !is_complete {
        for row in rows.into_values() {
            if !row.state.is_connected() && !agents.contains(&*row.node) {
                row.state = ProxyState::Unknown;
                row.reason = NO_RESPONSE.to_owned();
            }
        }
    }
    own
}

fn key(node: &str, id: &str) -> (String, String) {
    (node.to_lowercase(), id.to_owned())
}

fn unknown(reason: &str) -> ProxyStatus {
    ProxyStatus {
        reason: reason.to_owned(),
        ..ProxyStatus::default()
    }
}

/// Removes the texts that may name other services, or quote the proxy's configuration.
fn hide_details(status: &mut ProxyStatus) {
    let hide = |text: &mut String| HIDDEN.clone_into(text);
    if status.since.is_some() && !status.reason.is_empty() {
        hide(&mut status.reason);
    }
    status.missing_permissions.truncate(1);
    status.missing_permissions.iter_mut().for_each(hide);
    status.accessor_id = None;
    if let Some(rejection) = &mut status.last_rejection {
        "a resource".clone_into(&mut rejection.resource);
        hide(&mut rejection.message);
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use ProxyState::{Disconnected, InSync, NeverConnected, Unknown};

    fn row(node: &str, agent: &str, state: ProxyState, second: i64) -> ProxyStatus {
        let time = if second > 0 {
            Timestamp::from_second(second).ok()
        } else {
            None
        };
        ProxyStatus {
            node: node.to_owned(),
            agent: agent.to_owned(),
            state,
            since: time,
            reported_at: time,
            ..ProxyStatus::default()
        }
    }

    fn merged(own: ProxyStatus, other: Option<ProxyStatus>) -> ProxyState {
        let own = ProxyList {
            proxies: vec![own],
            is_filtered: false,
        };
        let others = vec![other.map(|row| vec![row])];
        merge(own, others, &BTreeSet::from(["client"])).proxies[0].state
    }

    #[test]
    fn merged_proxy_status_prefers_the_newer_status_unless_another_agent_has_an_open_stream() {
        let of_client = |state, second| row("client", "client", state, second);
        assert_eq!(
            merged(of_client(InSync, 1), Some(of_client(Disconnected, 2))),
            Disconnected
        );
        assert_eq!(
            merged(of_client(InSync, 2), Some(of_client(Disconnected, 1))),
            InSync
        );
        let moved = Some(row("pod", "s2", InSync, 1));
        assert_eq!(
            merged(row("pod", "s1", Disconnected, 2), moved.clone()),
            InSync
        );
        assert_eq!(merged(row("pod", "", NeverConnected, 0), moved), InSync);
    }

    #[test]
    fn proxy_state_is_unknown_until_its_agent_reports() {
        let service = agent_state::Service::default();
        let registered = ["silent", "n"].map(|node| RegisteredProxy {
            node,
            has_agent: true,
            service: &service,
            is_running: true,
        });
        let reports = [row("n", "n", InSync, 1)];
        let proxies = join(
            registered.into_iter(),
            reports.iter(),
            &Permissions::unrestricted(),
        )
        .proxies;
        assert_eq!([proxies[0].state, proxies[1].state], [Unknown, InSync]);
        assert_eq!(proxies[0].reason, NO_REPORT);
    }

    #[test]
    fn agentless_proxy_is_unknown_rather_than_disconnected_if_a_server_does_not_respond() {
        assert_eq!(merged(row("pod", "s1", Disconnected, 1), None), Unknown);
        assert_eq!(merged(row("pod", "s1", InSync, 1), None), InSync);
        assert_eq!(
            merged(row("client", "client", Disconnected, 1), None),
            Disconnected
        );
    }
}
