//! Names the places in a config entry that warnings refer to, such as `Routes[0].Destination`.

use agent_entries::model::{
    Failover, Filters, HttpRoute, HttpService, IngressGateway, IngressService, Permission,
    ServiceIntentions, ServiceResolver, Upstream, UpstreamConfig,
};

/// A block of an entry, with its path.
pub(super) type Placed<'a, T> = (String, &'a T);

/// The items of the list at `path`.
pub(super) fn items<'a, T>(path: &str, list: &'a [T]) -> Vec<Placed<'a, T>> {
    let numbered = list.iter().enumerate();
    numbered
        .map(|(at, item)| (format!("{path}[{at}]"), item))
        .collect()
}

/// The items of the list `name` in each of these blocks.
pub(super) fn items_in<'a, B, T>(
    blocks: &[Placed<'a, B>],
    name: &str,
    list: fn(&B) -> &[T],
) -> Vec<Placed<'a, T>> {
    let of_block = |(place, block): &Placed<'a, B>| items(&format!("{place}.{name}"), list(block));
    blocks.iter().flat_map(of_block).collect()
}

/// `UpstreamConfig.Defaults`, followed by the overrides.
pub(super) fn upstreams(config: &UpstreamConfig) -> Vec<Placed<'_, Upstream>> {
    let mut all = vec![("UpstreamConfig.Defaults".to_owned(), &*config.defaults)];
    all.extend(items("UpstreamConfig.Overrides", &config.overrides));
    all
}

pub(super) fn failovers(resolver: &ServiceResolver) -> Vec<Placed<'_, Failover>> {
    let by_subset = resolver.failover.iter();
    by_subset
        .map(|(subset, failover)| (format!("Failover[{subset:?}]"), failover))
        .collect()
}

pub(super) fn permissions(intentions: &ServiceIntentions) -> Vec<Placed<'_, Permission>> {
    let sources = items("Sources", &intentions.sources);
    items_in(&sources, "Permissions", |source| &source.permissions)
}

pub(super) fn ingress_services(gateway: &IngressGateway) -> Vec<Placed<'_, IngressService>> {
    let listeners = items("Listeners", &gateway.listeners);
    items_in(&listeners, "Services", |listener| &listener.services)
}

pub(super) fn routed_services(route: &HttpRoute) -> Vec<Placed<'_, HttpService>> {
    items_in(&items("Rules", &route.rules), "Services", |rule| {
        &rule.services
    })
}

/// The `Filters` of all rules, followed by those of their services.
pub(super) fn filters(route: &HttpRoute) -> Vec<Placed<'_, Filters>> {
    let rules = items("Rules", &route.rules).into_iter();
    let services = routed_services(route).into_iter();
    rules
        .map(|(place, rule)| (place, &rule.filters))
        .chain(services.map(|(place, service)| (place, &service.filters)))
        .map(|(place, filters)| (format!("{place}.Filters"), filters))
        .collect()
}
