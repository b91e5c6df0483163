//! Decides whether the primary datacenter still has the data that this one has replicated. Replication from a primary that
//! was rebuilt empty would delete the last copy of the ACLs and config entries.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::Instant;
use uuid::Uuid;

use super::{WAIT_MAX, key};
use crate::{Caller, Consistency, Error, ReadOptions, Route, Server};
use agent_ca::intermediate_validity;
use agent_config::AclReplication;
use agent_entries as entries;
use agent_gossip::affiliation::{cluster_of, restored_from};
use agent_gossip::{Member, Status};
use agent_rpc::ReplicationProblem;
use agent_state::queries::{self, AclRow, AclRows, FromAnswer, TypedQuery};
use agent_state::{
    ANONYMOUS_ACCESSOR, AclToken, Command, ConfigEntry, GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY,
    PrimaryLineage, Store, TokenFilter,
};

/// Maximum number of cluster IDs in the primary's lineage. Each rebuild of the primary adds one.
const CLUSTERS_MAX: usize = 16;

/// The cluster ID of a primary that is verified as safe to replicate from.
pub(super) struct VerifiedPrimary(Uuid);

impl VerifiedPrimary {
    /// Verifies that the primary's current cluster is safe to replicate from, and records it. Call this before reading the
    /// primary's data: a later check could approve a primary that was still empty during the reads, and was restored only
    /// afterwards.
    pub(super) async fn new(route: Route<'_>, server: &Server) -> Result<Self, ReplicationProblem> {
        let (mut found, member) = route.identify_primary().await?;
        let deadline = Instant::now() + WAIT_MAX;
        server.up_to_date(deadline).await?;
        let store = Store::clone(&server.shared.load());
        let verified = Self(found.clusters[0]);

        // If this datacenter was the primary, the stored record names this datacenter itself. Ignore such a record if the data
        // has since been restored from another cluster's snapshot.
        let record = store.primary().filter(|known| {
            known.datacenter != server.config.datacenter
                || server.consensus.restored_from().is_none()
        });
        let is_new = match record {
            // The configuration names a different primary: after a promotion, or because this datacenter was the primary.
            Some(known) if known.datacenter != found.datacenter => false,
            Some(known) if found.continues(known) => {
                add_clusters(&mut found, known.clusters.iter().copied());
                false
            }
            Some(_) => true,
            // Without a record of the primary, as after the restore of a snapshot, compare the data itself.
            None => match has_other_data(route, server, &store).await? {
                Some(is_other) => is_other,
                // The replication token cannot read the primary's data. Record nothing, so that the comparison is repeated once
                // it can.
                None => return Ok(verified),
            },
        };

        if is_new && has_replicated_data(route, &store) {
            return Err(ReplicationProblem::NewPrimary(member.addr));
        }
        if store.primary().is_none_or(|known| *known != found) {
            let command = Command::SetPrimary(Box::new(found));
            server.commit_own(command, None, deadline).await?;
        }
        Ok(verified)
    }

    /// Checks that this server is still the leader, and that the primary is still the verified cluster, so that the reads came
    /// from that cluster.
    pub(super) async fn confirm(self, route: Route<'_>, server: &Server) -> Result<(), Error> {
        if route.primary_cluster().await? == self.0 && server.leads() {
            Ok(())
        } else {
            Err(Error::NoLeader)
        }
    }
}

impl Server {
    /// Whether gossip shows a primary that is neither the recorded cluster nor restored from it.
    pub(crate) fn sees_new_primary(&self, store: &Store) -> bool {
        let name = &self.config.primary_datacenter;
        let servers = self.primary_servers();
        let known = store.primary().filter(|known| known.datacenter == *name);
        let mut clusters = servers.iter().filter_map(|server| cluster_of(&server.tags));
        known.is_some_and(|known| clusters.any(|id| !lineage(name, id, &servers).continues(known)))
    }

    fn primary_servers(&self) -> Vec<Arc<Member>> {
        let name = &self.config.primary_datacenter;
        let mut servers = self.membership.wan_members();
        servers.retain(|server| {
            server.status == Status::Alive && server.tags.get("dc") == Some(name.as_str())
        });
        servers
    }
}

impl Route<'_> {
    /// Allows this datacenter to replicate from the primary's current cluster, regardless of that cluster's data.
    ///
    /// # Errors
    /// If this is not a server of a secondary datacenter, a leader is missing, or the caller lacks `operator:write`.
    pub async fn accept_primary(self) -> Result<(), Error> {
        if !self.router.config.is_secondary() {
            let why = "this is the primary datacenter: accept the new primary on a server of each secondary datacenter";
            return Err(Error::Refused(why.to_owned()));
        }
        let (found, _) = self.identify_primary().await?;
        let command = Command::SetPrimary(Box::new(found));
        self.write(command).await.map(drop)
    }

    /// The lineage of the primary datacenter's current cluster, and one of its servers.
    async fn identify_primary(&self) -> Result<(PrimaryLineage, Arc<Member>), Error> {
        // Read gossip first: after the consistent read below, the leader has applied every restore that gossip announced.
        let servers = self.server().map_or_else(Vec::new, Server::primary_servers);
        let cluster = self.primary_cluster().await?;
        let found = lineage(&self.router.config.primary_datacenter, cluster, &servers);
        Ok((found, servers.first().ok_or(Error::Unreachable)?.clone()))
    }

    async fn primary_cluster(&self) -> Result<Uuid, Error> {
        let id = self.read_in_primary(queries::cluster_id()).await?;
        id.ok_or(Error::NoLeader)
    }

    /// Reads in the primary datacenter without a token, because a rebuilt primary knows no tokens.
    async fn read_in_primary<T: FromAnswer>(&self, query: TypedQuery<T>) -> Result<T, Error> {
        let config = &self.router.config;
        let agent = self.scope.with_caller(Caller::Agent);
        let primary = agent.for_datacenter(&config.primary_datacenter, config);
        let options = ReadOptions {
            consistency: Consistency::Consistent,
            ..ReadOptions::default()
        };
        Ok(self.with(&primary).read(query, options).await?.answer)
    }
}

/// The lineage of a cluster: its ID, and the IDs that its servers announce it was restored from.
fn lineage(datacenter: &str, cluster: Uuid, servers: &[Arc<Member>]) -> PrimaryLineage {
    let mut found = PrimaryLineage {
        datacenter: datacenter.to_owned(),
        clusters: vec![cluster],
    };
    let own = servers
        .iter()
        .filter(|server| cluster_of(&server.tags) == Some(cluster));
    add_clusters(
        &mut found,
        own.filter_map(|server| restored_from(&server.tags)),
    );
    found
}

fn add_clusters(lineage: &mut PrimaryLineage, older: impl Iterator<Item = Uuid>) {
    for id in older {
        if lineage.clusters.len() < CLUSTERS_MAX && !lineage.clusters.contains(&id) {
            lineage.clusters.push(id);
        }
    }
}

/// Whether the locally replicated data came from a cluster other than the current primary; `None` if the replication token cannot
/// read the primary's data.
async fn has_other_data(
    route: Route<'_>,
    server: &Server,
    store: &Store,
) -> Result<Option<bool>, Error> {
    let by_ca = has_other_ca(route, store).await?;
    if by_ca == Some(true) {
        return Ok(by_ca);
    }
    let compared = async {
        match has_other_acls(route, server, store).await?.or(by_ca) {
            Some(is_other) => Ok(is_other),
            // Config entries have names but no IDs, so they are the weakest evidence.
            None => has_other_entries(route, store).await,
        }
    };
    match compared.await {
        Err(Error::Denied(_)) => Ok(None),
        is_other => is_other.map(Some),
    }
}

/// Whether the active root has an intermediate certificate, which only a secondary gets.
fn has_intermediate(store: &Store) -> bool {
    let mut roots = store.ca_roots().iter();
    roots.any(|root| root.active && intermediate_validity(root).is_some())
}

/// Whether the local intermediate certificate was issued by a CA other than the primary's; `None` if there is none.
async fn has_other_ca(route: Route<'_>, store: &Store) -> Result<Option<bool>, Error> {
    if !route.router.config.connect.enabled || !has_intermediate(store) {
        return Ok(None);
    }
    let roots = route.read_in_primary(queries::ca_roots()).await?;
    // The trust domain alone proves nothing, because the configuration can set it.
    let mut own_roots = store.ca_roots().iter();
    Ok(Some(
        roots.cluster_id != store.ca_config().map(|own| own.cluster_id)
            || !own_roots.any(|own| roots.roots.iter().any(|root| root.id == own.id)),
    ))
}

/// Whether the primary has none of the replicated ACL objects; `None` if none were replicated.
async fn has_other_acls(
    route: Route<'_>,
    server: &Server,
    store: &Store,
) -> Result<Option<bool>, Error> {
    // ACLs that were bootstrapped locally are not replicated data.
    if store.acl().bootstrapped() != 0
        || !(server.config.copies_tokens() || server.resolves_in_primary())
    {
        return Ok(None);
    }

    let policies =
        has_other_rows(route, store, queries::acl_policies(), |row| Some(row.id)).await?;
    if policies == Some(false) {
        return Ok(policies);
    }
    let roles = has_other_rows(route, store, queries::acl_roles(None), |row| Some(row.id)).await?;
    if roles == Some(false) {
        return Ok(roles);
    }
    let query = queries::acl_tokens(TokenFilter::default());
    let global_id = |row: &AclToken| (!row.local).then_some(row.accessor);
    let tokens = has_other_rows(route, store, query, global_id).await?;
    Ok(tokens.or(roles).or(policies))
}

/// Whether the primary has none of the replicated ACL objects of one kind; `None` if none were replicated. `id_of` returns `None`
/// for an object that is never replicated. The objects that every cluster has do not count.
async fn has_other_rows<K: AclRow>(
    route: Route<'_>,
    store: &Store,
    query: TypedQuery<AclRows<K>>,
    id_of: fn(&K) -> Option<Uuid>,
) -> Result<Option<bool>, Error> {
    let replicated_ids = |found: AclRows<K>| -> BTreeSet<Uuid> {
        found
            .rows
            .iter()
            .filter_map(|row| id_of(row))
            .filter(|id| ![GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY, ANONYMOUS_ACCESSOR].contains(id))
            .collect()
    };
    let own = replicated_ids(store.read(&query));
    if own.is_empty() {
        return Ok(None);
    }
    let found = route.read(query, ReadOptions::default()).await?;
    Ok(Some(own.is_disjoint(&replicated_ids(found.answer))))
}

/// Whether this datacenter has replicated config entries, and the primary has none of them.
async fn has_other_entries(route: Route<'_>, store: &Store) -> Result<bool, Error> {
    let query = queries::entries(String::new());
    let mut own = entry_keys(&store.read(&query));
    // A datacenter with its own CA or ACLs is a former primary, so its config entries were not replicated.
    let has_own_ca = !store.ca_roots().is_empty() && !has_intermediate(store);
    if own.is_empty() || has_own_ca || store.acl().bootstrapped() != 0 {
        return Ok(false);
    }
    // Ignore entries with a fixed name, such as `global`. The name is the same in every cluster, and a rebuilt primary may have
    // created such an entry from its configuration.
    let is_named = |(kind, _): &(String, String)| {
        kind.parse()
            .ok()
            .and_then(entries::Kind::fixed_name)
            .is_none()
    };
    if own.iter().any(is_named) {
        own.retain(is_named);
    }
    let found = route.read(query, ReadOptions::default()).await?;
    Ok(!found.filtered && own.is_disjoint(&entry_keys(&found.answer)))
}

fn entry_keys(rows: &[Arc<ConfigEntry>]) -> BTreeSet<(String, String)> {
    rows.iter().map(|row| key(row)).collect()
}

fn has_replicated_data(route: Route<'_>, store: &Store) -> bool {
    !store.read(&queries::entries(String::new())).is_empty()
        || (route.router.config.acl_replication() != AclReplication::None
            && !store.acl().is_empty())
}
