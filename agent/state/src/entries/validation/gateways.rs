//! Validation of gateways, their routes and certificates.

use std::collections::BTreeSet;

use serde_json::Value;

use super::proxies::{max_request_headers, passive_health_check, upstream_limits};
use super::{Checked, METHODS, list, number, one_of, port, text};

const TLS_VERSIONS: [&str; 6] = ["", "TLS_AUTO", "TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3"];

pub(super) fn ingress_gateway(fields: &Value) -> Checked {
    passive_health_check(fields.pointer("/Defaults/PassiveHealthCheck"))?;
    let mut ports = BTreeSet::new();
    for listener in list(fields, "Listeners") {
        let at = number(listener, "Port");
        let protocol = text(listener, "Protocol");
        port("listener", at)?;
        if !ports.insert(at) {
            return Err(format!("port {at} declared on two listeners"));
        }
        if !matches!(protocol, "tcp" | "http" | "http2" | "grpc") {
            return Err(format!(
                "protocol must be 'tcp', 'http', 'http2', or 'grpc'. '{protocol}' is an unsupported protocol"
            ));
        }

        let services = list(listener, "Services");
        if services.is_empty() {
            return Err(format!("No service declared for listener with port {at}"));
        }
        if protocol == "tcp" && services.len() > 1 {
            return Err(format!(
                "Multiple services per listener are only supported for L7 protocols, 'http', 'grpc' and 'http2' (listener on port {at})"
            ));
        }
        for service in services {
            match text(service, "Name") {
                "" => return Err("Service name cannot be blank".to_owned()),
                "*" if protocol == "tcp" => {
                    return Err(format!(
                        "Wildcard service name is only valid for protocol = 'http', 'grpc' and 'http2' (listener on port {at})"
                    ));
                }
                _ => {}
            }
            passive_health_check(service.get("PassiveHealthCheck"))?;
            if protocol == "tcp" && !list(service, "Hosts").is_empty() {
                return Err(format!(
                    "Associating hosts to a service is not supported for the tcp protocol (listener on port {at})"
                ));
            }
        }
    }
    Ok(())
}

pub(super) fn terminating_gateway(fields: &Value) -> Checked {
    let mut names = BTreeSet::new();
    for service in list(fields, "Services") {
        let name = text(service, "Name");
        if name.is_empty() {
            return Err("Service name cannot be blank.".to_owned());
        }
        if !names.insert(name) {
            return Err(format!(
                "Service {name:?} was specified more than once within a namespace"
            ));
        }
        let cert = text(service, "CertFile");
        let key = text(service, "KeyFile");
        let ca = text(service, "CAFile");
        let some = !cert.is_empty() || !key.is_empty();
        if some && (cert.is_empty() || key.is_empty() || ca.is_empty()) {
            return Err(format!(
                "Service {name:?} must have a CertFile, CAFile, and KeyFile specified for TLS origination"
            ));
        }
    }
    Ok(())
}

pub(super) fn api_gateway(fields: &Value) -> Checked {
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
            return Err(format!("multiple listeners with the name {name:?}"));
        }
        let protocol = text(listener, "Protocol");
        if !matches!(protocol, "http" | "http2" | "grpc" | "tcp") {
            return Err(format!(
                "unsupported listener protocol {protocol:?}, must be one of http, http2, grpc, tcp"
            ));
        }
        port(&format!("listener {name:?}"), number(listener, "Port"))?;
        max_request_headers(&format!("listener {name:?}"), listener)?;
        let tls = listener.get("TLS").unwrap_or(&Value::Null);
        gateway_sds(&format!("listener {name:?}: TLS"), tls)?;
        if sds(tls).is_some() && !list(tls, "Certificates").is_empty() {
            return Err(format!(
                "listener {name:?}: TLS.SDS and TLS.Certificates cannot both be set"
            ));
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

fn gateway_sds(what: &str, tls: &Value) -> Checked {
    match sds(tls) {
        Some(("", _) | (_, "")) => Err(format!(
            "{what}.SDS must have both ClusterName and CertResource"
        )),
        _ => Ok(()),
    }
}

/// Limits and TLS of a service to which a route leads. The SDS cluster may come from the gateway.
fn routed_service(what: &str, service: &Value) -> Checked {
    upstream_limits(&format!("{what}.Limits"), service.get("Limits"))?;
    let sds = service.pointer("/TLS/SDS");
    match sds.map(|sds| text(sds, "CertResource")) {
        Some("") => Err(format!("{what}.TLS.SDS.CertResource is required")),
        _ => Ok(()),
    }
}

pub(super) fn tcp_route(fields: &Value) -> Checked {
    match list(fields, "Services") {
        [] => Ok(()),
        [service] => routed_service("Service", service),
        _ => Err("tcp-route currently only supports one service".to_owned()),
    }
}

pub(super) fn http_route(fields: &Value) -> Checked {
    let mut certificates: BTreeSet<&str> = BTreeSet::new();
    for (at, rule) in list(fields, "Rules").iter().enumerate() {
        for service in list(rule, "Services") {
            if text(service, "Name").is_empty() {
                return Err(format!("Rule[{at}], Service: Name is required"));
            }
            routed_service(&format!("Rule[{at}], Service"), service)?;
            let tls = service.get("TLS").and_then(sds);
            certificates.extend(tls.map(|(_, certificate)| certificate));
        }
        for case in list(rule, "Matches") {
            let method = text(case, "Method");
            if !method.is_empty() && !METHODS.contains(&method.to_uppercase().as_str()) {
                return Err(format!("Rule[{at}], Match: invalid method {method:?}"));
            }
        }
    }
    // The gateway chooses the certificate by host name, before it sees the request.
    if !certificates.is_empty() && list(fields, "Hostnames").is_empty() {
        return Err("Hostnames are required for services with TLS.SDS".to_owned());
    }
    if certificates.len() > 1 {
        return Err(format!(
            "the services of a route share its Hostnames, so they must have the same TLS.SDS.CertResource, not {certificates:?}"
        ));
    }
    Ok(())
}

pub(super) fn inline_certificate(fields: &Value) -> Checked {
    for (name, what) in [
        ("Certificate", "certificate"),
        ("PrivateKey", "private key"),
    ] {
        let pem = text(fields, name);
        if !pem.contains("-----BEGIN ") || !pem.contains("-----END ") {
            return Err(format!("failed to parse {what} PEM"));
        }
    }
    Ok(())
}

pub(super) fn file_system_certificate(fields: &Value) -> Checked {
    match (text(fields, "Certificate"), text(fields, "PrivateKey")) {
        ("", _) => Err("certificate path is required".to_owned()),
        (_, "") => Err("private key path is required".to_owned()),
        _ => Ok(()),
    }
}
