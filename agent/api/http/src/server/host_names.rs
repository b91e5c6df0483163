//! Decides whether a host name is safe from DNS rebinding, because no outsider can own it. Pure.

use std::net::Ipv4Addr;

use crate::Settings;

/// Domains that nobody can register: those that RFC 6761, RFC 6762, RFC 8375 and ICANN reserve or withhold, and the customary
/// ones of Kubernetes, Linux and home routers.
const PRIVATE_DOMAINS: [&str; 10] = [
    "corp",
    "home",
    "home.arpa",
    "internal",
    "lan",
    "local",
    "localdomain",
    "localhost",
    "svc",
    "test",
];

/// The name or address in a `Host` header, without its port and final dot.
pub(super) fn name_of(host: &str) -> &str {
    let name = match host.rsplit_once(':') {
        Some((name, _port)) if !host.ends_with(']') => name,
        _ => host,
    };
    name.trim_end_matches('.')
}

/// Whether browsers may use the API under this result of [`name_of`].
pub(super) fn is_trusted(settings: &Settings, name: &str) -> bool {
    // Single labels and IPv6 addresses have no dot.
    if !name.contains('.') || name.parse::<Ipv4Addr>().is_ok() {
        return true;
    }

    let is_allowed = |allowed: &String| match allowed.strip_prefix("*.") {
        Some(domain) => is_below(name, domain),
        None => name.eq_ignore_ascii_case(allowed),
    };
    let own_domains = settings.dns_domains.iter().map(String::as_str);
    let mut domains = own_domains.chain(PRIVATE_DOMAINS);
    domains.any(|domain| is_below(name, domain.trim_matches('.')))
        || name.eq_ignore_ascii_case(&settings.node_name)
        || settings.allowed_hosts.iter().any(is_allowed)
}

fn is_below(name: &str, domain: &str) -> bool {
    let mut parents = name.match_indices('.').map(|(dot, _)| &name[dot + 1..]);
    parents.any(|parent| parent.eq_ignore_ascii_case(domain))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::settings;

    #[test]
    fn only_names_that_no_outsider_can_own_are_trusted() {
        let settings = Settings {
            node_name: "db1.example.org".into(),
            allowed_hosts: vec!["ui.example.com".into(), "*.example.net".into()],
            ..settings()
        };
        let is_trusted = |host| is_trusted(&settings, name_of(host));
        for host in [
            "127.0.0.1:8500",
            "[::1]:8500",
            "[::1]",
            "localhost",
            "consul:8500",
            "consul.service.consul.:8500",
            "consul.default.svc",
            "consul.default.svc.cluster.local",
            "host.docker.internal",
            "db1.example.org:8500",
            "UI.example.com",
            "a.b.example.net",
        ] {
            assert!(is_trusted(host), "{host}");
        }
        for host in [
            "shop.example:8500",
            "shop.example.",
            "127.0.0.1.shop.example",
            "localhost.shop.example",
            "shop.notlocal",
            "a.ui.example.com",
            "example.net",
            "badexample.net",
        ] {
            assert!(!is_trusted(host), "{host}");
        }
    }
}
