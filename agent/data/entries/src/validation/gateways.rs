//! Validation of gateways, their routes and certificates.

use std::collections::BTreeSet;

use super::proxies::{max_request_headers, passive_health_check, upstream_limits};
use super::{METHODS, ValidationError, count_set, one_of, port};
use crate::model::{
    ApiGateway, FileSystemCertificate, HttpRoute, IngressGateway, IngressListener,
    InlineCertificate, Limits, Sds, ServiceTls, TcpRoute, TerminatingGateway, is_default,
};

const TLS_VERSIONS: [&str; 6] = ["", "TLS_AUTO", "TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3"];

pub(super) fn ingress_gateway(gateway: &IngressGateway) -> Result<(), ValidationError> {
    passive_health_check(&gateway.defaults.passive_health_check)?;
    let mut ports = BTreeSet::new();
    for listener in &gateway.listeners {
        port("listener", listener.port)?;
        if !ports.insert(listener.port) {
            return Err(ValidationError::DuplicateListenerPort {
                port: listener.port,
            });
        }
        ingress_listener(listener)?;
    }
    Ok(())
}

fn ingress_listener(listener: &IngressListener) -> Result<(), ValidationError> {
    let port = listener.port;
    if !is_listener_protocol(&listener.protocol) {
        let protocol = listener.protocol.clone();
        return Err(ValidationError::UnsupportedIngressProtocol { protocol });
    }
    if listener.services.is_empty() {
        return Err(ValidationError::ListenerWithoutServices { port });
    }

    let is_tcp = listener.protocol == "tcp";
    if is_tcp && listener.services.len() > 1 {
        return Err(ValidationError::TcpListenerWithSeveralServices { port });
    }
    for service in &listener.services {
        if service.name.is_empty() {
            return Err(ValidationError::IngressServiceWithoutName);
        }
        if is_tcp && service.name == "*" {
            return Err(ValidationError::TcpListenerWithWildcard { port });
        }
        passive_health_check(&service.passive_health_check)?;
        if is_tcp && !service.hosts.is_empty() {
            return Err(ValidationError::TcpListenerWithHosts { port });
        }
    }
    Ok(())
}

fn is_listener_protocol(protocol: &str) -> bool {
    matches!(protocol, "tcp" | "http" | "http2" | "grpc")
}

pub(super) fn terminating_gateway(gateway: &TerminatingGateway) -> Result<(), ValidationError> {
    let mut names = BTreeSet::new();
    for service in &gateway.services {
        let name = &service.name;
        if name.is_empty() {
            return Err(ValidationError::LinkedServiceWithoutName);
        }
        if !names.insert(name) {
            return Err(ValidationError::DuplicateLinkedService { name: name.clone() });
        }
        let has_client_certificate = count_set([&service.cert_file, &service.key_file]) > 0;
        if has_client_certificate
            && count_set([&service.cert_file, &service.key_file, &service.ca_file]) < 3
        {
            return Err(ValidationError::IncompleteTlsOrigination { name: name.clone() });
        }
    }
    Ok(())
}

pub(super) fn api_gateway(gateway: &ApiGateway) -> Result<(), ValidationError> {
    gateway_sds("TLS", &gateway.tls.sds)?;
    one_of(
        "TLS.TLSMinVersion",
        &gateway.tls.tls_min_version,
        &TLS_VERSIONS,
    )?;
    one_of(
        "TLS.TLSMaxVersion",
        &gateway.tls.tls_max_version,
        &TLS_VERSIONS,
    )?;
    upstream_limits("Defaults", &gateway.defaults)?;

    let mut names = BTreeSet::new();
    for listener in &gateway.listeners {
        let name = &listener.name;
        if !names.insert(name) {
            return Err(ValidationError::DuplicateListenerName { name: name.clone() });
        }
        if !is_listener_protocol(&listener.protocol) {
            let protocol = listener.protocol.clone();
            return Err(ValidationError::UnsupportedListenerProtocol { protocol });
        }

        let path = format!("listener {name:?}");
        port(&path, listener.port)?;
        max_request_headers(&path, listener.max_request_headers_kb)?;
        gateway_sds(&format!("{path}: TLS"), &listener.tls.sds)?;
        if !is_default(&*listener.tls.sds) && !listener.tls.certificates.is_empty() {
            return Err(ValidationError::SdsWithCertificates {
                listener: name.clone(),
            });
        }
    }
    Ok(())
}

/// An SDS block needs both its fields. With neither, it counts as unset.
fn gateway_sds(path: &str, sds: &Sds) -> Result<(), ValidationError> {
    if count_set([&sds.cluster_name, &sds.cert_resource]) == 1 {
        return Err(ValidationError::IncompleteSds {
            path: path.to_owned(),
        });
    }
    Ok(())
}

/// Validates the limits and TLS settings of a service that a route leads to. The SDS cluster may come from the gateway.
fn routed_service(path: &str, limits: &Limits, tls: &ServiceTls) -> Result<(), ValidationError> {
    upstream_limits(&format!("{path}.Limits"), limits)?;
    if tls.sds.is_set() && tls.sds.cert_resource.is_empty() {
        return Err(ValidationError::SdsWithoutCertificate {
            path: path.to_owned(),
        });
    }
    Ok(())
}

pub(super) fn tcp_route(route: &TcpRoute) -> Result<(), ValidationError> {
    match &*route.services {
        [] => Ok(()),
        [service] => routed_service("Service", &service.limits, &service.tls),
        _ => Err(ValidationError::TcpRouteWithSeveralServices),
    }
}

pub(super) fn http_route(route: &HttpRoute) -> Result<(), ValidationError> {
    let mut certificates = BTreeSet::new();
    for (index, rule) in route.rules.iter().enumerate() {
        for service in &rule.services {
            if service.name.is_empty() {
                return Err(ValidationError::RuleServiceWithoutName { index });
            }
            routed_service(
                &format!("Rule[{index}], Service"),
                &service.limits,
                &service.tls,
            )?;
            certificates.extend(service.tls.sds.get().map(|sds| sds.cert_resource.clone()));
        }
        for condition in &rule.matches {
            if !condition.method.is_empty() && !METHODS.contains(&&*condition.method) {
                let method = condition.method.clone();
                return Err(ValidationError::InvalidRuleMethod { index, method });
            }
        }
    }

    // A route with certificates needs host names, because the gateway chooses the certificate by host name before it sees the
    // request.
    if !certificates.is_empty() && route.hostnames.is_empty() {
        return Err(ValidationError::SdsWithoutHostnames);
    }
    if certificates.len() > 1 {
        return Err(ValidationError::SeveralSdsCertificates { certificates });
    }
    Ok(())
}

pub(super) fn inline_certificate(pair: &InlineCertificate) -> Result<(), ValidationError> {
    for (what, pem) in [
        ("certificate", &pair.certificate),
        ("private key", &pair.private_key),
    ] {
        if !pem.contains("-----BEGIN ") || !pem.contains("-----END ") {
            return Err(ValidationError::InvalidPem { what });
        }
    }
    Ok(())
}

pub(super) fn file_system_certificate(
    paths: &FileSystemCertificate,
) -> Result<(), ValidationError> {
    match (&*paths.certificate, &*paths.private_key) {
        ("", _) => Err(ValidationError::CertificatePathRequired),
        (_, "") => Err(ValidationError::PrivateKeyPathRequired),
        _ => Ok(()),
    }
}
