//! Validation of gateways, their routes and certificates.

use std::collections::BTreeSet;

use serde_json::Value;

use super::proxies::{max_request_headers, passive_health_check, upstream_limits};
use super::{METHODS, ValidationError, list, number, one_of, port, text};

const TLS_VERSIONS: [&str; 6] = ["", "TLS_AUTO", "TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3"];

pub(super) fn ingress_gateway(fields: &Value) -> Result<(), ValidationError> {
    passive_health_check(fields.pointer("/Defaults/PassiveHealthCheck"))?;
    let mut ports = BTreeSet::new();
    for listener in list(fields, "Listeners") {
        let at = number(listener, "Port");
        let protocol = text(listener, "Protocol");
        port("listener", at)?;
        if !ports.insert(at) {
            return Err(ValidationError::DuplicateListenerPort { port: at });
        }
        if !matches!(protocol, "tcp" | "http" | "http2" | "grpc") {
            return Err(ValidationError::UnsupportedIngressProtocol {
                protocol: protocol.to_owned(),
            });
        }

        let services = list(listener, "Services");
        if services.is_empty() {
            return Err(ValidationError::ListenerWithoutServices { port: at });
        }
        if protocol == "tcp" && services.len() > 1 {
            return Err(ValidationError::TcpListenerWithSeveralServices { port: at });
        }
        for service in services {
            match text(service, "Name") {
                "" => return Err(ValidationError::IngressServiceWithoutName),
                "*" if protocol == "tcp" => {
                    return Err(ValidationError::TcpListenerWithWildcard { port: at });
                }
                _ => {}
            }
            passive_health_check(service.get("PassiveHealthCheck"))?;
            if protocol == "tcp" && !list(service, "Hosts").is_empty() {
                return Err(ValidationError::TcpListenerWithHosts { port: at });
            }
        }
    }
    Ok(())
}

pub(super) fn terminating_gateway(fields: &Value) -> Result<(), ValidationError> {
    let mut names = BTreeSet::new();
    for service in list(fields, "Services") {
        let name = text(service, "Name");
        if name.is_empty() {
            return Err(ValidationError::LinkedServiceWithoutName);
        }
        if !names.insert(name) {
            return Err(ValidationError::DuplicateLinkedService {
                name: name.to_owned(),
            });
        }
        let cert = text(service, "CertFile");
        let key = text(service, "KeyFile");
        let ca = text(service, "CAFile");
        let some = !cert.is_empty() || !key.is_empty();
        if some && (cert.is_empty() || key.is_empty() || ca.is_empty()) {
            return Err(ValidationError::IncompleteTlsOrigination {
                name: name.to_owned(),
            });
        }
    }
    Ok(())
}

pub(super) fn api_gateway(fields: &Value) -> Result<(), ValidationError> {
    if let Some(tls) = fields.get("TLS") {
        gateway_sds("TLS", tls)?;
        for name in ["TLSMinVersion", "TLSMaxVersion"] {
            one_of(&format!("TLS.{name}"), text(tls, name), &TLS_VERSIONS)?;
        }
    }
    upstream_limits("Defaults", fields.get("Defaults"))?;

    let mut names = BTreeSet::new();
    for listener in list(fields, "Listeners") {
        let name = text(listener, "Name");
        if !names.insert(name) {
            return Err(ValidationError::DuplicateListenerName {
                name: name.to_owned(),
            });
        }
        let protocol = text(listener, "Protocol");
        if !matches!(protocol, "http" | "http2" | "grpc" | "tcp") {
            return Err(ValidationError::UnsupportedListenerProtocol {
                protocol: protocol.to_owned(),
            });
        }
        port(&format!("listener {name:?}"), number(listener, "Port"))?;
        max_request_headers(&format!("listener {name:?}"), listener)?;
        let tls = listener.get("TLS").unwrap_or(&Value::Null);
        gateway_sds(&format!("listener {name:?}: TLS"), tls)?;
        if sds(tls).is_some() && !list(tls, "Certificates").is_empty() {
            return Err(ValidationError::SdsWithCertificates {
                listener: name.to_owned(),
            });
        }
    }
    Ok(())
}

/// The SDS cluster and certificate of TLS settings. A block with neither counts as unset.
fn sds(tls: &Value) -> Option<(&str, &str)> {
    let sds = tls.get("SDS")?;
    let names = (text(sds, "ClusterName"), text(sds, "CertResource"));
    (names != ("", "")).then_some(names)
}

fn gateway_sds(what: &str, tls: &Value) -> Result<(), ValidationError> {
    match sds(tls) {
        Some(("", _) | (_, "")) => Err(ValidationError::IncompleteSds {
            path: what.to_owned(),
        }),
        _ => Ok(()),
    }
}

/// Validates the limits and TLS settings of a service that a route leads to. The SDS cluster may come from the gateway.
fn routed_service(what: &str, service: &Value) -> Result<(), ValidationError> {
    upstream_limits(&format!("{what}.Limits"), service.get("Limits"))?;
    let sds = service.pointer("/TLS/SDS");
    match sds.map(|sds| text(sds, "CertResource")) {
        Some("") => Err(ValidationError::SdsWithoutCertificate {
            path: what.to_owned(),
        }),
        _ => Ok(()),
    }
}

pub(super) fn tcp_route(fields: &Value) -> Result<(), ValidationError> {
    match list(fields, "Services") {
        [] => Ok(()),
        [service] => routed_service("Service", service),
        _ => Err(ValidationError::TcpRouteWithSeveralServices),
    }
}

pub(super) fn http_route(fields: &Value) -> Result<(), ValidationError> {
    let mut certificates: BTreeSet<&str> = BTreeSet::new();
    for (at, rule) in list(fields, "Rules").iter().enumerate() {
        for service in list(rule, "Services") {
            if text(service, "Name").is_empty() {
                return Err(ValidationError::RuleServiceWithoutName { index: at });
            }
            routed_service(&format!("Rule[{at}], Service"), service)?;
            let tls = service.get("TLS").and_then(sds);
            certificates.extend(tls.map(|(_, certificate)| certificate));
        }
        for case in list(rule, "Matches") {
            let method = text(case, "Method");
            if !method.is_empty() && !METHODS.contains(&method.to_uppercase().as_str()) {
                return Err(ValidationError::InvalidRuleMethod {
                    index: at,
                    method: method.to_owned(),
                });
            }
        }
    }
    // A route with certificates needs host names, because the gateway chooses the certificate by host name before it sees the
    // request.
    if !certificates.is_empty() && list(fields, "Hostnames").is_empty() {
        return Err(ValidationError::SdsWithoutHostnames);
    }
    if certificates.len() > 1 {
        return Err(ValidationError::SeveralSdsCertificates {
            certificates: certificates.into_iter().map(str::to_owned).collect(),
        });
    }
    Ok(())
}

pub(super) fn inline_certificate(fields: &Value) -> Result<(), ValidationError> {
    for (name, what) in [
        ("Certificate", "certificate"),
        ("PrivateKey", "private key"),
    ] {
        let pem = text(fields, name);
        if !pem.contains("-----BEGIN ") || !pem.contains("-----END ") {
            return Err(ValidationError::InvalidPem { what });
        }
    }
    Ok(())
}

pub(super) fn file_system_certificate(fields: &Value) -> Result<(), ValidationError> {
    match (text(fields, "Certificate"), text(fields, "PrivateKey")) {
        ("", _) => Err(ValidationError::CertificatePathRequired),
        (_, "") => Err(ValidationError::PrivateKeyPathRequired),
        _ => Ok(()),
    }
}
