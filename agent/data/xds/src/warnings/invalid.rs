//! Warnings about values that proxies leave out or replace, because Envoy would reject them or they contradict each other.

use std::collections::BTreeMap;

use super::place;
use crate::parts::tls_settings::Tls;
use crate::parts::{limits, log_format, mistakes, tls};
use crate::proxies::{ingress, terminating};
use agent_entries::Entry;
use agent_entries::intentions::ANY;
use agent_entries::model::{
    ApiGateway, BlockFields as _, HttpRoute, IngressDefaults, IngressGateway, Mesh,
    ServiceDefaults, ServiceIntentions, ServiceResolver, TerminatingGateway,
};

pub(super) fn warnings(entry: &Entry) -> Vec<String> {
    match entry {
        Entry::Mesh(mesh) => of_mesh(mesh),
        Entry::IngressGateway(gateway) => of_ingress(gateway),
        Entry::TerminatingGateway(gateway) => of_terminating(gateway),
        Entry::ApiGateway(gateway) => of_api_gateway(gateway),
        Entry::HttpRoute(route) => of_http_route(route),
        Entry::ProxyDefaults(defaults) => {
            Vec::from_iter(log_format::problem(&defaults.access_logs))
        }
        Entry::ServiceDefaults(defaults) => of_service_defaults(defaults),
        Entry::ServiceRouter(router) => mistakes::of_routes(router.routes.iter()),
        Entry::ServiceSplitter(splitter) => mistakes::of_splits(splitter.splits.iter()),
        Entry::ServiceResolver(resolver) => of_resolver(resolver),
        Entry::ServiceIntentions(intentions) => of_intentions(intentions),
        _ => Vec::new(),
    }
}

fn of_service_defaults(defaults: &ServiceDefaults) -> Vec<String> {
    place::items("Destination.Addresses", &defaults.destination.addresses)
        .into_iter()
        .filter(|(_, address)| !mistakes::is_address(address))
        .map(|(place, _)| format!("{place} is left out: use an IP address or a whole host name"))
        .collect()
}

fn of_resolver(resolver: &ServiceResolver) -> Vec<String> {
    let warning = |name| {
        format!("Subsets has {name:?}, which terminating gateways cannot serve: remove the `*`")
    };
    let names = resolver.subsets.iter().map(|(name, _)| name);
    names
        .filter(|name| name.contains('*'))
        .map(warning)
        .chain(mistakes::of_balancer(&resolver.load_balancer))
        .collect()
}

fn of_intentions(intentions: &ServiceIntentions) -> Vec<String> {
    let permissions = place::permissions(intentions).into_iter();
    let warnings = permissions.filter_map(|(place, permission)| {
        let why = mistakes::in_permission(&permission.http)?;
        Some(format!(
            "{place} denies all requests of its source, because {why}"
        ))
    });
    warnings.collect()
}

fn of_mesh(mesh: &Mesh) -> Vec<String> {
    let both = [
        ("Incoming", Tls::of_mesh(&mesh.tls.incoming)),
        ("Outgoing", Tls::of_mesh(&mesh.tls.outgoing)),
    ];
    let warning = |(name, tls)| Some(format!("TLS.{name}: {}", tls::problem(&tls)?));
    both.into_iter().filter_map(warning).collect()
}

fn of_ingress(gateway: &IngressGateway) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut first_uses = BTreeMap::new();
    for (at, listener) in gateway.listeners.iter().enumerate() {
        let settings = Tls::of_ingress(gateway, listener);
        let mut services = listener.services.iter();
        let has_certificate = services.any(|service| !service.tls.sds.cert_resource.is_empty());
        warnings.extend(of_listener_tls(at, &settings, has_certificate));
        if !ingress::has_complete_sds(&settings, listener) {
            warnings.push(format!("Listeners[{at}] {}", ingress::INCOMPLETE_SDS));
        }
        let mut owners = BTreeMap::new();
        for (number, service) in listener.services.iter().enumerate() {
            let place = format!("Listeners[{at}].Services[{number}]");
            let first = *first_uses.entry(&service.name).or_insert(service);
            let [own, first] = [service, first]
                .map(|service| ingress::upstream_settings(service, IngressDefaults::unset()));
            if !limits::are_equal(&own, &first) && service.name != ANY {
                warnings.push(format!("{place} gets the limits and health check of the first listener with that service: give both the same settings"));
            }
            for host in &service.hosts {
                let first = *owners.entry(host.to_lowercase()).or_insert(number);
                if first != number {
                    warnings.push(format!("{place}.Hosts has {host:?}, which already leads to Services[{first}]: give each host to only one service"));
                }
            }
            warnings.extend(mistakes::of_headers(
                &place,
                &service.request_headers,
                &service.response_headers,
            ));
            if !service.hosts.iter().all(|host| mistakes::is_host(host)) {
                warnings.push(format!(
                    "{place}.Hosts has a name that matches no request: use a host name in ASCII, without scheme and path"
                ));
            }
        }
    }
    warnings
}

fn of_terminating(gateway: &TerminatingGateway) -> Vec<String> {
    let services = gateway.services.iter().enumerate();
    let warnings = services.filter_map(|(at, service)| {
        let problem = terminating::tls_problem(&service.ca_file, &service.sni)?;
        Some(format!("Services[{at}] {problem}"))
    });
    warnings.collect()
}

fn of_api_gateway(gateway: &ApiGateway) -> Vec<String> {
    let mut warnings = Vec::new();
    for (at, listener) in gateway.listeners.iter().enumerate() {
        for (field, is_set) in [
            ("Hostname", !listener.hostname.is_empty()),
            (
                "MaxRequestHeadersKB",
                listener.max_request_headers_kb.is_some(),
            ),
        ] {
            if is_set && listener.protocol == "tcp" {
                warnings.push(format!(
                    "Listeners[{at}].{field} has no effect on a tcp listener"
                ));
            }
        }
        let has_certificate = !listener.tls.certificates.is_empty();
        warnings.extend(of_listener_tls(
            at,
            &Tls::of_api_gateway(gateway, listener),
            has_certificate,
        ));
    }
    warnings
}

fn of_http_route(route: &HttpRoute) -> Vec<String> {
    let mut warnings = Vec::new();
    let rules = route.rules.iter().enumerate();
    for (at, rule) in rules.filter(|(_, rule)| rule.services.len() > 1) {
        for (number, service) in rule.services.iter().enumerate() {
            let filters = &service.filters;
            let fields = [
                ("URLRewrite", filters.url_rewrite.is_set()),
                ("RetryFilter", filters.retry_filter.is_set()),
                ("TimeoutFilter", filters.timeout_filter.is_set()),
            ];
            warnings.extend(fields.iter().filter(|(_, is_set)| *is_set).map(|(field, _)| {
                format!("Rules[{at}].Services[{number}].Filters.{field} has no effect in a rule with several services: move it to the Filters of the rule")
            }));
        }
    }
    warnings
}

/// Warns about TLS versions and cipher suites that are invalid or have no effect. `has_certificate` is whether the listener has a
/// certificate apart from those in `settings`.
fn of_listener_tls(at: usize, settings: &Tls<'_>, has_certificate: bool) -> Option<String> {
    let has_tls = has_certificate || settings.enabled || settings.sds_certificate.is_some();
    let problem = if has_tls {
        tls::problem(settings)?
    } else if settings.has_parameters() {
        "TLS versions and cipher suites have no effect, because the listener serves plaintext: set TLS.Enabled"
    } else {
        return None;
    };
    Some(format!("Listeners[{at}]: {problem}"))
}
