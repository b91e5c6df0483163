//! The permissions that reading and writing config entries needs, by kind.

use super::{Access, Denied, ResolvedToken, Resource};
use agent_entries::Kind;

/// The rules that apply to a kind of config entry.
enum EntryScope {
    /// `service` rules for the entry's name.
    Service,
    /// Reading needs a `service` rule for the entry's name. Writing needs `mesh:write`, because a gateway affects the whole mesh.
    Gateway,
    /// `service` intention rules for the entry's name.
    Intention,
    /// Writing needs `mesh:write`; reading needs no permission.
    Shared,
    /// `mesh` rules.
    Mesh,
    /// `operator` rules.
    Operator,
}

/// The rules that apply to a kind of config entry. Unknown kinds need `operator` permissions.
fn scope(kind: &str) -> EntryScope {
    let Ok(kind) = kind.parse() else {
        return EntryScope::Operator;
    };
    match kind {
        Kind::ServiceDefaults
        | Kind::ServiceRouter
        | Kind::ServiceSplitter
        | Kind::ServiceResolver => EntryScope::Service,
        Kind::IngressGateway
        | Kind::TerminatingGateway
        | Kind::ApiGateway
        | Kind::BoundApiGateway => EntryScope::Gateway,
        Kind::ServiceIntentions => EntryScope::Intention,
        Kind::ProxyDefaults | Kind::Mesh => EntryScope::Shared,
        Kind::ExportedServices
        | Kind::HttpRoute
        | Kind::TcpRoute
        | Kind::InlineCertificate
        | Kind::FileSystemCertificate
        | Kind::JwtProvider => EntryScope::Mesh,
        Kind::RequestLimit | Kind::RateLimit => EntryScope::Operator,
    }
}

fn resource(kind: &str, access: Access) -> Option<Resource> {
    Some(match scope(kind) {
        EntryScope::Gateway | EntryScope::Shared if access == Access::Write => Resource::Mesh,
        EntryScope::Service | EntryScope::Gateway => Resource::Service,
        EntryScope::Intention => Resource::Intention,
        EntryScope::Shared => return None,
        EntryScope::Mesh => Resource::Mesh,
        EntryScope::Operator => Resource::Operator,
    })
}

/// Whether the token has this access to an entry.
pub(super) fn may(holder: &ResolvedToken, kind: &str, name: &str, access: Access) -> bool {
    // As in Consul, sidecars read the providers with the token of their service.
    let is_read_by_sidecars = *kind == Kind::JwtProvider && access == Access::Read;
    is_read_by_sidecars && holder.may_any(Resource::Service, Access::Write)
        || resource(kind, access).is_none_or(|resource| holder.may(resource, name, access))
}

/// Requires this access to an entry.
pub(super) fn need(
    holder: &ResolvedToken,
    kind: &str,
    name: &str,
    access: Access,
) -> Result<(), Denied> {
    match resource(kind, access) {
        Some(resource) if !may(holder, kind, name, access) => {
            Err(holder.lacks(resource, name, access))
        }
        _ => Ok(()),
    }
}

/// Requires write access to an entry whose name is only known in lower case.
pub(super) fn need_write_ignoring_case(
    holder: &ResolvedToken,
    kind: &str,
    name: &str,
) -> Result<(), Denied> {
    let may = |resource| holder.may_ignoring_case(resource, name, Access::Write);
    // The wildcard needs access to every name.
    if name != "*"
        && resource(kind, Access::Write)
            .filter(|resource| resource.ignores_case())
            .is_some_and(may)
    {
        return Ok(());
    }
    need(holder, kind, name, Access::Write)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DefaultPolicy, TokenRules};

    #[test]
    fn only_rate_limit_config_entries_fall_under_the_operator_scope() {
        for kind in Kind::ALL.iter().map(|kind| kind.as_str()) {
            let is_operators = matches!(scope(kind), EntryScope::Operator);
            assert_eq!(
                is_operators,
                matches!(kind, "control-plane-request-limit" | "rate-limit"),
                "{kind}"
            );
        }
    }

    /// Whether a token with these rules may read, and write, an entry with the name `web`.
    fn allowed(rules: &str, kind: &str) -> [bool; 2] {
        let granted = TokenRules {
            accessor: uuid::Uuid::nil(),
            rules: vec![rules.to_owned()],
            expires_ms: None,
        };
        let holder = ResolvedToken::new(&granted, DefaultPolicy::Deny, false).unwrap();
        [Access::Read, Access::Write].map(|access| need(&holder, kind, "web", access).is_ok())
    }

    #[test]
    fn entries_need_the_same_permissions_as_in_consul() {
        for (kind, with_service, with_mesh) in [
            ("service-defaults", [true, true], [false, false]),
            ("service-resolver", [true, true], [false, false]),
            ("service-intentions", [true, false], [false, false]),
            ("ingress-gateway", [true, false], [false, true]),
            ("proxy-defaults", [true, false], [true, true]),
            ("jwt-provider", [true, false], [true, true]),
            ("http-route", [false, false], [true, true]),
        ] {
            let service = "service \"web\" { policy = \"write\" }";
            assert_eq!(allowed(service, kind), with_service, "{kind}");
            assert_eq!(allowed("mesh = \"write\"", kind), with_mesh, "{kind}");
        }
    }
}
