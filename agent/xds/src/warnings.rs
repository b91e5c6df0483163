//! The fields of config entries that are accepted, but that no proxy applies.

mod values;

use std::collections::BTreeMap;

use serde_json::Value;

use crate::model::{
    ApiGateway, Entry as _, GatewayRoute, IngressGateway, Mesh, ProxyDefaults, Read as _,
    ServiceDefaults, ServiceIntentions, ServiceResolver, ServiceRouter, ServiceSplitter,
    TerminatingGateway, Tls,
};
use crate::parts::{log_format, mistakes, tls};
use crate::proxies::{ingress, terminating};
use agent_state::entries::binding::HTTP_ROUTE;
use agent_state::entries::central_config::is_empty;
use agent_state::entries::gateways::API;
use agent_state::entries::intentions;

const NO_PEERING: &str = "has no effect, because cluster peering is not supported";
const PEER_TARGET: &str = "leads to no instances, because cluster peering is not supported";
const ENTERPRISE: &str = "has no effect, because it is a feature of Consul Enterprise";
const NO_JWT: &str =
    "denies all requests that it applies to, because JWT providers are not supported";
const NO_EXTENSIONS: &str = "has no effect, because Envoy extensions are not supported";
const ONLY_API_GATEWAYS: &str = "has no effect outside API gateways: move it out of Limits";
const NOT_BOUND: &str = "keeps the route from being bound, because namespaces and partitions are features of Consul Enterprise";

/// The unsupported fields, as (entry kind, path, effect). In a path, `*` stands for each item of a list or map, and `A|B` for
/// either field.
#[rustfmt::skip]
const FIELDS: &[(&str, &str, &str)] = &[
    ("service-defaults", "RateLimits.InstanceLevel.RequestsPerSecond|RequestsMaxBurst|Routes", ENTERPRISE),
    ("service-defaults", "UpstreamConfig.Defaults.Peer", NO_PEERING),
    ("service-defaults", "UpstreamConfig.Overrides.*.Peer", NO_PEERING),
    ("service-defaults", "UpstreamConfig.Defaults.Namespace|Partition", ENTERPRISE),
    ("service-defaults", "UpstreamConfig.Overrides.*.Namespace|Partition", ENTERPRISE),
    ("service-defaults", "UpstreamConfig.Defaults.Limits.PassiveHealthCheck", ONLY_API_GATEWAYS),
    ("service-defaults", "UpstreamConfig.Overrides.*.Limits.PassiveHealthCheck", ONLY_API_GATEWAYS),
    ("proxy-defaults", "FailoverPolicy.Mode|Regions", ENTERPRISE),
    ("proxy-defaults", "PrioritizeByLocality.Mode", ENTERPRISE),
    ("service-router", "Routes.*.Destination.Namespace|Partition", ENTERPRISE),
    ("service-splitter", "Splits.*.Namespace|Partition", ENTERPRISE),
    ("service-resolver", "PrioritizeByLocality.Mode", ENTERPRISE),
    ("service-resolver", "Redirect.Peer", PEER_TARGET),
    ("service-resolver", "Redirect.Namespace|Partition|SamenessGroup", ENTERPRISE),
    ("service-resolver", "Failover.*.Namespace|SamenessGroup", ENTERPRISE),
    ("service-resolver", "Failover.*.Policy.Mode|Regions", ENTERPRISE),
    ("service-resolver", "Failover.*.Targets.*.Peer", PEER_TARGET),
    ("service-resolver", "Failover.*.Targets.*.Namespace|Partition", ENTERPRISE),
    ("service-intentions", "JWT.Providers", NO_JWT),
    ("service-intentions", "Sources.*.Permissions.*.JWT.Providers", NO_JWT),
    ("service-intentions", "Sources.*.Peer|SamenessGroup", "matches no client, because cluster peering is not supported"),
    ("service-intentions", "Sources.*.Namespace|Partition", "matches no client, because namespaces and partitions are features of Consul Enterprise"),
    ("mesh", "Peering.PeerThroughMeshGateways", NO_PEERING),
    ("exported-services", "Services", NO_PEERING),
    ("jwt-provider", "JSONWebKeySet", "has no effect, because JWT providers are not supported: requests that need this provider are denied"),
    ("ingress-gateway", "Listeners.*.Services.*.Namespace|Partition", ENTERPRISE),
    ("terminating-gateway", "Services.*.Namespace", ENTERPRISE),
    ("api-gateway", "ExtAuthz", NO_EXTENSIONS),
    ("api-gateway", "Listeners.*.Default|Override.JWT.Providers", NO_JWT),
    ("api-gateway", "Listeners.*.TLS.Certificates.*.Namespace|Partition", "keeps the listener from being served, because namespaces and partitions are features of Consul Enterprise"),
    ("http-route", "Parents.*.Namespace|Partition", NOT_BOUND),
    ("http-route", "Rules.*.Filters.ExtAuthz|ExtProc", NO_EXTENSIONS),
    ("http-route", "Rules.*.Services.*.Filters.ExtAuthz|ExtProc", NO_EXTENSIONS),
    ("http-route", "Rules.*.Filters.JWT.Providers", NO_JWT),
    ("http-route", "Rules.*.Services.*.Filters.JWT.Providers", NO_JWT),
    ("http-route", "Rules.*.Services.*.Namespace|Partition", NOT_BOUND),
    ("tcp-route", "Parents|Services.*.Namespace|Partition", NOT_BOUND),
];

/// Returns a warning for each field of an entry that proxies do not apply. The entry is in its stored form.
pub fn entry_warnings(entry: &Value) -> Vec<String> {
    let mut warnings = unsupported(entry);
    warnings.extend(values::unknown(entry));
    warnings.extend(values::overruled(entry));
    warnings.extend(match entry["Kind"].as_str().unwrap_or_default() {
        Mesh::KIND => of_mesh(&Mesh::from_json(entry)),
        IngressGateway::KIND => of_ingress(&IngressGateway::from_json(entry)),
        TerminatingGateway::KIND => of_terminating(&TerminatingGateway::from_json(entry)),
        API => of_api_gateway(&ApiGateway::from_json(entry)),
        HTTP_ROUTE => of_http_route(&GatewayRoute::from_json(entry)),
        ProxyDefaults::KIND => of_proxy_defaults(&ProxyDefaults::from_json(entry)),
        ServiceDefaults::KIND => of_service_defaults(&ServiceDefaults::from_json(entry)),
        ServiceRouter::KIND => mistakes::of_routes(ServiceRouter::from_json(entry).routes.iter()),
        ServiceSplitter::KIND => {
            mistakes::of_splits(ServiceSplitter::from_json(entry).splits.iter())
        }
        ServiceResolver::KIND => {
            let resolver = ServiceResolver::from_json(entry);
            let names = resolver.subsets.iter().map(|(name, _)| name).filter(|name| name.contains('*'));
            names.map(|name| format!("Subsets has {name:?}, which terminating gateways cannot serve: remove the `*`"))
                .chain(mistakes::of_balancer(&resolver.load_balancer)).collect()
        }
        intentions::KIND => of_intentions(&ServiceIntentions::from_json(entry)),
        _ => Vec::new(),
    });
    warnings
}

/// The fields that no proxy applies, whatever their value is.
pub(crate) fn unsupported(entry: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    // `service-defaults` has the same field.
    let extensions = ProxyDefaults::from_json(entry).envoy_extensions;
    for (at, extension) in extensions.iter().enumerate() {
        let effect = if extension.is_needed() {
            "makes sidecars, terminating gateways and API gateways deny all incoming traffic"
        } else {
            "is skipped"
        };
        warnings.push(format!(
            "EnvoyExtensions[{at}] {effect}, because Envoy extensions are not supported"
        ));
    }
    for (_, path, effect) in FIELDS.iter().filter(|row| entry["Kind"] == row.0) {
        let found = places(entry, path).into_iter();
        warnings.extend(found.map(|(place, _)| format!("{place} {effect}")));
    }
    warnings
}

fn of_proxy_defaults(ProxyDefaults { access_logs, .. }: &ProxyDefaults) -> Vec<String> {
    log_format::problem(access_logs).into_iter().collect()
}

fn of_service_defaults(defaults: &ServiceDefaults) -> Vec<String> {
    let addresses = defaults
        .destination
        .iter()
        .flat_map(|destination| &destination.addresses);
    let invalid = addresses
        .enumerate()
        .filter(|(_, address)| !mistakes::is_address(address));
    let warning = |(at, _)| {
        format!("Destination.Addresses[{at}] is left out: use an IP address or a whole host name")
    };
    invalid.map(warning).collect()
}

fn of_intentions(entry: &ServiceIntentions) -> Vec<String> {
    let mut warnings = Vec::new();
    for (at, source) in entry.sources.iter().enumerate() {
        for (number, permission) in source.permissions.iter().enumerate() {
            warnings.extend(mistakes::in_match(&permission.http).map(|why| {
                format!("Sources[{at}].Permissions[{number}] denies all requests of its source, because {why}")
            }));
        }
    }
    warnings
}

fn of_mesh(mesh: &Mesh) -> Vec<String> {
    let both = [
        ("Incoming", &mesh.tls.incoming),
        ("Outgoing", &mesh.tls.outgoing),
    ];
    let warning = |(name, tls)| Some(format!("TLS.{name}: {}", tls::problem(tls)?));
    both.into_iter().filter_map(warning).collect()
}

fn of_ingress(gateway: &IngressGateway) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut limits = BTreeMap::new();
    for (at, listener) in gateway.listeners.iter().enumerate() {
        let settings = listener.tls.or(&gateway.tls);
        let mut services = listener.services.iter();
        let has_certificate = services.any(|service| service.tls.sds.cert_resource.is_some());
        warnings.extend(of_listener_tls(at, &settings, has_certificate));
        if !ingress::has_complete_sds(&settings, listener) {
            warnings.push(format!("Listeners[{at}] {}", ingress::INCOMPLETE_SDS));
        }
        let mut owners = BTreeMap::new();
        for (number, service) in listener.services.iter().enumerate() {
            let place = format!("Listeners[{at}].Services[{number}]");
            let own: &crate::model::GatewayLimits = &service.limits;
            if *limits.entry(&service.name).or_insert(own) != own && service.name != "*" {
                warnings.push(format!("{place} gets the limits and health check of the first listener with that service: give both the same settings"));
            }
            for host in &service.hosts {
                let first = *owners.entry(host.to_lowercase()).or_insert(number);
                if first != number {
                    warnings.push(format!("{place}.Hosts has {host:?}, which already leads to Services[{first}]: give each host to only one service"));
                }
            }
            warnings.extend(mistakes::of_headers(&place, &service.headers));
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
            ("Hostname", listener.hostname.is_some()),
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
            &gateway.tls_of(listener),
            has_certificate,
        ));
    }
    warnings
}

fn of_http_route(route: &GatewayRoute) -> Vec<String> {
    let mut warnings = Vec::new();
    let rules = route.rules.iter().enumerate();
    for (at, rule) in rules.filter(|(_, rule)| rule.services.len() > 1) {
        for (number, service) in rule.services.iter().enumerate() {
            let filters = &service.filtering.filters;
            let fields = [
                ("URLRewrite", filters.url_rewrite.is_some()),
                ("RetryFilter", filters.retry_filter.is_some()),
                ("TimeoutFilter", filters.timeout_filter.is_some()),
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
fn of_listener_tls(at: usize, settings: &Tls, has_certificate: bool) -> Option<String> {
    let has_tls = has_certificate || settings.enabled || settings.sds.cert_resource.is_some();
    let problem = if has_tls {
        tls::problem(settings)?
    } else if settings.has_parameters() {
        "TLS versions and cipher suites have no effect, because the listener serves plaintext: set TLS.Enabled"
    } else {
        return None;
    };
    Some(format!("Listeners[{at}]: {problem}"))
}

/// Finds the values that match a path pattern, each with its concrete path. Skips empty values, and values that only request the
/// default behaviour.
fn places<'a>(root: &'a Value, path: &str) -> Vec<(String, &'a Value)> {
    let mut found = vec![(String::new(), root)];
    for step in path.split('.') {
        let mut next = Vec::new();
        for (place, value) in found {
            match (step, value) {
                ("*", Value::Array(items)) => {
                    let items = items.iter().enumerate();
                    next.extend(items.map(|(at, item)| (format!("{place}[{at}]"), item)));
                }
                ("*", Value::Object(items)) => {
                    next.extend(
                        items
                            .iter()
                            .map(|(key, item)| (format!("{place}[{key:?}]"), item)),
                    );
                }
                _ => next.extend(
                    step.split('|')
                        .map(|name| (format!("{place}.{name}"), &value[name])),
                ),
            }
        }
        found = next;
    }

    let is_default = |place: &str, value: &Value| match place.rsplit('.').next() {
        Some("Namespace" | "Partition") => {
            value == "default" || value == "*" && place.starts_with(".Sources[")
        }
        Some("Mode") => value == "none" || value == "sequential",
        _ => false,
    };
    found.retain(|(place, value)| !is_empty(value) && !is_default(place, value));
    let places = found.into_iter();
    places
        .map(|(place, value)| (place[1..].to_owned(), value))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use agent_state::entries;

    fn warnings(entry: Value) -> Vec<String> {
        entry_warnings(&entries::body(&entries::read(entry).unwrap()))
    }

    #[test]
    fn warnings_name_the_unsupported_field_and_its_effect() {
        let targets = json!([{"Datacenter": "dc2", "Namespace": "default"}, {"Peer": "east"}]);
        let resolver = json!({"Kind": "service-resolver", "Name": "a", "PrioritizeByLocality": {"Mode": "none"},
                              "Failover": {"*": {"Targets": targets, "Policy": {"Mode": "order-by-locality"}}}});
        let expected = [
            format!("Failover[\"*\"].Policy.Mode {ENTERPRISE}"),
            format!("Failover[\"*\"].Targets[1].Peer {PEER_TARGET}"),
        ];
        assert_eq!(warnings(resolver), expected);

        let extensions = json!([{"Name": "builtin/lua"}, {"Name": "builtin/ext-authz"}, {"Name": "x", "Required": true}]);
        let found = warnings(
            json!({"Kind": "service-defaults", "Name": "a", "EnvoyExtensions": extensions, "RateLimits": {}}),
        );
        let denies: Vec<bool> = found
            .iter()
            .map(|warning| warning.contains("deny"))
            .collect();
        assert_eq!(denies, [false, true, true]);

        let rewritten = json!({"Name": "a", "Filters": {"URLRewrite": {"Path": "/"}}});
        let rules = json!([{"Services": [rewritten]}, {"Services": [{"Name": "b"}, rewritten]}]);
        let found = warnings(json!({"Kind": "http-route", "Name": "r", "Rules": rules}));
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("Rules[1].Services[1].Filters.URLRewrite has no effect"));
    }

    #[test]
    fn invalid_or_incomplete_tls_settings_produce_warnings() {
        const SUITE: &str = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
        let places = |entry: Value| -> Vec<String> {
            let found = warnings(entry).into_iter();
            found
                .map(|warning| warning.split([':', ' ']).next().unwrap().to_owned())
                .collect()
        };
        let tls =
            json!({"Incoming": {"TLSMinVersion": "TLSv1_2"}, "Outgoing": {"TLSMinVersion": "1.2"}});
        assert_eq!(
            places(json!({"Kind": "mesh", "TLS": tls})),
            ["TLS.Outgoing"]
        );

        let listener = |port: u16, tls: Value| json!({"Port": port, "Protocol": "tcp", "Services": [{"Name": "a"}], "TLS": tls});
        let listeners = [
            listener(1, json!({"Enabled": true})),
            listener(2, json!({"SDS": {"CertResource": "a"}})),
            listener(3, json!({"Enabled": true, "CipherSuites": ["RC4"]})),
            listener(4, json!({"TLSMinVersion": "TLSv1_3"})),
            listener(5, json!({"Enabled": true, "CipherSuites": [SUITE]})),
            listener(
                6,
                json!({"Enabled": true, "CipherSuites": [SUITE], "TLSMaxVersion": "TLSv1_2"}),
            ),
        ];
        let ingress = json!({"Kind": "ingress-gateway", "Name": "a", "Listeners": listeners});
        assert_eq!(
            places(ingress),
            [1, 2, 3, 4].map(|at| format!("Listeners[{at}]"))
        );

        let services = json!([{"Name": "a", "SNI": "a"}, {"Name": "b", "CAFile": "b"}, {"Name": "c", "CAFile": "c", "SNI": "c"}]);
        let terminating = json!({"Kind": "terminating-gateway", "Name": "a", "Services": services});
        assert_eq!(places(terminating), ["Services[0]", "Services[1]"]);
    }

    #[test]
    fn every_unsupported_field_path_exists_in_the_schema_of_its_entry_kind() {
        let schema = entries::field_paths();
        for (kind, path, _) in FIELDS {
            for choice in 0..3 {
                let steps = path.split('.');
                let steps = steps.map(|step| step.split('|').cycle().nth(choice).unwrap());
                let prefix = steps.collect::<Vec<_>>().join(".") + ".";
                let is_known = schema
                    .iter()
                    .any(|(of, field)| of == kind && format!("{field}.").starts_with(&prefix));
                assert!(is_known, "{prefix}");
            }
        }
    }
}
