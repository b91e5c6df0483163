//! Follows the services of the catalog.
//!
//! Two blocking queries detect every change, regardless of the number of services. One query per service would exceed the 200
//! connections that an agent allows a client.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent_client::api::{catalog, health};
use futures::{StreamExt as _, TryStreamExt as _};
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::time::Instant;

use super::super::consul::{Consul, Reply, WAIT};
use operator_catalog_sync::Blocker;
use operator_catalog_sync::import::{Backend, CatalogService, Planner, Visibility};

/// The status of a failed check.
const CRITICAL: &str = "critical";
/// Maximum number of services whose instances are read concurrently.
const CONCURRENCY: usize = 8;
/// Interval for reading all instances again. This is needed because a check that flaps during a read does not appear in the list
/// of critical checks.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// Shortest pause between two reads of the catalog.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Maximum pause between two reads. The pause grows with the duration of a read, so without this cap a rate-limited read would
/// delay the next one too.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The selected services, and the state of the queries that they were read from.
#[derive(Default)]
pub(super) struct Catalog {
    pub(super) services: BTreeMap<String, CatalogService>,
    /// Whether ACLs hide any service.
    pub(super) is_filtered: bool,
    /// All visible services, in lower case.
    names: BTreeSet<String>,
    names_index: u64,
    critical_index: u64,
    critical: BTreeSet<CriticalCheck>,
    /// Pause before the next read, chosen so that a busy catalog is read about a quarter of the time.
    pause: Duration,
    /// When the instances of all services were last read.
    refreshed: Option<Instant>,
}

#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "PascalCase")]
struct CriticalCheck {
    node: String,
    #[serde(rename = "CheckID")]
    id: String,
    /// Empty for a check of the node.
    service_name: String,
}

impl Catalog {
    /// Waits for a change, for at most one blocking query, and then reads the services that it may affect.
    pub(super) async fn advance(
        &mut self,
        consul: &Consul,
        planner: &Planner,
    ) -> Result<(), Blocker> {
        tokio::time::sleep(self.pause.min(PAUSE_MAX)).await;
        let next_critical = health::state(CRITICAL).blocking(self.critical_index, WAIT);
        let (names, critical) = tokio::select! {
            names = next_names(consul, planner, self.names_index) => (Some(names?), None),
            critical = consul.execute(next_critical), if planner.needs_backends() => (None, Some(critical?)),
        };

        let began = Instant::now();
        let names = match names {
            Some(names) => names,
            None => consul.execute(catalog::services()).await?,
        };
        let mut stale = self.read_names(&names, planner)?;
        if planner.needs_backends() {
            let critical = match critical {
                Some(critical) => critical,
                None => consul.execute(health::state(CRITICAL)).await?,
            };
            stale.extend(self.read_critical(&critical)?);
            if self
                .refreshed
                .is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL)
            {
                stale.extend(self.services.keys().cloned());
                self.refreshed = Some(began);
            }
            stale.retain(|name| planner.has_usable_name(name));
            let read = futures::stream::iter(stale).map(|name| backends(consul, name));
            let read: Vec<_> = read.buffer_unordered(CONCURRENCY).try_collect().await?;
            for (name, backends, visibility) in read {
                self.services.entry(name).and_modify(|service| {
                    service.backends = backends;
                    service.visibility = visibility;
                });
            }
        }
        self.pause = (began.elapsed() * 3).max(PAUSE_MIN);
        Ok(())
    }

    /// The services among `sources` that are missing from the list only because ACLs hide them.
    pub(super) async fn find_hidden(
        &mut self,
        consul: &Consul,
        sources: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, CatalogService>, Blocker> {
        let mut hidden = BTreeMap::new();
        let began = Instant::now();
        for name in sources.difference(&self.names) {
            let request = catalog::service(name);
            let reply = consul.execute(request).await?;
            // The token may have regained its read permission since the list was read.
            let instances: Option<Vec<IgnoredAny>> = reply.json()?;
            if reply.is_filtered || instances.is_some_and(|all| !all.is_empty()) {
                let service = CatalogService {
                    visibility: Visibility::Hidden,
                    ..CatalogService::default()
                };
                hidden.insert(name.clone(), service);
            }
        }
        self.pause += began.elapsed() * 3;
        Ok(hidden)
    }

    /// Records the list of services, and returns those whose instances may have changed. The index does not say which, so after
    /// any change it returns all.
    fn read_names(
        &mut self,
        reply: &Reply,
        planner: &Planner,
    ) -> Result<BTreeSet<String>, Blocker> {
        let names: BTreeMap<String, Option<Vec<String>>> = reply.json()?;
        // Consul hides what a token may not read. Trusting an empty list would delete all Services.
        if names.is_empty() {
            return Err(Blocker::blocked(
                "TokenRefused",
                "the catalog shows no service at all, not even \"consul\": use a token with service_prefix \"\" { policy = \"read\" }",
            ));
        }

        self.is_filtered = reply.is_filtered;
        // A change of the token's permissions changes the list, but not its index.
        let visible: BTreeSet<String> =
            names.keys().map(|name| name.to_ascii_lowercase()).collect();
        if reply.index == self.names_index && reply.index != 0 && visible == self.names {
            return Ok(BTreeSet::new());
        }

        self.names = visible;
        let all = names
            .into_iter()
            .map(|(name, tags)| (name, tags.unwrap_or_default()));
        let selected = all.filter(|(name, tags)| planner.selects(name, tags));
        let service = |tags: Vec<String>| CatalogService {
            tags,
            ..CatalogService::default()
        };
        self.services = selected.map(|(name, tags)| (name, service(tags))).collect();
        self.names_index = reply.index;
        Ok(self.services.keys().cloned().collect())
    }

    /// Returns the services whose health may have changed.
    fn read_critical(&mut self, reply: &Reply) -> Result<Vec<String>, Blocker> {
        let critical = reply
            .json::<Option<BTreeSet<CriticalCheck>>>()?
            .unwrap_or_default();
        let changed = critical.symmetric_difference(&self.critical);
        let changed: BTreeSet<String> = changed
            .map(|check| check.service_name.to_lowercase())
            .collect();
        self.critical = critical;
        self.critical_index = reply.index;
        let is_affected =
            |name: &&String| changed.contains("") || changed.contains(&name.to_lowercase());
        Ok(self.services.keys().filter(is_affected).cloned().collect())
    }
}

/// Waits for a change of the services, or of their instances if the planner needs instances. Our agents end this blocking query
/// early only if service names or tags change. A changed instance is only visible in the index when the query times out, so a
/// short wait time is used if instances are needed.
async fn next_names(consul: &Consul, planner: &Planner, index: u64) -> Result<Reply, Blocker> {
    if !planner.needs_backends() {
        return consul
            .execute(catalog::services().blocking(index, WAIT))
            .await;
    }
    loop {
        let reply = consul
            .execute(catalog::services().blocking(index, "1s"))
            .await?;
        if reply.index != index || index == 0 {
            return Ok(reply);
        }
    }
}

async fn backends(
    consul: &Consul,
    name: String,
) -> Result<(String, Vec<Backend>, Visibility), Blocker> {
    let reply = consul.execute(health::service(&name)).await?;
    let visibility = if reply.is_filtered {
        Visibility::Partial
    } else {
        Visibility::Full
    };
    Ok((
        name,
        reply.json::<Option<_>>()?.unwrap_or_default(),
        visibility,
    ))
}

#[cfg(test)]
mod tests {
    use agent_testing::ScriptedServer;
    use serde_json::{from_value, json};

    use super::super::super::consul::Transport;
    use super::*;
    use operator_catalog_sync::Key;

    #[tokio::test]
    async fn blocking_queries_are_shorter_when_syncing_to_cluster_ip_services() {
        for (kind, wait) in [("ClusterIP", "wait=1s"), ("ExternalName", "wait=20s")] {
            let server = ScriptedServer::start(&[(200, "{}")]).await;
            let consul = Consul::new(Transport::Direct(
                agent_client::Client::new(&server.address).unwrap(),
            ));
            let spec = from_value(json!({"toKubernetes": {"serviceType": kind}})).unwrap();
            let planner = Planner::new(&Key::default(), &spec, "consul").unwrap();
            next_names(&consul, &planner, 6).await.unwrap();
            assert!(server.lines()[0].contains(wait), "{kind}");
        }
    }
}
