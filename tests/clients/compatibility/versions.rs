use std::fmt::Write as _;

use super::Status::{self, Differs, Missing, Ours, Same};
use super::label;

/// Features that newer Consul versions added for clients and operators: version, feature, status and note. An Enterprise-only
/// feature is listed if this agent has it too. Source: Consul's release notes and changelogs.
const ROWS: &[(&str, &str, Status, &str)] = &[
    (
        "1.20",
        "DNS for Kubernetes without client agents (`consul-dataplane`)",
        Same,
        "",
    ),
    (
        "1.21",
        "checks of type `session`, for monitors without an agent",
        Same,
        "",
    ),
    (
        "1.22",
        "services with several `Ports`, in the catalog and in DNS",
        Same,
        "",
    ),
    ("1.22", "IPv6 for agents and services", Same, ""),
    (
        "1.22",
        "validation of key names (`disable_kv_key_validation`)",
        Differs,
        "off by default; an invalid key name causes only a warning in the response",
    ),
    (
        "1.22",
        "OIDC logins with PKCE and signed client assertions",
        Ours,
        "an Enterprise feature of Consul",
    ),
    (
        "1.22",
        "license reports (`operator utilization`)",
        Missing,
        "an Enterprise feature",
    ),
    ("2.0", "names of ACL tokens, `TokenNameFormat`", Same, ""),
    ("2.0", "expiry of CAs in the API", Same, ""),
    (
        "2.0",
        "certificate metrics",
        Differs,
        "only the [expiry of the agent's certificate and of the mesh's CAs](metrics.md#cluster-health); the web interface and the log name certificates that expire soon",
    ),
    (
        "2.0",
        "`/v1/imported-services`",
        Differs,
        "an empty list, because there is no peering",
    ),
    (
        "2.0",
        "config entry `rate-limit`",
        Ours,
        "an Enterprise feature of Consul",
    ),
    (
        "2.0",
        "ports of upstreams (`destination_port`, `local_service_ports`)",
        Differs,
        "stored and returned, but not applied to proxies",
    ),
    (
        "2.0",
        "`ExtAuthz` and `ExtProc` in gateways and routes",
        Differs,
        "stored with a warning, because there are no Envoy extensions",
    ),
    (
        "2.1",
        "`limits.http_max_request_body_size`",
        Ours,
        "an Enterprise feature of Consul",
    ),
    (
        "2.1",
        "feature gates (`operator feature`)",
        Missing,
        "no feature has a gate",
    ),
    (
        "2.1",
        "`SERVICE.api-gateway` in DNS",
        Differs,
        "also considers routes that are not bound to the gateway",
    ),
    (
        "2.1",
        "post-quantum key exchange (`tls_ecdh_curves`, `ECDHCurves`)",
        Missing,
        "refused, because ignoring it would be less safe than requested",
    ),
    (
        "2.1",
        "logout at the OIDC provider (`OIDCLogoutURL`)",
        Missing,
        "a logout only deletes the ACL token",
    ),
    (
        "2.1",
        "`connect redirect-traffic` with nftables",
        Missing,
        "only iptables is supported",
    ),
];

pub(super) fn table(page: &mut String) {
    page.push_str(
        "\n## Consul by version\nWhat is new since Consul 1.19:\n\n\
         | version | feature | status | note |\n| --- | --- | --- | --- |\n",
    );
    for (version, feature, status, note) in ROWS {
        let _ = writeln!(
            page,
            "| {version} | {feature} | {} | {note} |",
            label(*status)
        );
    }
}
