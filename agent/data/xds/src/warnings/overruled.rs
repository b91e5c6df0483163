//! Warnings about fields that have no effect because of another field. Consul rejects most of these cases.

use super::place::{self, items};
use super::{Warnings, is_set};
use agent_entries::Entry;
use agent_entries::intentions::ANY;
use agent_entries::model::{AccessLogs, IngressGateway, LoadBalancer, ServiceResolver};

pub(super) fn check(entry: &Entry, warnings: &mut Warnings) {
    match entry {
        Entry::ProxyDefaults(defaults) => access_logs(&defaults.access_logs, warnings),
        Entry::ServiceResolver(resolver) => {
            failovers(resolver, warnings);
            load_balancer(&resolver.load_balancer, warnings);
        }
        Entry::IngressGateway(gateway) => ingress_gateway(gateway, warnings),
        _ => {}
    }
}

fn access_logs(logs: &AccessLogs, warnings: &mut Warnings) {
    if logs.r#type != "file" {
        warnings.field(
            "AccessLogs.Path",
            is_set(&logs.path),
            "has no effect: set Type to file",
        );
    }
    if is_set(&logs.json_format) {
        warnings.field(
            "AccessLogs.TextFormat",
            is_set(&logs.text_format),
            "has no effect: remove JSONFormat",
        );
    }
}

fn failovers(resolver: &ServiceResolver, warnings: &mut Warnings) {
    let mut with_targets = place::failovers(resolver);
    with_targets.retain(|(_, failover)| is_set(&failover.targets));
    for (place, failover) in &with_targets {
        let fields = [("Targets", is_set(&failover.datacenters))];
        warnings.fields(place, &fields, "has no effect: remove Datacenters");
    }
    for (place, failover) in &with_targets {
        if failover.datacenters.is_empty() {
            let fields = [
                ("Service", is_set(&failover.service)),
                ("ServiceSubset", is_set(&failover.service_subset)),
            ];
            warnings.fields(place, &fields, "has no effect: set it in Targets");
        }
    }
}

fn load_balancer(balancer: &LoadBalancer, warnings: &mut Warnings) {
    if !balancer.is_hashing() {
        let effect = "has no effect: set Policy to ring_hash or maglev";
        warnings.field(
            "LoadBalancer.HashPolicies",
            is_set(&balancer.hash_policies),
            effect,
        );
    }
    if balancer.policy != "ring_hash" {
        let effect = "has no effect: set Policy to ring_hash";
        warnings.field(
            "LoadBalancer.RingHashConfig",
            is_set(&*balancer.ring_hash_config),
            effect,
        );
    }
    if balancer.policy != "least_request" {
        let effect = "has no effect: set Policy to least_request";
        warnings.field(
            "LoadBalancer.LeastRequestConfig",
            is_set(&*balancer.least_request_config),
            effect,
        );
    }

    let policies = items("LoadBalancer.HashPolicies", &balancer.hash_policies);
    for (place, policy) in &policies {
        let fields = [("SourceIP", policy.source_ip && is_set(&policy.field))];
        warnings.fields(
            place,
            &fields,
            "has no effect on requests: move it to a hash policy without Field",
        );
    }
    for (place, policy) in &policies {
        let fields = [(
            "FieldValue",
            is_set(&policy.field_value) && policy.field.is_empty(),
        )];
        warnings.fields(place, &fields, "has no effect: set Field");
    }
    for (place, policy) in &policies {
        let fields = [(
            "CookieConfig",
            is_set(&*policy.cookie_config) && policy.field != "cookie",
        )];
        warnings.fields(place, &fields, "has no effect: set Field to cookie");
    }
    for (place, policy) in &policies {
        let cookie = &policy.cookie_config;
        let fields = [("CookieConfig.TTL", is_set(&cookie.ttl) && cookie.session)];
        warnings.fields(place, &fields, "has no effect: remove Session");
    }
}

fn ingress_gateway(gateway: &IngressGateway, warnings: &mut Warnings) {
    let mut tcp_listeners = items("Listeners", &gateway.listeners);
    tcp_listeners.retain(|(_, listener)| listener.protocol == "tcp");
    for (place, service) in
        place::items_in(&tcp_listeners, "Services", |listener| &listener.services)
    {
        let fields = [
            ("RequestHeaders", is_set(&*service.request_headers)),
            ("ResponseHeaders", is_set(&*service.response_headers)),
        ];
        warnings.fields(&place, &fields, "has no effect on a tcp listener");
    }

    for (place, service) in place::ingress_services(gateway) {
        let fields = [("Hosts", is_set(&service.hosts) && service.name == ANY)];
        let effect =
            "routes to only one of the services that the wildcard matches: name the service";
        warnings.fields(&place, &fields, effect);
    }
}
