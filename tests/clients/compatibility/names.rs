use std::fmt::Write as _;

use super::Status::{self, Differs, Missing, Same};
use super::label;

/// One row per kind of DNS name: the kind, an example from the catalog of the `dig` test, its record type, the status and a note.
const ROWS: &[(&str, &str, &str, Status, &str)] = &[
    (
        "`NODE.node[.DC]`",
        "d.node.dc1.consul",
        "A",
        Same,
        "by name or ID; A, AAAA, ANY, and TXT with the metadata",
    ),
    (
        "`SERVICE.service[.DC]`",
        "web.service.consul",
        "SRV",
        Same,
        "A, AAAA, SRV, CNAME, ANY; healthy instances only; a CNAME is returned only if no instance has a matching IP address",
    ),
    (
        "`TAG.SERVICE.service[.DC]`",
        "v1.web.service.consul",
        "A",
        Same,
        "",
    ),
    (
        "`_SERVICE._TAG.service[.DC]`",
        "_web._tcp.service.consul",
        "SRV",
        Differs,
        "RFC 2782; `_udp` returns all instances if none has that tag",
    ),
    (
        "`QUERY.query[.DC]`",
        "best.query.consul",
        "A",
        Same,
        "with failover to other datacenters",
    ),
    (
        "`HEX.addr[.DC]`",
        "0a000001.addr.consul",
        "A",
        Same,
        "IPv4 and IPv6",
    ),
    ("the domain itself", "consul", "SOA", Same, "SOA, NS"),
    (
        "reverse names",
        "5.0.0.10.in-addr.arpa",
        "PTR",
        Same,
        "nodes take precedence over services; IPv4 and IPv6",
    ),
    (
        "`SERVICE.connect[.DC]`",
        "web.connect.consul",
        "A",
        Same,
        "proxies of a service, and instances with native support",
    ),
    (
        "`SERVICE.ingress[.DC]`",
        "web.ingress.consul",
        "A",
        Same,
        "ingress gateways of a service",
    ),
    (
        "`SERVICE.virtual[.DC]`",
        "web.virtual.consul",
        "A",
        Same,
        "the virtual address of a mesh service",
    ),
];

/// Small differences that `make compare` finds. Its tables refer to these sentences by substring.
const DETAILS: &[&str] = &[
    "Answers without records have the SOA record of the zone, so that resolvers can cache the empty answer.",
    "Queries are answered with records of their type only. For example, a TXT query gets no A record, an A query gets no PTR record, and a CNAME query gets a CNAME record.",
    "Unknown names below `addr` and `virtual` return NXDOMAIN. The agent treats `consul.` as a zone, and the domain itself exists: a query for `consul.` returns NOERROR.",
    "Unknown reverse names are refused if there is no recursor (Consul: SERVFAIL).",
    "`recursors` are IP addresses, not host names. Only queries of class IN are forwarded to recursors.",
    "If instances have host names as addresses, the agent resolves at most 256 names per answer, and stops after a second. The resolved records keep their own TTL. SRV answers have no TXT records.",
    "`lan_ipv4` and `lan_ipv6` are used only if the main address is not of the requested IP family. `wan` takes precedence over `wan_ipv4` and `wan_ipv6`.",
    "Only the service name may precede `.connect`, `.ingress` or `.virtual`. Consul also accepts extra labels, as in `v1.web.connect.consul`, and ignores them.",
];

/// Compares every row with a server. `ask` returns the response code of an answer, and whether it has records.
#[track_caller]
pub(crate) fn check(ask: impl Fn(&str, &str) -> (String, bool)) {
    for (kind, name, of, status, _) in ROWS {
        let (code, found) = ask(name, of);
        let exists = code == "NOERROR" && found;
        assert_eq!(exists, *status != Missing, "{kind}: {name} {of} is {code}");
    }
}

pub(super) fn table(page: &mut String) {
    page.push_str(
        "\n## DNS\nCodes, flags, sections, sizes and settings (`dns_config`, `recursors`) are Consul's, but answers that \
         are passed on from a recursor have at most 4 KiB over UDP.\n\n",
    );
    for line in DETAILS {
        let _ = writeln!(page, "- {line}");
    }
    page.push('\n');
    page.push_str("| name | status | note |\n| --- | --- | --- |\n");
    for (kind, _, _, status, note) in ROWS {
        let _ = writeln!(page, "| {kind} | {} | {note} |", label(*status));
    }
}
