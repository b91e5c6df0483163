//! Validation of single config entries.

pub(crate) mod error;
mod gateways;
mod intentions;
mod proxies;
mod routing;

use crate::model::{ExportedServices, JwtProvider, Map};
use crate::{Entry, Kind, rate_limit};
use error::ValidationError;

/// Limits for metadata. Source: Consul.
const META_MAX: usize = 64;
const META_KEY_MAX: usize = 128;
const META_VALUE_MAX: usize = 512;
/// The ways to match a header or a query parameter.
const MATCH_TYPES: [&str; 6] = ["Present", "Exact", "Prefix", "Suffix", "Contains", "Regex"];
const METHODS: [&str; 9] = [
    "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "CONNECT", "OPTIONS", "TRACE",
];

/// Validates a normalized entry.
pub(crate) fn check(name: &str, entry: &Entry) -> Result<(), ValidationError> {
    check_name(entry.kind(), name)?;
    check_meta(entry.meta())?;
    match entry {
        Entry::ServiceDefaults(defaults) => proxies::service_defaults(defaults),
        Entry::ProxyDefaults(defaults) => proxies::proxy_defaults(defaults),
        Entry::Mesh(mesh) => proxies::mesh(mesh),
        Entry::ServiceRouter(router) => routing::service_router(router),
        Entry::ServiceSplitter(splitter) => routing::service_splitter(name, splitter),
        Entry::ServiceResolver(resolver) => routing::service_resolver(resolver),
        Entry::ServiceIntentions(all) => intentions::service_intentions(name, all),
        Entry::IngressGateway(gateway) => gateways::ingress_gateway(gateway),
        Entry::TerminatingGateway(gateway) => gateways::terminating_gateway(gateway),
        Entry::ApiGateway(gateway) => gateways::api_gateway(gateway),
        Entry::TcpRoute(route) => gateways::tcp_route(route),
        Entry::HttpRoute(route) => gateways::http_route(route),
        Entry::InlineCertificate(certificate) => gateways::inline_certificate(certificate),
        Entry::FileSystemCertificate(certificate) => gateways::file_system_certificate(certificate),
        Entry::ExportedServices(exports) => exported_services(exports),
        Entry::JwtProvider(provider) => jwt_provider(provider),
        Entry::RateLimit(limit) => rate_limit::check(limit),
        Entry::RequestLimit(limit) => one_of(
            "Mode",
            &limit.mode,
            &["permissive", "enforcing", "disabled"],
        ),
        Entry::BoundApiGateway(_) => Err(ValidationError::BoundApiGateway),
    }
}

fn check_name(kind: Kind, name: &str) -> Result<(), ValidationError> {
    let is_for_service = kind == Kind::ServiceDefaults || Kind::CHAIN.contains(&kind);
    match kind.fixed_name() {
        Some(only) if name == only => Ok(()),
        Some(only) if kind == Kind::ProxyDefaults => Err(ValidationError::ProxyDefaultsName {
            name: name.to_owned(),
            only,
        }),
        Some(only) => Err(ValidationError::FixedName { kind, only }),
        None if name.is_empty() => Err(ValidationError::NameRequired),
        None if is_for_service && name == "*" => Err(ValidationError::WildcardName),
        None => Ok(()),
    }
}

fn check_meta(meta: &Map<String>) -> Result<(), ValidationError> {
    if meta.len() > META_MAX {
        return Err(ValidationError::TooManyMetaKeys);
    }
    for (key, value) in meta.iter() {
        if key.len() > META_KEY_MAX {
            return Err(ValidationError::MetaKeyTooLong { key: key.clone() });
        }
        if value.len() > META_VALUE_MAX {
            return Err(ValidationError::MetaValueTooLong { key: key.clone() });
        }
    }
    Ok(())
}

fn one_of(what: &str, value: &str, allowed: &[&'static str]) -> Result<(), ValidationError> {
    if allowed.contains(&value) {
        return Ok(());
    }
    let allowed = allowed
        .iter()
        .copied()
        .filter(|value| !value.is_empty())
        .collect();
    Err(ValidationError::NotOneOf {
        path: what.to_owned(),
        allowed,
        value: value.to_owned(),
    })
}

fn port(what: &str, port: i64) -> Result<(), ValidationError> {
    match port {
        1..=65535 => Ok(()),
        port => Err(ValidationError::InvalidPort {
            path: what.to_owned(),
            port,
        }),
    }
}

/// How many of these fields are set.
fn count_set<const N: usize>(fields: [&String; N]) -> usize {
    fields.iter().filter(|text| !text.is_empty()).count()
}

fn exported_services(exports: &ExportedServices) -> Result<(), ValidationError> {
    for (index, service) in exports.services.iter().enumerate() {
        if service.name.is_empty() {
            return Err(ValidationError::ExportWithoutName { index });
        }
        if service.consumers.is_empty() {
            return Err(ValidationError::ExportWithoutConsumers { index });
        }
        for (number, consumer) in service.consumers.iter().enumerate() {
            let path = || format!("Services[{index}].Consumers[{number}]");
            match (&*consumer.partition, &*consumer.peer) {
                ("", "") => return Err(ValidationError::EmptyConsumer { path: path() }),
                ("" | "default", "*") => {
                    return Err(ValidationError::WildcardPeer { path: path() });
                }
                ("" | "default", _) => {}
                _ => return Err(ValidationError::ConsumerPartition { path: path() }),
            }
        }
    }
    Ok(())
}

fn jwt_provider(provider: &JwtProvider) -> Result<(), ValidationError> {
    let keys = provider
        .json_web_key_set
        .get()
        .ok_or(ValidationError::KeySetRequired)?;
    match (keys.local.get(), keys.remote.get()) {
        (Some(local), None) if count_set([&local.jwks, &local.filename]) != 1 => {
            return Err(ValidationError::NotOneLocalKeySource);
        }
        (None, Some(remote)) if remote.uri.is_empty() => {
            return Err(ValidationError::RemoteKeySetWithoutUri);
        }
        (Some(_), None) | (None, Some(_)) => {}
        _ => return Err(ValidationError::NotOneKeySet),
    }
    for location in &provider.locations {
        let places = [
            location.header.is_set(),
            location.query_param.is_set(),
            location.cookie.is_set(),
        ];
        if places.into_iter().filter(|is_set| *is_set).count() != 1 {
            return Err(ValidationError::NotOneJwtLocation);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
