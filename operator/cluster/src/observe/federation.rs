//! The federation, from the Secrets and the leader's answers.

use crate::snapshot::Snapshot;
use operator_plan::observe::Federation;
use operator_plan::security::RebuildState;

/// Observes the federation of a cluster. Empty if the cluster is not federated.
pub(super) fn observe(snapshot: &Snapshot) -> Federation {
    if !snapshot.is_federated() {
        return Federation::default();
    }
    let mut datacenters = snapshot.federation.datacenters.clone();
    let replication = snapshot.federation.replication.clone();
    let Some(secrets) = &snapshot.secrets.own else {
        return Federation {
            is_unprotected: true,
            datacenters,
            replication,
            ..Federation::default()
        };
    };

    // List every trusted datacenter, even if it is missing from the WAN pool.
    if let Some(datacenters) = &mut datacenters {
        for name in secrets.federation.trusted.keys() {
            datacenters.entry(name.clone()).or_default();
        }
    }

    let user = &snapshot.secrets.user;
    let export = user
        .federation
        .as_ref()
        .and_then(|export| export.as_ref().ok());
    let addresses = export.map_or(&secrets.federation.primary_addresses, |export| {
        &export.addresses
    });
    let has_own_certificates = match &user.servers {
        Some(given) => given
            .as_ref()
            .is_ok_and(|given| given.pair == secrets.server),
        None => secrets.signer.is_some() || secrets.rebuild != RebuildState::Original,
    };
    Federation {
        verified: secrets.federation.verified,
        is_unprotected: !secrets.stages.are_full(),
        primary_addresses: addresses.clone(),
        has_exported_certificates: !has_own_certificates,
        has_other_key: export.is_some_and(|export| export.has_other_key(secrets)),
        datacenters,
        replication,
    }
}
