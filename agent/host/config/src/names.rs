//! Validates names and metadata. Pure.

use std::collections::BTreeMap;
use std::fmt::Display;

use super::build::invalid;
use super::layer::Layer;
use super::{Error, Machine};
use agent_types::name::is_printable;

pub(super) fn node_name(
    layer: &Layer,
    machine: &Machine,
    warnings: &mut Vec<String>,
) -> Result<String, Error> {
    let name = match layer.node_name.as_deref() {
        Some("") => {
            warnings.push("node_name is empty, so the hostname is used".to_owned());
            machine.hostname.trim()
        }
        name => name.unwrap_or(&machine.hostname).trim(),
    };
    if name.is_empty() {
        return invalid("node_name cannot be empty");
    }
    // Such a name could not be used in a request path.
    if name.len() > 512 || !is_printable(name) {
        return invalid(format!(
            "node_name {name:?} cannot contain characters that are not printable, or be longer than 512 bytes"
        ));
    }
    if !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
        warnings.push(format!(
            "Node name {name:?} will not be discoverable via DNS due to invalid characters. Valid characters include all alpha-numerics and dashes."
        ));
    }
    Ok(name.to_owned())
}

pub(super) fn datacenter(layer: &Layer) -> Result<String, Error> {
    normalize_datacenter("datacenter", layer.datacenter.as_deref().unwrap_or("dc1"))
}

/// Validates a datacenter's name, and converts it to lower case.
pub(super) fn normalize_datacenter(key: &str, name: &str) -> Result<String, Error> {
    let name = name.to_lowercase();
    if name.is_empty() {
        return invalid(format!("{key} cannot be empty"));
    }
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_');
    if !name.chars().all(allowed) || name.len() > 63 {
        return invalid(format!(
            "{key} can only contain lowercase alphanumeric, - or _ characters, at most 63"
        ));
    }
    Ok(name)
}

pub(super) fn domain(layer: &Layer) -> Result<String, Error> {
    match &layer.domain {
        Some(domain) => normalize_domain("domain", domain),
        None => Ok("consul.".into()),
    }
}

/// Validates a domain. Returns it in lower case with a final dot.
pub(super) fn normalize_domain(key: &str, domain: &str) -> Result<String, Error> {
    let name = domain.trim_matches('.');
    let label = |l: &str| {
        (1..64).contains(&l.len())
            && l.chars()
                .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
    };
    if !name.split('.').all(label) {
        return invalid(format!("{key} {domain:?} is not a domain name"));
    }
    Ok(format!("{}.", name.to_lowercase()))
}

pub(super) fn node_meta(layer: Layer) -> Result<BTreeMap<String, String>, Error> {
    let meta = layer.node_meta;
    if meta.len() > 64 {
        return invalid("Node metadata cannot contain more than 64 key/value pairs");
    }
    for (key, value) in &meta {
        let error = |why: &dyn Display| {
            invalid(format!(
                "Couldn't load metadata pair ({key:?}, {value:?}): {why}"
            ))
        };
        if key.is_empty() {
            return error(&"Key cannot be blank");
        }
        if !key
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
        {
            return error(&"Key contains invalid characters");
        }
        if key.len() > 128 {
            return error(&"Key is too long (limit: 128 characters)");
        }
        if key.starts_with("consul-") {
            return error(&"Key prefix 'consul-' is reserved for internal use");
        }
        if value.chars().count() > 512 {
            return error(&"Value is too long (limit: 512 characters)");
        }
    }
    Ok(meta)
}
