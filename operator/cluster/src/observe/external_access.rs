//! Observes the external addresses of the servers, and decides which Services they need. Pure.
//!
//! A Service is kept as long as a pod or the pod template uses its address, whatever the spec says, because the servers reach
//! each other through it.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::{ConfigMap, LoadBalancerIngress, Pod, PodSpec, Service};
use kube::ResourceExt as _;

use crate::objects::{self, Kind, Pools, replica_count};
use crate::snapshot::{KubeObjects, Snapshot};
use crate::trial::Fallback;
use crate::{names, pod_status};
use operator_api::crd::{ConsulCluster, ExternalAccess};
use operator_kube::addresses::recorded_address;
use operator_plan::observe::Addresses;
use operator_plan::plan::{Desired, MAX_SERVERS};
use operator_plan::problem::{Blocks, Problem};

type Data = BTreeMap<String, String>;

/// The load balancers of the servers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Balancers {
    /// Ordinals of the servers that need their Service.
    needed: Vec<usize>,
    /// Whether any server advertises, or will advertise, a load balancer's address in the LAN pool.
    has_lan: bool,
    /// Wanted data of the ConfigMap.
    data: Data,
    /// Services without an address.
    problems: Vec<Problem>,
    /// Why a server that is to be added has no address.
    missing_for_new: Option<String>,
}

/// Key in the ConfigMap with the UID of a pod that was started with a former address.
fn former_pod_key(ordinal: usize) -> String {
    format!("former-pod-{ordinal}")
}

fn ingress(service: &Service) -> impl Iterator<Item = &LoadBalancerIngress> {
    let status = service.status.as_ref();
    let list = status.and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    list.into_iter().flatten()
}

/// The load balancer's address. Prefers `before` if the load balancer still has it.
fn assigned(service: Option<&Service>, before: Option<IpAddr>) -> Option<IpAddr> {
    let entries = ingress(service?);
    let all: Vec<IpAddr> = entries
        .filter_map(|entry| entry.ip.as_ref()?.parse().ok())
        .collect();
    before
        .filter(|before| all.contains(before))
        .or(all.first().copied())
}

fn template(objects: &KubeObjects) -> Option<&PodSpec> {
    pod_status::template_pod(objects.servers.as_ref()?)
}

impl Balancers {
    /// Determines the load balancers' state from the cluster's Services and the current data of the ConfigMap.
    pub(crate) fn new(
        cluster: &ConsulCluster,
        objects: &KubeObjects,
        services: &[Service],
        recorded: &Data,
    ) -> Self {
        let name = cluster.name_any();
        let access = cluster.spec.external_access.as_ref();
        let wanted = access.filter(|access| access.service().is_some());
        let wanted = wanted.map(Pools::of);
        let trial = objects.servers.as_ref().and_then(Fallback::of);
        let in_former = trial.and_then(|trial| trial.balancer);
        let in_template = Pools::of_pod(template(objects));
        let replicas = objects.servers.as_ref().map_or(0, replica_count);
        let stopped = objects.hibernation().map_or(0, |record| record.servers);
        let servers = usize::try_from(cluster.spec.servers).unwrap_or(0);

        let mut found = Balancers::default();
        for ordinal in 0..MAX_SERVERS {
            let pod = objects.pod(&names::server(&name), ordinal);
            let in_pod = pod.and_then(|pod| Pools::of_pod(pod.spec.as_ref()));
            let exists = ordinal < replicas.max(stopped);
            let users = [
                if ordinal < servers || exists {
                    wanted
                } else {
                    None
                },
                if exists { in_template } else { None },
                if exists { in_former } else { None },
                in_pod,
            ];
            if users == [None; 4] {
                continue;
            }

            found.needed.push(ordinal);
            found.has_lan |= users.contains(&Some(Pools::LanAndWan));
            if wanted.is_some() {
                let service_name = names::server_pod(&name, ordinal);
                let service = services
                    .iter()
                    .find(|service| service.name_any() == service_name);
                let user = in_pod.and(pod).and_then(|pod| pod.uid());
                let advertises = in_pod.is_some() || (exists && in_template.is_some());
                let kept = if advertises {
                    recorded_address(recorded, ordinal)
                } else {
                    None
                };
                let current = assigned(service, recorded_address(recorded, ordinal));
                if current.is_none() {
                    let is_new = objects.servers.is_some() && !exists;
                    found.add_problem(&service_name, service, kept.is_some(), is_new);
                }
                // Keep the recorded address while a load balancer is being replaced, because it may get the same address again.
                if let Some(address) = current.or(kept) {
                    found.add(cluster, ordinal, address, recorded, user);
                }
            }
        }
        found
    }

    /// Records a Service without an address. If the Service is for a server that is yet to be added, it blocks no other server.
    fn add_problem(
        &mut self,
        name: &str,
        service: Option<&Service>,
        has_former: bool,
        is_new: bool,
    ) {
        let mut entries = service.into_iter().flat_map(ingress);
        let host = entries.find_map(|entry| entry.hostname.as_deref());
        let blocks = if has_former || is_new {
            Blocks::Nothing
        } else {
            Blocks::Servers
        };
        let problem = Problem::no_address(name, host, blocks);
        if is_new {
            self.missing_for_new.get_or_insert(problem.to_string());
        }
        self.problems.push(problem);
    }

    /// Records the address of a server. `user` is the UID of its pod, if the pod advertises the recorded address.
    fn add(
        &mut self,
        cluster: &ConsulCluster,
        ordinal: usize,
        address: IpAddr,
        recorded: &Data,
        user: Option<String>,
    ) {
        let before = recorded_address(recorded, ordinal);
        for pools in Pools::ALL {
            let file = pools.settings(cluster, address);
            self.data.insert(pools.file(ordinal), file);
        }
        let key = former_pod_key(ordinal);
        let has_changed = before.is_some_and(|before| before != address);
        let former = user.filter(|uid| has_changed || recorded.get(&key) == Some(uid));
        self.data.extend(former.map(|uid| (key, uid)));
    }

    /// Whether the pod of this server advertises an address that its load balancer no longer has.
    pub(crate) fn has_lost(&self, ordinal: usize, pod: &Pod) -> bool {
        let former = self.data.get(&former_pod_key(ordinal));
        former.is_some() && former == pod.metadata.uid.as_ref()
    }

    /// The Services to apply.
    pub(crate) fn services(&self, cluster: &ConsulCluster) -> Vec<Service> {
        let access = cluster.spec.external_access.as_ref();
        let Some(options) = access.and_then(ExternalAccess::service) else {
            return Vec::new();
        };
        let pools = if self.has_lan {
            Pools::LanAndWan
        } else {
            Pools::Wan
        };
        let service = |ordinal: &usize| objects::server_service(cluster, &options, *ordinal, pools);
        self.needed.iter().map(service).collect()
    }

    /// The ConfigMap with the servers' external addresses, if the spec asks for load balancers.
    pub(crate) fn config_map(&self, cluster: &ConsulCluster) -> Option<ConfigMap> {
        cluster.spec.external_access.as_ref()?.service()?;
        Some(objects::addresses(cluster, &self.data))
    }

    /// The Services and the ConfigMap that are no longer needed.
    pub(crate) fn unwanted(&self, cluster: &str) -> Vec<(Kind, String)> {
        let unused = (0..MAX_SERVERS).filter(|ordinal| !self.needed.contains(ordinal));
        let mut all: Vec<(Kind, String)> = unused
            .map(|ordinal| (Kind::Service, names::server_pod(cluster, ordinal)))
            .collect();
        if self.needed.is_empty() {
            all.push((Kind::ConfigMap, names::addresses(cluster)));
        }
        all
    }

    /// The Services without an address.
    pub(crate) fn problems(&self) -> &[Problem] {
        &self.problems
    }
}

/// Finds the servers whose advertised address is missing, lost or outdated.
pub(crate) fn addresses(
    snapshot: &Snapshot,
    desired: &Desired,
    balancers: &Balancers,
) -> Addresses {
    let mut problems = balancers.problems.iter();
    let missing = problems.find(|problem| problem.blocks.servers());
    let mut addresses = Addresses {
        missing: missing.map(ToString::to_string),
        missing_for_new: balancers.missing_for_new.clone(),
        ..Addresses::default()
    };

    let wanted = objects::advertising(template(&snapshot.objects));
    for (ordinal, pod) in snapshot.objects.server_pods(&snapshot.name) {
        let Some(slot) = desired.server_slots.get(ordinal) else {
            continue;
        };
        let answers = snapshot.answers.get(&slot.name);
        let own = answers.and_then(|answers| answers.member(&slot.name));
        let advertised = own.and_then(|own| own.address.parse::<SocketAddr>().ok());
        // The agent may already have the new address, if its container was restarted within the pod.
        let current = recorded_address(&balancers.data, ordinal);
        let is_current = advertised.is_some_and(|address| Some(address.ip()) == current);
        if balancers.has_lost(ordinal, pod) && !is_current {
            addresses.lost.push(slot.name.clone());
        } else if objects::advertising(pod.spec.as_ref()) != wanted {
            addresses.outdated.push(slot.name.clone());
        }
    }
    addresses
}

#[cfg(test)]
mod tests;
