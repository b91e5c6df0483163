//! Preflight checks, which `operator local up` runs before it starts or changes agents.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::path::Path;
use std::time::{Duration, Instant};

use agent_encryption::PrivateKeys;
use anyhow::{Result, anyhow, bail};

use operator_api::crd::{ConsulCluster, validate_local, warnings, warnings_local};
use operator_api::names::GRPC_PORT;
use operator_local::process::Identity;
use operator_local::{Local, Tokens, desired_state};
use operator_plan::agent_config::splits_gossip;
use operator_plan::plan::Desired;

/// How long to retry binding an address that is in use before the start fails. The kernel takes a moment to release the address
/// of a killed agent.
const ADDRESS_TIME_MAX: Duration = Duration::from_secs(1);
/// Interval between attempts to bind an address that is in use.
const ADDRESS_INTERVAL: Duration = Duration::from_millis(10);
/// Ports of a server: RPC, LAN gossip, WAN gossip and HTTP.
const PORTS: [u16; 4] = [8300, 8301, 8302, 8500];

/// Prints the warnings about the spec.
pub(super) fn warn(cluster: &ConsulCluster) {
    for warning in [warnings(&cluster.spec), warnings_local(&cluster.spec)].concat() {
        eprintln!("warning: {warning}");
    }
}

/// Reads the cluster file. Fails if the operator would lack the tokens to query the agents, or if the spec relies on a feature
/// that only works on Kubernetes.
pub(super) fn read_cluster(path: &Path) -> Result<ConsulCluster> {
    let cluster = crate::cli::read_cluster(path)?;
    if let Some(from) = cluster.spec.copies_from() {
        bail!(
            "{}: spec.bootstrap.from only works on Kubernetes: remove it, and copy the data with `agent migrate -from {} -to URL` when the cluster is steady",
            path.display(),
            from.address
        );
    }
    validate_local(&cluster.spec).map_err(|invalid| anyhow!("{}: {invalid}", path.display()))?;
    Tokens::read(&cluster.spec).map_err(|missing| anyhow!("{}: {missing}", path.display()))?;
    Ok(cluster)
}

/// The resource of the last run, unless it relies on a feature that only works on Kubernetes.
pub(super) fn resumed_cluster(before: &Local) -> Result<ConsulCluster> {
    let cluster = before.cluster();
    validate_local(&cluster.spec).map_err(|invalid| {
        anyhow!("{invalid}; then pass the corrected file instead of --resume")
    })?;
    Ok(cluster.clone())
}

/// Checks that the operator and the agents can still communicate during a rolling restart.
pub(super) fn check_rolling_change(before: &ConsulCluster, now: &ConsulCluster) -> Result<()> {
    if splits_gossip(&before.spec, &now.spec) {
        bail!(
            "spec.config.encrypt: a restarted server could not gossip with the running ones; run `operator local down` first, or add the key with encrypt_verify_incoming and encrypt_verify_outgoing set to false"
        );
    }
    Ok(Tokens::check_change(&before.spec, &now.spec)?)
}

/// Checks the fields that cannot change. The CRD has the same rules for the API server.
pub(super) fn check_change(before: &ConsulCluster, now: &ConsulCluster) -> Result<()> {
    let old = &before.spec;
    let new = &now.spec;
    let awaits_restore = super::snapshot::restore_file(before).is_some();
    let is_source_valid =
        awaits_restore || new.restore_from.is_none() || old.restore_from == new.restore_from;
    let fields = [
        ("metadata.name", before.metadata.name == now.metadata.name),
        ("spec.datacenter", old.datacenter == new.datacenter),
        ("spec.domain", old.domain == new.domain),
        ("spec.nodePrefix", old.node_prefix == new.node_prefix),
        ("spec.restoreFrom", is_source_valid),
    ];
    if let Some((field, _)) = fields.iter().find(|(_, same)| !same) {
        bail!("{field} cannot change");
    }
    let from = old.servers;
    let to = new.servers;
    if (from - to).abs() > 2 {
        bail!("spec.servers changes by at most two at a time, not from {from} to {to}");
    }
    Ok(())
}

/// Checks the prerequisites of a new cluster. Runs before the directory is created, so that a failure leaves nothing behind.
pub(super) fn check_new(
    cluster: &ConsulCluster,
    base: Ipv4Addr,
    keys: Option<&PrivateKeys>,
) -> Result<()> {
    super::snapshot::check_restore_file(cluster, keys)?;
    let desired = desired_state(cluster, base);
    wait_for_addresses(|| address_in_use(cluster, &desired, &BTreeMap::new()))
}

/// Fails if the address of a stopped agent is already in use.
pub(super) fn check_addresses(local: &mut Local) -> Result<()> {
    wait_for_addresses(|| {
        let running = local.running();
        address_in_use(local.cluster(), local.desired(), &running)
    })
}

/// An address that an agent needs and cannot bind.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot use {address} for {agent}: {error}; stop the process that uses it, or choose other addresses with --bind-base"
)]
struct AddressInUse {
    agent: String,
    address: SocketAddrV4,
    error: std::io::Error,
}

fn wait_for_addresses(mut probe: impl FnMut() -> Option<AddressInUse>) -> Result<()> {
    let since = Instant::now();
    while let Some(in_use) = probe() {
        if since.elapsed() > ADDRESS_TIME_MAX {
            return Err(in_use.into());
        }
        std::thread::sleep(ADDRESS_INTERVAL);
    }
    Ok(())
}

fn address_in_use(
    cluster: &ConsulCluster,
    desired: &Desired,
    running: &BTreeMap<String, Identity>,
) -> Option<AddressInUse> {
    let grpc = cluster.spec.has_mesh().then_some(GRPC_PORT);
    let slots = desired.wanted().iter().chain(&desired.client_slots);
    let needed = slots.filter(|slot| !running.contains_key(&slot.name));
    needed
        .filter_map(|slot| Some((slot, slot.address.parse::<Ipv4Addr>().ok()?)))
        .find_map(|(slot, ip)| {
            PORTS.into_iter().chain(grpc).find_map(|port| {
                let address = SocketAddrV4::new(ip, port);
                let error = TcpListener::bind(address).err()?;
                let agent = slot.name.clone();
                Some(AddressInUse {
                    agent,
                    address,
                    error,
                })
            })
        })
}
