//! Finds the ConsulCluster that owns the pod in which the agent runs, and the network of that pod.

use std::fs;
use std::net::IpAddr;

use agent_types::cidr::{self, IpNet};

/// The assumed prefix lengths of a pod network, which Kubernetes does not reveal to a pod. They are those of the largest common
/// defaults: GKE's range for IPv4, and an AWS VPC for IPv6.
const NETWORK_PREFIX_IPV4: u8 = 14;
const NETWORK_PREFIX_IPV6: u8 = 56;

/// `NAMESPACE/NAME` of the ConsulCluster that owns this server pod. `None` outside a server pod.
pub fn of_pod(variable: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    of_pod_in("server", variable)
}

/// `NAMESPACE/NAME` of the ConsulCluster that owns the pod of this process, which may be a server or a client.
pub(crate) fn of_process() -> Option<String> {
    let variable = |name: &str| std::env::var(name).ok();
    of_pod(&variable)
        .or_else(|| of_pod_in("client", &variable))
        .or_else(|| {
            of_daemon_set(
                &variable("POD_NAME")?,
                &fs::read_to_string("/etc/resolv.conf").ok()?,
            )
        })
}

/// The pod network, if this process runs in a pod of a ConsulCluster whose address is not private. Such a pod never uses the
/// network of its node, so the neighbouring addresses belong to pods too.
pub(crate) fn public_network() -> Option<IpNet> {
    let address = std::env::var("POD_IP").ok()?.parse().ok()?;
    of_process().and(public_network_around(address))
}

fn public_network_around(address: IpAddr) -> Option<IpNet> {
    if cidr::is_private(address) {
        return None;
    }
    let prefix = match address {
        IpAddr::V4(_) => NETWORK_PREFIX_IPV4,
        IpAddr::V6(_) => NETWORK_PREFIX_IPV6,
    };
    Some(IpNet::new(address, prefix).ok()?.trunc())
}

fn of_pod_in(role: &str, variable: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    let pod = variable("POD_NAME")?;
    let number = variable("POD_NUMBER")?;
    let name = pod.strip_suffix(&format!("-{role}-{number}"))?;
    let namespace = variable("POD_NAMESPACE").or_else(|| {
        let hosts = fs::read_to_string("/etc/hosts").ok()?;
        namespace(&hosts, &format!("{pod}.{name}-{role}."))
    })?;
    Some(format!("{namespace}/{name}"))
}

/// Finds the ConsulCluster of a DaemonSet pod. Such a pod has a random name suffix and no entry in the hosts file, so the
/// namespace comes from its first DNS search domain, `NAMESPACE.svc.DOMAIN`.
fn of_daemon_set(pod: &str, resolv_conf: &str) -> Option<String> {
    let name = pod.rsplit_once('-')?.0.strip_suffix("-client-agent")?;
    let namespace = namespace(resolv_conf, "")?;
    Some(format!("{namespace}/{name}"))
}

/// Finds the namespace of a StatefulSet pod in its hosts file, where the kubelet lists the pod as
/// `POD.SERVICE.NAMESPACE.svc.DOMAIN`.
fn namespace(hosts: &str, pod_and_service: &str) -> Option<String> {
    hosts.split_whitespace().find_map(|host| {
        let (namespace, _domain) = host.strip_prefix(pod_and_service)?.split_once(".svc")?;
        Some(namespace.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_with_a_public_address_trusts_the_network_around_it() {
        for (address, network) in [
            ("10.244.1.7", None),
            ("11.5.1.7", Some("11.4.0.0/14")),
            ("2001:db8:1:2ff::7", Some("2001:db8:1:200::/56")),
        ] {
            let found = public_network_around(address.parse().unwrap());
            assert_eq!(found, network.and_then(cidr::parse));
        }
    }

    #[test]
    fn daemon_set_pod_derives_its_cluster_from_its_name_and_resolv_conf() {
        let resolv_conf =
            "search prod.svc.cluster.local svc.cluster.local\nnameserver 10.96.0.10\n";
        let found = of_daemon_set("c-client-agent-x7k2p", resolv_conf);
        assert_eq!(found.as_deref(), Some("prod/c"));
        assert_eq!(of_daemon_set("web-x7k2p", resolv_conf), None);
    }

    #[test]
    fn namespace_is_read_from_the_hosts_file_of_the_pod() {
        let hosts = "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n\
                     10.1.0.7\tc-server-1.c-server.drill.svc.example.org\tc-server-1\n";
        let found = namespace(hosts, "c-server-1.c-server.");
        assert_eq!(found.as_deref(), Some("drill"));
        assert_eq!(namespace(hosts, "d-server-1.d-server."), None);
    }
}
