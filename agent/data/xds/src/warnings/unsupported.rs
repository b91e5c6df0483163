//! Warnings about fields that no proxy applies, whatever their value is.

use super::place::{self, items, items_in};
use super::{Warnings, is_set, is_special_mode};
use crate::parts::rbac::is_needed;
use agent_entries::Entry;
use agent_entries::intentions::ANY;
use agent_entries::model::{
    ApiGateway, Extension, FailoverPolicy, HttpRoute, PrioritizeByLocality, Reference,
    ServiceDefaults, ServiceIntentions, ServiceResolver,
};

const NO_PEERING: &str = "has no effect, because cluster peering is not supported";
pub(super) const PEER_TARGET: &str =
    "leads to no instances, because cluster peering is not supported";
const PEER_SOURCE: &str = "matches no client, because cluster peering is not supported";
pub(super) const ENTERPRISE: &str = "has no effect, because it is a feature of Consul Enterprise";
const NO_JWT: &str =
    "denies all requests that it applies to, because JWT providers are not supported";
const NO_JWT_PROVIDER: &str = "has no effect, because JWT providers are not supported: requests that need this provider are denied";
const NO_EXTENSIONS: &str = "has no effect, because Envoy extensions are not supported";
const ONLY_API_GATEWAYS: &str = "has no effect outside API gateways: move it out of Limits";
const FOREIGN_SOURCE: &str =
    "matches no client, because namespaces and partitions are features of Consul Enterprise";
const NOT_SERVED: &str = "keeps the listener from being served, because namespaces and partitions are features of Consul Enterprise";
const NOT_BOUND: &str = "keeps the route from being bound, because namespaces and partitions are features of Consul Enterprise";

pub(super) fn check(entry: &Entry, warnings: &mut Warnings) {
    match entry {
        Entry::ServiceDefaults(defaults) => service_defaults(defaults, warnings),
        Entry::ProxyDefaults(defaults) => {
            extensions(&defaults.envoy_extensions, warnings);
            failover_policy("FailoverPolicy", &defaults.failover_policy, warnings);
            locality(&defaults.prioritize_by_locality, warnings);
        }
        Entry::ServiceRouter(router) => {
            for (place, route) in items("Routes", &router.routes) {
                let fields = scopes(&route.destination.namespace, &route.destination.partition);
                warnings.fields(&format!("{place}.Destination"), &fields, ENTERPRISE);
            }
        }
        Entry::ServiceSplitter(splitter) => {
            for (place, split) in items("Splits", &splitter.splits) {
                warnings.fields(
                    &place,
                    &scopes(&split.namespace, &split.partition),
                    ENTERPRISE,
                );
            }
        }
        Entry::ServiceResolver(resolver) => service_resolver(resolver, warnings),
        Entry::ServiceIntentions(intentions) => service_intentions(intentions, warnings),
        Entry::Mesh(mesh) => {
            let uses_gateways = mesh.peering.peer_through_mesh_gateways;
            warnings.field("Peering.PeerThroughMeshGateways", uses_gateways, NO_PEERING);
        }
        Entry::ExportedServices(exported) => {
            warnings.field("Services", is_set(&exported.services), NO_PEERING);
        }
        Entry::JwtProvider(provider) => {
            warnings.field(
                "JSONWebKeySet",
                is_set(&*provider.json_web_key_set),
                NO_JWT_PROVIDER,
            );
        }
        Entry::IngressGateway(gateway) => {
            for (place, service) in place::ingress_services(gateway) {
                warnings.fields(
                    &place,
                    &scopes(&service.namespace, &service.partition),
                    ENTERPRISE,
                );
            }
        }
        Entry::TerminatingGateway(gateway) => {
            for (place, service) in items("Services", &gateway.services) {
                warnings.fields(
                    &place,
                    &[("Namespace", is_foreign(&service.namespace))],
                    ENTERPRISE,
                );
            }
        }
        Entry::ApiGateway(gateway) => api_gateway(gateway, warnings),
        Entry::HttpRoute(route) => http_route(route, warnings),
        Entry::TcpRoute(route) => {
            parents(&route.parents, warnings);
            for (place, service) in items("Services", &route.services) {
                warnings.fields(
                    &place,
                    &scopes(&service.namespace, &service.partition),
                    NOT_BOUND,
                );
            }
        }
        _ => {}
    }
}

fn service_defaults(defaults: &ServiceDefaults, warnings: &mut Warnings) {
    extensions(&defaults.envoy_extensions, warnings);

    let rates = &defaults.rate_limits.instance_level;
    let fields = [
        ("RequestsPerSecond", is_set(&rates.requests_per_second)),
        ("RequestsMaxBurst", is_set(&rates.requests_max_burst)),
        ("Routes", is_set(&rates.routes)),
    ];
    warnings.fields("RateLimits.InstanceLevel", &fields, ENTERPRISE);

    let upstreams = place::upstreams(&defaults.upstream_config);
    for (place, upstream) in &upstreams {
        warnings.fields(place, &[("Peer", is_set(&upstream.peer))], NO_PEERING);
    }
    for (place, upstream) in &upstreams {
        warnings.fields(
            place,
            &scopes(&upstream.namespace, &upstream.partition),
            ENTERPRISE,
        );
    }
    for (place, upstream) in &upstreams {
        let has_check = is_set(&*upstream.limits.passive_health_check);
        warnings.fields(
            place,
            &[("Limits.PassiveHealthCheck", has_check)],
            ONLY_API_GATEWAYS,
        );
    }
}

fn extensions(extensions: &[Extension], warnings: &mut Warnings) {
    for (place, extension) in items("EnvoyExtensions", extensions) {
        let effect = if is_needed(extension) {
            "makes sidecars, terminating gateways and API gateways deny all incoming traffic"
        } else {
            "is skipped"
        };
        warnings.0.push(format!(
            "{place} {effect}, because Envoy extensions are not supported"
        ));
    }
}

fn service_resolver(resolver: &ServiceResolver, warnings: &mut Warnings) {
    locality(&resolver.prioritize_by_locality, warnings);

    let redirect = &resolver.redirect;
    warnings.field("Redirect.Peer", is_set(&redirect.peer), PEER_TARGET);
    warnings.fields(
        "Redirect",
        &scopes(&redirect.namespace, &redirect.partition),
        ENTERPRISE,
    );
    warnings.field(
        "Redirect.SamenessGroup",
        is_set(&redirect.sameness_group),
        ENTERPRISE,
    );

    let failovers = place::failovers(resolver);
    for (place, failover) in &failovers {
        let fields = [
            ("Namespace", is_foreign(&failover.namespace)),
            ("SamenessGroup", is_set(&failover.sameness_group)),
        ];
        warnings.fields(place, &fields, ENTERPRISE);
    }
    for (place, failover) in &failovers {
        failover_policy(&format!("{place}.Policy"), &failover.policy, warnings);
    }

    let targets = items_in(&failovers, "Targets", |failover| &failover.targets);
    for (place, target) in &targets {
        warnings.fields(place, &[("Peer", is_set(&target.peer))], PEER_TARGET);
    }
    for (place, target) in &targets {
        warnings.fields(
            place,
            &scopes(&target.namespace, &target.partition),
            ENTERPRISE,
        );
    }
}

fn failover_policy(place: &str, policy: &FailoverPolicy, warnings: &mut Warnings) {
    let fields = [
        ("Mode", is_special_mode(&policy.mode)),
        ("Regions", is_set(&policy.regions)),
    ];
    warnings.fields(place, &fields, ENTERPRISE);
}

fn locality(locality: &PrioritizeByLocality, warnings: &mut Warnings) {
    warnings.field(
        "PrioritizeByLocality.Mode",
        is_special_mode(&locality.mode),
        ENTERPRISE,
    );
}

fn service_intentions(intentions: &ServiceIntentions, warnings: &mut Warnings) {
    warnings.field("JWT.Providers", intentions.jwt.is_required(), NO_JWT);
    for (place, permission) in place::permissions(intentions) {
        warnings.fields(
            &place,
            &[("JWT.Providers", permission.jwt.is_required())],
            NO_JWT,
        );
    }

    let sources = items("Sources", &intentions.sources);
    for (place, source) in &sources {
        let fields = [
            ("Peer", is_set(&source.peer)),
            ("SamenessGroup", is_set(&source.sameness_group)),
        ];
        warnings.fields(place, &fields, PEER_SOURCE);
    }
    let excludes_default = |scope: &str| is_foreign(scope) && scope != ANY;
    for (place, source) in &sources {
        let fields = [
            ("Namespace", excludes_default(&source.namespace)),
            ("Partition", excludes_default(&source.partition)),
        ];
        warnings.fields(place, &fields, FOREIGN_SOURCE);
    }
}

fn api_gateway(gateway: &ApiGateway, warnings: &mut Warnings) {
    warnings.field("ExtAuthz", gateway.ext_authz.is_set(), NO_EXTENSIONS);

    let listeners = items("Listeners", &gateway.listeners);
    for (place, listener) in &listeners {
        let fields = [
            ("Default.JWT.Providers", listener.default.jwt.is_required()),
            (
                "Override.JWT.Providers",
                listener.r#override.jwt.is_required(),
            ),
        ];
        warnings.fields(place, &fields, NO_JWT);
    }
    for (place, certificate) in items_in(&listeners, "TLS.Certificates", |listener| {
        &listener.tls.certificates
    }) {
        warnings.fields(
            &place,
            &scopes(&certificate.namespace, &certificate.partition),
            NOT_SERVED,
        );
    }
}

fn http_route(route: &HttpRoute, warnings: &mut Warnings) {
    parents(&route.parents, warnings);

    let filters = place::filters(route);
    for (place, filters) in &filters {
        let fields = [
            ("ExtAuthz", filters.ext_authz.is_set()),
            ("ExtProc", is_set(&filters.ext_proc)),
        ];
        warnings.fields(place, &fields, NO_EXTENSIONS);
    }
    for (place, filters) in &filters {
        warnings.fields(
            place,
            &[("JWT.Providers", filters.jwt.is_required())],
            NO_JWT,
        );
    }

    for (place, service) in place::routed_services(route) {
        warnings.fields(
            &place,
            &scopes(&service.namespace, &service.partition),
            NOT_BOUND,
        );
    }
}

fn parents(parents: &[Reference], warnings: &mut Warnings) {
    for (place, parent) in items("Parents", parents) {
        warnings.fields(
            &place,
            &scopes(&parent.namespace, &parent.partition),
            NOT_BOUND,
        );
    }
}

/// The fields `Namespace` and `Partition`. Each counts as set if it is not the default.
fn scopes(namespace: &str, partition: &str) -> [(&'static str, bool); 2] {
    [
        ("Namespace", is_foreign(namespace)),
        ("Partition", is_foreign(partition)),
    ]
}

fn is_foreign(scope: &str) -> bool {
    !matches!(scope, "" | "default")
}
