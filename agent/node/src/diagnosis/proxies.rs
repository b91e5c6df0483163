//! Proxies that are cut off, reject their configuration, or lack a permission.

use super::list;
use agent_entries::Kind as EntryKind;
use agent_rpc::{ProxyState, ProxyStatus};
use agent_state::ANONYMOUS_ACCESSOR;
use agent_state::topology::CONNECT_PROXY;
use agent_types::diagnosis::{Kind, Problem, Severity, Step};

/// Returns the problems of proxies. All are warnings, because the cluster itself works. A problem may cover several proxies, and
/// shows the remedy for the first of them. `agent` is the name of this agent.
pub(super) fn problems(proxies: &[ProxyStatus], agent: &str) -> impl Iterator<Item = Problem> {
    let matching = |predicate: fn(&ProxyStatus) -> bool| -> Vec<&ProxyStatus> {
        proxies.iter().filter(|proxy| predicate(proxy)).collect()
    };
    let is_cut_off = |proxy: &ProxyStatus| match proxy.state {
        // A proxy that has just started is also behind, but has an empty `reason`.
        ProxyState::Behind => !proxy.reason.is_empty() && !proxy.lacks_permission(),
        _ => proxy.has_lost_stream(),
    };
    let found = [
        cut_off(&matching(is_cut_off), agent),
        rejecting(&matching(|proxy| proxy.state == ProxyState::Rejecting)),
        unauthorized(&matching(ProxyStatus::lacks_permission)),
    ];
    found.into_iter().flatten()
}

fn cut_off(proxies: &[&ProxyStatus], agent: &str) -> Option<Problem> {
    let first = proxies.first()?;
    let ProxyStatus { id, node, .. } = first;
    let verbs = ["may miss changes, such as new intentions"; 2];
    let steps = match first.state {
        ProxyState::Behind if first.agent == agent => vec![Step::manual(
            "Fix the cause given above, and the other problems of this agent. The proxy then catches up by itself.",
        )],
        ProxyState::Behind => vec![Step::manual(format!(
            "Run `agent status` on {}, which serves this proxy, and fix the problems that it reports. The proxy then catches up by itself.",
            first.agent
        ))],
        _ => vec![Step::manual(format!(
            "Start the Envoy of {id} on {node}. If it runs, its log says why it cannot reach the agent's gRPC port. After a change of that port's address or CA, restart it with the new one. If it is gone for good, deregister it."
        ))],
    };
    Some(problem(
        Kind::ProxiesCutOff,
        proxies,
        verbs,
        &first.reason,
        steps,
    ))
}

fn rejecting(proxies: &[&ProxyStatus]) -> Option<Problem> {
    let rejection = proxies.first()?.last_rejection.as_ref()?;
    let detail = format!(
        "Envoy has rejected {}: {}",
        rejection.resource, rejection.message
    );
    let remedy = Step::manual(
        "Fix the error that Envoy reports, in the registration or in the config entry. If a port is in use, choose another one, or free it: the listener is sent again within 30 s.",
    );
    let verbs = [
        "rejects a part of its configuration",
        "reject a part of their configuration",
    ];
    Some(problem(
        Kind::ProxiesRejecting,
        proxies,
        verbs,
        &detail,
        vec![remedy],
    ))
}

fn unauthorized(proxies: &[&ProxyStatus]) -> Option<Problem> {
    let first = proxies.first()?;
    let service = &first.service;
    let accessor = first.accessor_id.filter(|id| *id != ANONYMOUS_ACCESSOR);
    let detail = first.missing_permissions.first().unwrap_or(&first.reason);
    let steps = match (first.state, accessor) {
        (ProxyState::Refused, _) | (_, None) => vec![
            create_token(first),
            Step::manual(
                "Restart the proxy's Envoy, and pass that token to `agent connect envoy` with `-token-file`.",
            ),
        ],
        (_, Some(accessor)) if first.kind == CONNECT_PROXY => vec![Step::agent(
            "Grant that permission. In this datacenter, a service identity grants all permissions that a sidecar needs:",
            "acl token update",
            &[
                &format!("-accessor-id={accessor}"),
                &format!("-append-service-identity={service}"),
            ],
        )],
        (_, Some(accessor)) => vec![Step::agent(
            "Add that permission to a policy of the gateway's token. List the token's policies:",
            "acl token read",
            &[&format!("-accessor-id={accessor}")],
        )],
    };
    let verbs = ["lacks a permission", "lack a permission"];
    Some(problem(
        Kind::ProxiesUnauthorized,
        proxies,
        verbs,
        detail,
        steps,
    ))
}

/// Builds a remedy step that creates a token with all permissions that this kind of proxy needs. With fewer permissions, the
/// proxy would lose its listeners when it restarts.
fn create_token(proxy: &ProxyStatus) -> Step {
    let ProxyStatus { id, service, .. } = proxy;
    let text = format!("If {id} has no token with service:write on {service}, create one");
    let create = |flags: &[&str]| Step::agent(format!("{text}:"), "acl token create", flags);
    match proxy.kind.parse() {
        Ok(EntryKind::ApiGateway) => create(&[
            "-templated-policy=builtin/api-gateway",
            &format!("-var=name:{service}"),
        ]),
        Ok(kind @ EntryKind::TerminatingGateway) => Step::agent(
            format!(
                "{text} with a `-service-identity` for {service} and for each service that this command lists:"
            ),
            "config read",
            &[&format!("-kind={kind}"), &format!("-name={service}")],
        ),
        _ => create(&[&format!("-service-identity={service}")]),
    }
}

/// Builds one problem for `proxies`. The description uses one of two verb phrases: the singular for one proxy, the plural for
/// several. `detail` describes the first proxy, and may be empty.
fn problem(
    kind: Kind,
    proxies: &[&ProxyStatus],
    [singular, plural]: [&str; 2],
    detail: &str,
    mut steps: Vec<Step>,
) -> Problem {
    let names = proxies
        .iter()
        .map(|proxy| format!("{} on {}", proxy.id, proxy.node));
    let names: Vec<String> = names.collect();
    let detail = detail.trim_end_matches('.');
    let what = match (&names[..], detail) {
        ([only], "") => format!("Proxy {only} {singular}."),
        ([only], _) => format!("Proxy {only} {singular}: {detail}."),
        (_, "") => format!("{} proxies {plural}: {}.", names.len(), list(&names)),
        _ => format!(
            "{} proxies {plural}: {}. The first: {detail}.",
            names.len(),
            list(&names)
        ),
    };
    if proxies.len() > 1 {
        steps.push(Step::agent(
            "List the other affected proxies, each with its cause:",
            "connect proxy-status",
            &[],
        ));
    }
    Problem::new(kind, Severity::Warning, what, steps)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remedy_suggests_a_token_with_the_permissions_for_the_kind_of_proxy() {
        for (kind, wanted) in [
            (CONNECT_PROXY, "-service-identity=edge"),
            ("api-gateway", "builtin/api-gateway"),
            ("terminating-gateway", "for each service"),
        ] {
            let proxy = ProxyStatus {
                kind: kind.to_owned(),
                service: "edge".to_owned(),
                state: ProxyState::Refused,
                ..ProxyStatus::default()
            };
            let problem = format!("{:?}", unauthorized(&[&proxy]));
            assert!(problem.contains(wanted), "{problem}");
        }
    }
}
