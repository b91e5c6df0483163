//! Leaf certificates of services: this agent creates the key, the leader signs the certificate, and the agent caches it
//! until renewal. Also the leader's side: signing, and changes of the CA configuration.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::certify::AUTO_ENCRYPT_DISABLED;
use crate::{Consistency, Error, Node, ReadOptions, Route, Server};
use agent_acl::{Access, Resource};
use agent_ca::{self as ca, Leaf, SharedLeaf, Signed, Update, spiffe};
use agent_entries::Kind;
use agent_env::with_jitter;
use agent_raft::run_blocking;
use agent_rpc::{Answer, call};
use agent_state::{CaCommand, CaRoots, Command, Outcome, Store, WriteId, queries};

/// Pause after a failed renewal while the old certificate is still valid. A random time of up to the same length is added,
/// because all agents of a cluster renew at about the same time when the root has changed.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Maximum wait of a [`LeafWatch`], and so of its blocking query for the roots.
const WATCH_TIME: Duration = Duration::from_secs(300);

/// Pause of a [`LeafWatch`] after each certificate. Prevents a renewal loop while a lagging server still shows the old root.
const WATCH_PAUSE: Duration = Duration::from_secs(1);

/// Maximum number of attempts to apply one CA change. An attempt fails if another CA change is applied first.
const ATTEMPTS_MAX: usize = 5;

/// Watches the certificate of a service through its renewals.
pub struct LeafWatch {
    service: String,
    hosts: Vec<String>,
    /// The certificate's cache slot. Holding it prevents eviction.
    slot: ca::Slot,
    /// The index of the certificate that was returned last.
    pub(crate) index: u64,
}

impl LeafWatch {
    pub(crate) fn new(cache: &ca::LeafCache, service: &str, hosts: &[String]) -> Self {
        Self {
            service: service.to_owned(),
            hosts: hosts.to_vec(),
            slot: cache.slot(service, hosts),
            index: 0,
        }
    }

    /// Returns the first certificate immediately, and each later one when it has been issued. `node` needs `service:write` on the
    /// service.
    pub async fn next(&mut self, node: &Node) -> Result<SharedLeaf, Error> {
        node.need(Resource::Service, &self.service, Access::Write)
            .await?;
        if self.index > 0 {
            sleep(WATCH_PAUSE).await;
        }
        let (leaf, _) = self.wait(node.route(), WATCH_TIME).await?;
        self.index = leaf.index;
        Ok(leaf)
    }

    /// Waits up to `wait` for a certificate above `self.index`. Also returns whether it came from the cache.
    pub(crate) async fn wait(
        &self,
        route: Route<'_>,
        wait: Duration,
    ) -> Result<(SharedLeaf, bool), Error> {
        let until = Instant::now() + wait;
        // If there is no leader, do not read the roots: the read would delay even a cached certificate by `rpc_hold_timeout`.
        let mut roots = if wait.is_zero() && is_client_without_leader(route).await {
            Err(Error::NoLeader)
        } else {
            route.ca_roots(0, Duration::ZERO).await
        };
        loop {
            let (leaf, known) = self.cached_or_new_leaf(route, roots.as_ref().ok()).await?;
            let now = Instant::now();
            if leaf.index > self.index || now >= until {
                return Ok((leaf, known));
            }
            let now_ms = route.router.env.clock.unix_ms();
            let life = Duration::from_millis(leaf.renew_at_ms.saturating_sub(now_ms));
            let pause = life.min(until - now);
            match &roots {
                Ok((found, index)) if !is_due(&leaf, now_ms, Some(found)) => {
                    let index = *index;
                    tokio::select! {
                        () = sleep(pause) => {}
                        found = route.ca_roots(index, pause) => roots = found,
                    }
                    // A stopping server ends the wait early. End this wait too, because that server may answer no further read.
                    let is_unchanged = matches!(roots, Ok((_, at)) if at == index);
                    if is_unchanged && now.elapsed() < pause {
                        return Ok((leaf, known));
                    }
                }
                // The renewal has failed, or the roots are unknown.
                _ => {
                    let pause = with_jitter(RETRY_PAUSE, &*route.router.env.random);
                    sleep(pause.min(until - now)).await;
                    roots = route.ca_roots(0, Duration::ZERO).await;
                }
            }
        }
    }

    /// Returns the cached certificate, or a new one if renewal is due. If the leader signs none, a cached certificate
    /// stays in use while it is valid.
    async fn cached_or_new_leaf(
        &self,
        route: Route<'_>,
        roots: Option<&(CaRoots, u64)>,
    ) -> Result<(SharedLeaf, bool), Error> {
        let env = &route.router.env;
        let Self { service, slot, .. } = self;
        // Concurrent callers wait here and then find the new certificate in the cache.
        let mut cached = slot.lock().await;
        let now_ms = env.clock.unix_ms();
        if let Some(leaf) = &*cached
            && !is_due(leaf, now_ms, roots.map(|(roots, _)| roots))
        {
            return Ok((leaf.clone(), true));
        }
        match self.new_leaf(route, roots).await {
            Ok((private_key, signed)) => {
                let before = cached.as_ref().map_or(0, |leaf| leaf.index);
                let made_ms = env.clock.unix_ms();
                let random = env.random.next_u64();
                let leaf = Arc::new(Leaf {
                    service: service.to_owned(),
                    private_key,
                    index: signed.index.max(before + 1),
                    made_ms,
                    renew_at_ms: ca::renewal_time(made_ms, signed.valid_before_ms, random),
                    signed,
                });
                *cached = Some(leaf.clone());
                Ok((leaf, false))
            }
            Err(error) => match &*cached {
                Some(leaf) if leaf.signed.valid_before_ms > now_ms => {
                    tracing::debug!(target: "connect", "failed to renew the certificate of {service}, keeping the current one: {error}");
                    Ok((leaf.clone(), true))
                }
                _ => Err(error),
            },
        }
    }

    async fn new_leaf(
        &self,
        route: Route<'_>,
        roots: Option<&(CaRoots, u64)>,
    ) -> Result<(String, Signed), Error> {
        let fresh;
        let roots = match roots {
            Some((roots, _)) if roots.active().is_some() => roots,
            // The server that was asked may have just started, and not know the roots yet.
            _ => {
                let reply = route
                    .read(queries::ca_roots(), ReadOptions::default())
                    .await?;
                fresh = reply.answer;
                &fresh
            }
        };
        let Some(cluster_id) = roots.active().and(roots.cluster_id) else {
            return Err(ca::Error::Uninitialized.into());
        };
        let domain = spiffe::trust_domain(cluster_id);
        let name = spiffe::of_service(&domain, &route.router.config.datacenter, &self.service);
        let requested = ca::request_of_agent(&name, &self.hosts, &[])?;
        Ok((requested.private_key, route.sign_csr(requested.csr).await?))
    }
}

impl Route<'_> {
    /// Reads the CA roots from any server once their index is above `min_index`, and returns them with that index.
    pub async fn ca_roots(self, min_index: u64, wait: Duration) -> Result<(CaRoots, u64), Error> {
        let options = ReadOptions {
            consistency: Consistency::Stale,
            min_index,
            wait,
            max_stale: None,
        };
        let reply = self.read(queries::ca_roots(), options).await?;
        Ok((reply.answer, reply.index))
    }

    /// Asks the leader to sign a certificate request (PKCS #10, DER), with the permissions of this route.
    pub async fn sign_csr(self, csr: Vec<u8>) -> Result<Signed, Error> {
        self.call(call::SignLeaf { csr: csr.into() }).await
    }
}

/// Whether a service is a gateway for clients outside the mesh.
fn has_ingress_entry(store: &Store, service: &str) -> bool {
    [Kind::IngressGateway, Kind::ApiGateway]
        .into_iter()
        .any(|kind| store.entry(kind.as_str(), service).is_some())
}

/// Whether this is a client agent whose cache cannot refresh the CA roots.
async fn is_client_without_leader(route: Route<'_>) -> bool {
    let options = ReadOptions::default();
    let cache = Some(crate::CacheControl::default());
    !route.router.config.server
        && route
            .find(queries::ca_roots().query(), &options, cache)
            .await
            .is_ok_and(|found| !found.known_leader)
}

fn is_due(leaf: &Leaf, now_ms: u64, roots: Option<&CaRoots>) -> bool {
    let active = roots.and_then(CaRoots::active);
    ca::needs_renewal(leaf, now_ms, active.map(|root| root.id.as_str()))
}

impl Server {
    /// Signs the certificate of a service or client agent, as the leader.
    pub(crate) async fn sign_leaf(&self, csr: &[u8]) -> Result<Answer, Error> {
        if !self.config.connect.enabled {
            return Err(ca::Error::Disabled.into());
        }
        let store = self.shared.load();
        let config = self.config.clone();
        let env = &self.env;
        let subject = ca::subject_of(csr);
        let of_agent = matches!(subject, Some(ca::Subject::Agent(_)));
        if of_agent && !config.auto_encrypt.allow_tls {
            return Err(Error::Refused(AUTO_ENCRYPT_DISABLED.to_owned()));
        }
        let is_ingress =
            matches!(&subject, Some(ca::Subject::Service(name)) if has_ingress_entry(&store, name));

        let settings = ca::current(&store)?;
        let _permit = self.leader.csr_limit.acquire(&settings).await?;
        let by = (env.clock.unix_ms(), env.random.next_u64());
        let csr = csr.to_vec();
        let signed = run_blocking(env.disk.wants_threads(), move || {
            let place = ca::SigningScope {
                is_ingress,
                datacenter: &config.datacenter,
                domain: config.domain.trim_end_matches('.'),
            };
            ca::sign_with(&store, &settings, &csr, place, by)
        });
        let signed = signed.await.map_err(|_| Error::ShuttingDown)??;
        Ok(Answer::Signed(Box::new(signed)))
    }

    /// Signs the intermediate certificate of a secondary datacenter, as the leader of the primary one.
    pub(crate) async fn sign_intermediate(&self, csr: &[u8]) -> Result<Answer, Error> {
        if !self.config.connect.enabled {
            return Err(ca::Error::Disabled.into());
        }
        let store = self.shared.load();
        let settings = ca::current(&store)?;
        let _permit = self.leader.csr_limit.acquire(&settings).await?;
        let env = &self.env;
        let by = (env.clock.unix_ms(), env.random.next_u64());
        let csr = csr.to_vec();
        let signed = run_blocking(env.disk.wants_threads(), move || {
            ca::secondary::sign_intermediate(&store, &settings, &csr, by)
        });
        let signed = signed.await.map_err(|_| Error::ShuttingDown)??;
        tracing::info!(target: "connect", "signed the intermediate certificate of another datacenter: serial={}", signed.serial_number);
        Ok(Answer::Signed(Box::new(signed)))
    }

    /// Changes the configuration of the certificate authority, as the leader.
    pub(crate) async fn set_ca(
        &self,
        update: &Update,
        write: Option<WriteId>,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        if !self.config.connect.enabled {
            return Err(ca::Error::Disabled.into());
        }
        for _ in 0..ATTEMPTS_MAX {
            self.up_to_date(deadline).await?;
            let store = self.shared.load();
            let update = update.clone();
            let before = store.ca_roots().first().map(|root| root.id.clone());
            let env = self.env.clone();
            let is_secondary = self.config.is_secondary();
            let change = run_blocking(env.disk.wants_threads(), move || {
                if is_secondary {
                    ca::change_secondary(&store, &update)
                } else {
                    ca::change(&store, &update, env.clock.unix_ms(), &*env.random)
                }
            });
            let Some((step, unknown)) = change.await.map_err(|_| Error::ShuttingDown)?? else {
                return Ok(Answer::Applied(Outcome::Bool(false)));
            };

            let CaCommand::Set { roots, .. } = &step;
            let after = roots.first().map(|root| root.id.clone());
            let committed = self.commit_own(Command::Ca(step), write, deadline);
            if committed.await? != Outcome::Bool(true) {
                continue;
            }

            for name in unknown {
                tracing::warn!(target: "connect", "{name} of the CA configuration has no effect here: this version does not support it");
            }
            if before == after {
                tracing::info!(target: "connect", "CA provider config updated")
            } else {
                tracing::info!(target: "connect", "CA rotated to new root under provider: provider=consul");
            }
            return Ok(Answer::Applied(Outcome::Bool(true)));
        }
        Err(Error::Busy)
    }
}
