//! Resolvers: redirects, subsets and failover of a target.

use std::time::Duration;

use indexmap::IndexSet;

use super::compiler::{Compiler, or};
use super::{Error, FAILOVER_BYTES, FailoverTargets, Node, NodeType, Resolver, Target, sni};
use crate::model::{Block, BlockFields as _, Failover, Nanos, ServiceResolver, Subset, is_default};

/// Default connect timeout. Source: Consul.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Names a target. As an argument of [`TargetRef::rewritten`], an empty field is one that stays.
#[derive(Clone, Copy, Default)]
pub(super) struct TargetRef<'a> {
    pub(super) service: &'a str,
    subset: &'a str,
    datacenter: &'a str,
    peer: &'a str,
}

impl<'a> TargetRef<'a> {
    pub(super) fn local(service: &'a str, subset: &'a str) -> Self {
        Self {
            service,
            subset,
            ..Self::default()
        }
    }

    /// This target, overridden by the fields that are set in `to`.
    fn rewritten(self, to: Self) -> Self {
        let service = or(to.service, self.service);
        // A subset belongs to one service.
        let subset = if service == self.service {
            self.subset
        } else {
            ""
        };
        Self {
            service,
            subset: or(to.subset, subset),
            datacenter: or(to.datacenter, self.datacenter),
            peer: to.peer,
        }
    }

    fn id(self) -> String {
        let Self {
            service,
            datacenter,
            ..
        } = self;
        match (self.peer, self.subset) {
            ("", "") => [service, ".default.default.", datacenter].concat(),
            ("", subset) => [subset, ".", service, ".default.default.", datacenter].concat(),
            (peer, _) => [service, ".default.default.external.", peer].concat(),
        }
    }
}

/// The target at the end of all redirects.
struct Resolved<'a> {
    id: String,
    /// The target with its entry; `None` if it already has a resolver node.
    new: Option<(TargetRef<'a>, &'a ServiceResolver)>,
}

fn resolver_key(target: &str) -> String {
    ["resolver:", target].concat()
}

impl<'a> Compiler<'a> {
    /// The ID of a target, and the target that has it. Names may contain dots, so two targets can have one ID: the first wins.
    pub(super) fn identify(&mut self, mut to: TargetRef<'a>) -> (String, TargetRef<'a>) {
        to.datacenter = match to.peer {
            "" => or(to.datacenter, &self.request.datacenter),
            _ => "",
        };
        let id = to.id();
        let first = *self.spellings.entry(id.clone()).or_insert(to);
        (id, first)
    }

    /// Creates the resolver node for a local service, and returns its key.
    pub(super) fn resolver(&mut self, service: &'a str, subset: &'a str) -> Result<String, Error> {
        let Resolved { id, new } = self.resolve(TargetRef::local(service, subset))?;
        let key = resolver_key(&id);
        let Some((to, entry)) = new else {
            return Ok(key);
        };

        let node = Node {
            r#type: NodeType::Resolver,
            name: id.clone(),
            resolver: Block::from(Resolver {
                connect_timeout: self.connect_timeout(entry),
                default: has_no_settings(entry),
                request_timeout: entry.request_timeout,
                target: id.clone(),
                failover: Block::default(),
            }),
            load_balancer: entry.load_balancer.clone(),
            ..Node::default()
        };
        // Insert the node before resolving its failover targets, which may lead back to it.
        self.nodes.insert(key.clone(), node);
        if let Some(failover) = entry
            .failover
            .get(to.subset)
            .or_else(|| entry.failover.get("*"))
        {
            let failover = self.failover(&id, to, failover)?;
            if let Some(resolver) = self
                .nodes
                .get_mut(&key)
                .and_then(|node| node.resolver.get_mut())
            {
                resolver.failover = failover;
            }
        }
        Ok(key)
    }

    /// Follows redirects and default subsets, and adds the final target to the chain.
    fn resolve(&mut self, first: TargetRef<'a>) -> Result<Resolved<'a>, Error> {
        let (mut id, mut to) = self.identify(first);
        let mut passed = IndexSet::new();
        let entry = loop {
            if self.nodes.contains_key(&resolver_key(&id)) {
                return Ok(Resolved { id, new: None });
            }
            if to.peer.is_empty() {
                self.record_protocol(to.service)?;
            }
            if passed.contains(&id) {
                let targets = passed.into_iter().chain([id]).collect();
                return Err(Error::CircularRedirect { targets });
            }

            let entry = self
                .found
                .get(to.service)
                .unwrap_or(ServiceResolver::unset());
            let Some(next) = self.next_target(&id, to, entry) else {
                break entry;
            };
            passed.insert(id);
            (id, to) = next;
        };

        let subset = entry.subsets.get(to.subset);
        if !to.subset.is_empty() && subset.is_none() {
            return Err(Error::UnknownSubset {
                service: to.service.to_owned(),
                subset: to.subset.to_owned(),
            });
        }
        let target = self.target(id.clone(), to, entry, subset.cloned().unwrap_or_default())?;
        self.targets.insert(id.clone(), target);
        Ok(Resolved {
            id,
            new: Some((to, entry)),
        })
    }

    /// The target that a redirect or the default subset leads to.
    fn next_target(
        &mut self,
        id: &str,
        to: TargetRef<'a>,
        entry: &'a ServiceResolver,
    ) -> Option<(String, TargetRef<'a>)> {
        if let Some(redirect) = entry.redirect.get() {
            let next = self.identify(to.rewritten(TargetRef {
                service: &redirect.service,
                subset: &redirect.service_subset,
                datacenter: &redirect.datacenter,
                peer: &redirect.peer,
            }));
            if next.0 != id {
                return Some(next);
            }
        }
        if !to.subset.is_empty() || entry.default_subset.is_empty() {
            return None;
        }
        Some(self.identify(to.rewritten(TargetRef::local("", &entry.default_subset))))
    }

    fn connect_timeout(&mut self, entry: &ServiceResolver) -> Nanos {
        let own = entry.connect_timeout.get().unwrap_or(CONNECT_TIMEOUT);
        let asked = self.request.connect_timeout;
        if asked.is_zero() || asked == own {
            return own.into();
        }
        self.customized.connect_timeout = true;
        asked.into()
    }

    /// Describes a target from the config entries.
    fn target(
        &mut self,
        id: String,
        to: TargetRef<'_>,
        entry: &ServiceResolver,
        subset: Subset,
    ) -> Result<Target, Error> {
        // Only a peer knows the SNI of its services.
        let name = match to.peer {
            "" => sni(to.service, to.subset, to.datacenter, self.trust_domain),
            _ => String::new(),
        };
        let mut target = Target {
            connect_timeout: self.connect_timeout(entry),
            id,
            service: to.service.to_owned(),
            service_subset: to.subset.to_owned(),
            datacenter: to.datacenter.to_owned(),
            peer: to.peer.to_owned(),
            subset,
            sni: name.clone(),
            name,
            ..Target::default()
        };

        let defaults = self.defaults(to.service);
        if !defaults.external_sni.is_empty() {
            check_external(to.service, entry)?;
            // Mesh gateways do not handle external services.
            target.external = true;
            target.sni.clone_from(&defaults.external_sni);
            return Ok(target);
        }

        let own = or(&defaults.mesh_gateway.mode, &self.global.mesh_gateway.mode);
        let mode = or(&self.request.mesh_gateway, own);
        self.customized.mesh_gateway |= mode != own;
        target.mesh_gateway.mode = mode.to_owned();
        target.transparent_proxy.dialed_directly = defaults.transparent_proxy.dialed_directly
            || self.global.transparent_proxy.dialed_directly;
        Ok(target)
    }

    /// Resolves the failover targets of the target `id`.
    fn failover(
        &mut self,
        id: &str,
        to: TargetRef<'a>,
        failover: &'a Failover,
    ) -> Result<Block<FailoverTargets>, Error> {
        let mut targets = Vec::new();
        for other in alternatives(failover) {
            let (other_id, other) = self.identify(to.rewritten(other));
            let mut bytes = other_id.len();
            // A target is not its own failover.
            if other_id != id {
                let target = self.resolve(other)?.id;
                let subset = self.targets.get(&target).map(|target| &target.subset);
                bytes = bytes.max(target.len()) + subset.map_or(0, |subset| subset.filter.len());
                targets.push(target);
            }
            self.failovers_left = self
                .failovers_left
                .checked_sub(1 + bytes / FAILOVER_BYTES)
                .ok_or_else(|| Error::TooManyFailovers {
                    chain: self.request.service.clone(),
                    service: to.service.to_owned(),
                })?;
        }
        if targets.is_empty() {
            return Ok(Block::default());
        }
        let policy = if failover.policy.mode.is_empty() {
            self.global.failover_policy.clone()
        } else {
            failover.policy.clone()
        };
        Ok(FailoverTargets { targets, policy }.into())
    }
}

/// The targets that a failover names. `Datacenters` overrules `Targets`.
fn alternatives(failover: &Failover) -> Vec<TargetRef<'_>> {
    let own = TargetRef::local(&failover.service, &failover.service_subset);
    if !failover.datacenters.is_empty() {
        let datacenters = failover.datacenters.iter();
        return datacenters
            .map(|datacenter| TargetRef { datacenter, ..own })
            .collect();
    }
    if failover.targets.is_empty() {
        return vec![own];
    }
    let targets = failover.targets.iter().map(|target| TargetRef {
        service: &target.service,
        subset: &target.service_subset,
        datacenter: &target.datacenter,
        peer: &target.peer,
    });
    targets.collect()
}

fn has_no_settings(entry: &ServiceResolver) -> bool {
    entry.default_subset.is_empty()
        && entry.subsets.is_empty()
        && entry.failover.is_empty()
        && !entry.redirect.is_set()
        && !entry.load_balancer.is_set()
        && is_default(&entry.connect_timeout)
        && is_default(&entry.request_timeout)
}

/// Refuses the settings that a service with an `ExternalSNI` cannot have.
fn check_external(service: &str, entry: &ServiceResolver) -> Result<(), Error> {
    let setting = if entry.redirect.is_set() {
        "redirects"
    } else if !entry.subsets.is_empty() {
        "subsets"
    } else if !entry.failover.is_empty() {
        "failover"
    } else {
        return Ok(());
    };
    Err(Error::ExternalServiceSetting {
        service: service.to_owned(),
        setting,
    })
}
