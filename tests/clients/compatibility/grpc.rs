use std::fmt::Write as _;

use super::Status::{self, Differs, Missing, Same};
use super::label;

/// Methods of Consul's public gRPC port: service and method, status and note.
#[rustfmt::skip]
const ROWS: &[(&str, Status, &str)] = &[
    ("AggregatedDiscoveryService/DeltaAggregatedResources", Differs, "the control plane for Envoy; certificates are sent by SDS"),
    ("ACLService/Login", Same, ""),
    ("ACLService/Logout", Same, ""),
    ("ConnectCAService/Sign", Differs, "certificates contain DNS names only for agents, ingress gateways and API gateways, so that services cannot impersonate them"),
    ("ConnectCAService/WatchRoots", Same, ""),
    ("DataplaneService/GetSupportedDataplaneFeatures", Same, ""),
    ("DataplaneService/GetEnvoyBootstrapParams", Differs, "returns `service`, but not `identity`"),
    ("DNSService/Query", Same, "with the token of the call, or else the agent's DNS token"),
    ("ServerDiscoveryService/WatchServers", Differs, "lists the servers that are alive in gossip, including a new server that is still catching up"),
    ("ConfigEntryService", Missing, "exported services are for cluster peering"),
    ("PeerStreamService", Missing, "there is no cluster peering"),
    ("ResourceService", Missing, "there is no resource API"),
];

pub(super) fn table(page: &mut String) {
    page.push_str(
        "\n## gRPC\nThe [ports](../operate/configuration.md#grpc) are closed unless they are configured. Send the ACL token in the metadata field \
         `x-consul-token`. Client agents serve xDS and DNS only. Namespaces and partitions other than `default` are refused \
         in logins and bootstrap parameters. There is no compression and no reflection.\n\n\
         | method | status | note |\n| --- | --- | --- |\n",
    );
    for (method, status, note) in ROWS {
        let _ = writeln!(page, "| `{method}` | {} | {note} |", label(*status));
    }
}
