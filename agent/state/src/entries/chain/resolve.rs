//! Resolvers: redirects, subsets and failover of a target.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::{Compiler, Error, Failover, Node, Resolver, TargetRef, resolver_key};
use crate::entries::validation::{list, text};

/// Default connect timeout. Source: Consul.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

impl Compiler<'_> {
    /// Follows redirects and default subsets, and returns the ID of the final target. Also creates that target's resolver node,
    /// unless `for_failover` is set.
    pub(super) fn resolve(&mut self, mut id: String, for_failover: bool) -> Result<String, Error> {
        let mut passed = BTreeSet::new();
        let mut order = Vec::new();
        let (entry, to) = loop {
            if self.nodes.contains_key(&resolver_key(&id)) {
                return Ok(id);
            }
            let to = self.targets[&id].to.clone();
            if to.peer.is_empty() {
                self.record_protocol(&to.service)?;
            }
            let entry = self.found.find("service-resolver", &to.service);
            let entry = entry.unwrap_or_default();
            order.push(id.clone());
            if !passed.insert(id.clone()) {
                return Err(Error::CircularRedirect { targets: order });
            }
            if let Some(redirect) = entry.get("Redirect") {
                let next = self.rewrite(&to, TargetRef::of(redirect));
                if next != id {
                    id = next;
                    continue;
                }
            }
            let default_subset = text(&entry, "DefaultSubset");
            if to.subset.is_empty() && !default_subset.is_empty() {
                let subset = default_subset.to_owned();
                let next = TargetRef {
                    subset,
                    ..TargetRef::default()
                };
                id = self.rewrite(&to, next);
                continue;
            }
            break (entry, to);
        };

        let subset = entry.get("Subsets").and_then(|all| all.get(&to.subset));
        if !to.subset.is_empty() && subset.is_none() {
            return Err(Error::UnknownSubset {
                service: to.service,
                subset: to.subset,
            });
        }
        let subset = subset.cloned();
        let node = self.resolver(&id, &to, &entry, subset)?;
        self.retained.insert(id.clone());
        if for_failover {
            return Ok(id);
        }

        // Insert the node before resolving its failover targets, which may lead back to it.
        let key = resolver_key(&id);
        self.nodes.insert(key.clone(), Node::Resolver(node));
        let failover = self.failover(&id, &to, &entry)?;
        if let Some(Node::Resolver(node)) = self.nodes.get_mut(&key) {
            node.failover = failover;
        }
        Ok(id)
    }

    /// Creates the resolver node of a target and sets the target's properties.
    fn resolver(
        &mut self,
        id: &str,
        to: &TargetRef,
        entry: &Value,
        subset: Option<Value>,
    ) -> Result<Box<Resolver>, Error> {
        let asked = self.request.connect_timeout;
        let mut connect_timeout = match time(entry, "ConnectTimeout") {
            Duration::ZERO => CONNECT_TIMEOUT,
            time => time,
        };
        if !asked.is_zero() && asked != connect_timeout {
            connect_timeout = asked;
            self.customized.connect_timeout = true;
        }
        self.describe(id, to, entry, subset, connect_timeout)?;
        const SETTINGS: [&str; 7] = [
            "DefaultSubset",
            "Subsets",
            "Redirect",
            "Failover",
            "ConnectTimeout",
            "RequestTimeout",
            "LoadBalancer",
        ];
        Ok(Box::new(Resolver {
            is_default: SETTINGS.iter().all(|name| entry.get(name).is_none()),
            connect_timeout,
            request_timeout_nanos: signed_nanos(text(entry, "RequestTimeout")),
            target: id.to_owned(),
            failover: None,
            balancer: entry.get("LoadBalancer").cloned(),
        }))
    }

    /// Sets the properties of a target from the config entries.
    fn describe(
        &mut self,
        id: &str,
        to: &TargetRef,
        entry: &Value,
        subset: Option<Value>,
        connect_timeout: Duration,
    ) -> Result<(), Error> {
        let defaults = self.defaults(&to.service).cloned().unwrap_or_default();
        let sni = text(&defaults, "ExternalSNI").to_owned();
        if !sni.is_empty() {
            let forbidden = [
                ("Redirect", "redirects"),
                ("Subsets", "subsets"),
                ("Failover", "failover"),
            ];
            if let Some((_, what)) = forbidden.iter().find(|(name, _)| entry.get(name).is_some()) {
                return Err(Error::ExternalServiceSetting {
                    service: to.service.clone(),
                    setting: what,
                });
            }
        }

        let gateway = |of: &Value| {
            let mode = of.pointer("/MeshGateway/Mode").and_then(Value::as_str);
            mode.unwrap_or_default().to_owned()
        };
        let direct = |of: &Value| {
            let direct = of.pointer("/TransparentProxy/DialedDirectly");
            direct.and_then(Value::as_bool).unwrap_or_default()
        };
        let mut mesh_gateway = match gateway(&defaults) {
            mode if mode.is_empty() => gateway(&self.global),
            mode => mode,
        };
        let dialed_directly = direct(&defaults) || direct(&self.global);
        let asked = &self.request.mesh_gateway;
        let is_external = !sni.is_empty();
        if !asked.is_empty() && *asked != mesh_gateway && !is_external {
            mesh_gateway.clone_from(asked);
            self.customized.mesh_gateway = true;
        }

        if let Some(target) = self.targets.get_mut(id) {
            target.connect_timeout = connect_timeout;
            target.subset = subset;
            target.external = is_external;
            if is_external {
                // Mesh gateways do not handle external services.
                target.sni = sni;
            } else {
                target.mesh_gateway = mesh_gateway;
                target.dialed_directly = dialed_directly;
            }
        }
        Ok(())
    }

    /// The failover targets of a resolver.
    fn failover(
        &mut self,
        id: &str,
        to: &TargetRef,
        entry: &Value,
    ) -> Result<Option<Failover>, Error> {
        let all = entry.get("Failover").unwrap_or(&Value::Null);
        let Some(failover) = all.get(&to.subset).or_else(|| all.get("*")) else {
            return Ok(None);
        };
        let datacenters = list(failover, "Datacenters").iter();
        let mut others: Vec<TargetRef> = datacenters
            .map(|datacenter| TargetRef {
                datacenter: datacenter.as_str().unwrap_or_default().to_owned(),
                ..TargetRef::of(failover)
            })
            .collect();
        if others.is_empty() {
            others = list(failover, "Targets")
                .iter()
                .map(TargetRef::of)
                .collect();
        }
        if others.is_empty() {
            others.push(TargetRef::of(failover));
        }

        let mut targets = Vec::new();
        for other in others {
            let other = self.rewrite(to, other);
            // A target is not its own failover.
            if other != id {
                targets.push(self.resolve(other, true)?);
            }
        }
        if targets.is_empty() {
            return Ok(None);
        }
        let has_mode = |policy: &&Value| !text(policy, "Mode").is_empty();
        let policy = failover.get("Policy").filter(has_mode);
        let policy = policy.or_else(|| self.global.get("FailoverPolicy"));
        let policy = policy.cloned();
        Ok(Some(Failover { targets, policy }))
    }
}

fn time(entry: &Value, name: &str) -> Duration {
    agent_types::duration::parse(text(entry, name)).unwrap_or_default()
}

fn signed_nanos(text: &str) -> i64 {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let time = agent_types::duration::parse(text).unwrap_or_default();
    sign * i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}
