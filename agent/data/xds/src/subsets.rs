//! The service subsets that a gateway serves. Downstream proxies learn of a subset's removal with some delay, so the gateway
//! keeps serving it for a grace period.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::config::Builder;
use agent_entries::model::{ServiceResolver, Subset};

/// How long a gateway serves a removed subset. Calling proxies normally catch up within a second.
const GRACE_PERIOD: Duration = Duration::from_secs(15);

/// Subsets by service and name. A removed subset also has the end of its grace period, relative to an arbitrary fixed epoch.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Subsets(BTreeMap<(String, String), (Subset, Option<Duration>)>);

impl Subsets {
    /// Records the subsets of a new configuration, and starts the grace period of the subsets that it no longer has.
    pub fn advance(&mut self, current: Self, now: Duration) {
        for (_, end) in self.0.values_mut() {
            end.get_or_insert(now + GRACE_PERIOD);
        }
        self.0.extend(current.0);
    }

    /// Removes the subsets whose grace period has ended. Returns whether there were any.
    pub fn expire(&mut self, now: Duration) -> bool {
        let before = self.0.len();
        self.0.retain(|_, (_, end)| end.is_none_or(|end| end > now));
        self.0.len() < before
    }

    /// When the next grace period ends.
    pub fn next_expiry(&self) -> Option<Duration> {
        self.0.values().filter_map(|(_, end)| *end).min()
    }
}

impl Builder<'_> {
    /// Returns an unnamed subset for all instances of a service, plus its current and recently removed subsets.
    pub(crate) fn served_subsets(
        &mut self,
        service: &str,
        resolver: &ServiceResolver,
    ) -> BTreeMap<String, Subset> {
        let recent = self
            .recent_subsets
            .0
            .range((service.to_owned(), String::new())..);
        let mut all: BTreeMap<_, _> = recent
            .take_while(|((of, _), _)| of == service)
            .map(|((_, name), (subset, _))| (name.clone(), subset.clone()))
            .collect();
        all.insert(String::new(), Subset::default());
        for (name, subset) in resolver.subsets.iter() {
            all.insert(name.clone(), subset.clone());
            if !name.is_empty() {
                let key = (service.to_owned(), name.clone());
                self.subsets.0.insert(key, (subset.clone(), None));
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::tests::{World, gateway};
    use crate::{Encoder, Kind};

    #[test]
    fn a_gateway_serves_a_removed_subset_for_the_grace_period() {
        let mut world = World::default();
        let resolver =
            |subsets| json!({"Kind": "service-resolver", "Name": "bank", "Subsets": subsets});
        world.entry(
            json!({"Kind": "terminating-gateway", "Name": "exit", "Services": [{"Name": "bank"}]}),
        );
        let exit = gateway("terminating-gateway", "exit", json!({}));
        let clusters = |world: &mut World, now: Duration| {
            world.recent_subsets.expire(now);
            let config = world.build(&exit, &Encoder::default()).0.config.unwrap();
            world.recent_subsets.advance(config.subsets, now);
            config
                .resources
                .iter()
                .filter(|resource| resource.kind == Kind::Cluster)
                .count()
        };
        world.entry(resolver(json!({"v1": {"OnlyPassing": true}})));
        assert_eq!(clusters(&mut world, Duration::ZERO), 2);
        world.entry(resolver(json!({})));
        assert_eq!(clusters(&mut world, GRACE_PERIOD), 2);
        assert_eq!(clusters(&mut world, GRACE_PERIOD * 3 / 2), 2);
        assert_eq!(world.recent_subsets.next_expiry(), Some(GRACE_PERIOD * 2));
        assert_eq!(clusters(&mut world, GRACE_PERIOD * 2), 1);
    }
}
