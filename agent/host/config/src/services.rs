//! Services and checks in configuration files.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Display;
use std::time::Duration;

use serde_json::Value;

use super::build::{REQUEST_BYTES_MAX, at_least, invalid, within};
use super::layer::{CheckDefinition, Layer, Number, ServiceDefinition};
use super::places::Place;
use super::{CheckSettings, Error};
use crate::service_definition::RawDefinition;
use agent_state::SERF_HEALTH;

/// The warning about a definition that equals an earlier one, as when a file is loaded twice.
const REPEATED: &str = "it repeats an earlier definition, and is skipped";

/// The warning about a check with the ID [`SERF_HEALTH`]. Consul starts with such a file.
const RESERVED: &str = "the check ID \"serfHealth\" belongs to the node's gossip check, so the agent renames your check: choose another ID";

/// The services, in the order of the files. Ids must be unique.
pub(super) fn services(
    layer: &Layer,
    warnings: &mut Vec<String>,
) -> Result<Vec<RawDefinition>, Error> {
    let mut ids = Ids::default();
    let mut seen = HashSet::new();
    let mut services = Vec::new();
    for ServiceDefinition { raw, place } in layer.service.iter().chain(&layer.services) {
        if !seen.insert(&raw.0) {
            warnings.push(invalid_definition("service", raw, place, &REPEATED).to_string());
            continue;
        }
        let own = raw.new_services();
        let own = own.map_err(|error| invalid_definition("service", raw, place, &error))?;
        for own in own {
            if own.checks.iter().any(|check| check.id == SERF_HEALTH) {
                warnings.push(invalid_definition("service", raw, place, &RESERVED).to_string());
            }
            ids.insert("service", own.service.id, place)?;
        }
        services.push(raw.clone());
    }
    Ok(services)
}

/// The IDs of all service or check definitions, each with the position of its definition.
#[derive(Default)]
struct Ids<'a>(BTreeMap<String, &'a Option<Place>>);

impl<'a> Ids<'a> {
    fn insert(&mut self, kind: &str, id: String, place: &'a Option<Place>) -> Result<(), Error> {
        let text = format!("duplicate {kind} definition: {id:?} is defined twice");
        match self.0.insert(id, place) {
            None => Ok(()),
            Some(Some(first)) => Err(error_at(place, format!("{text}, first at {first}"))),
            Some(None) => Err(error_at(place, text)),
        }
    }
}

/// Builds an error for a definition, with the definition's name and position.
fn invalid_definition(
    kind: &str,
    definition: &RawDefinition,
    place: &Option<Place>,
    error: &dyn Display,
) -> Error {
    let name = definition.0.get("name").and_then(Value::as_str);
    let name = name.filter(|name| !name.is_empty());
    let name = name.map_or_else(String::new, |name| format!(" {name:?}"));
    error_at(place, format!("{kind}{name}: {error}"))
}

fn error_at(place: &Option<Place>, message: String) -> Error {
    match place {
        Some(place) => place.error(message),
        None => Error::Invalid(message),
    }
}

/// One end of a port range; `None` if it disables the range.
fn port(key: &str, value: Option<Number>, default: u16) -> Result<Option<u16>, Error> {
    match value {
        Some(Number(number)) if number < 1 => Ok(None),
        value => within(key, value, default, 1, 65535).map(Some),
    }
}

/// The port range for exposed checks. An empty range is only a warning, because an agent that exposes no check works without one.
pub(super) fn expose_ports(
    layer: &Layer,
    warnings: &mut Vec<String>,
) -> Result<Option<(u16, u16)>, Error> {
    let min = port("ports.expose_min_port", layer.ports.expose_min_port, 21500)?;
    let max = port("ports.expose_max_port", layer.ports.expose_max_port, 21755)?;
    match min.zip(max) {
        Some((min, max)) if min > max => {
            warnings.push(format!(
                "ports.expose_min_port ({min}) is more than ports.expose_max_port ({max}), so no check can be exposed: correct the range"
            ));
            Ok(None)
        }
        range => Ok(range),
    }
}

/// The port range for sidecars.
pub(super) fn sidecar_ports(layer: &Layer) -> Result<Option<(u16, u16)>, Error> {
    let min = port(
        "ports.sidecar_min_port",
        layer.ports.sidecar_min_port,
        21000,
    )?;
    let max = port(
        "ports.sidecar_max_port",
        layer.ports.sidecar_max_port,
        21255,
    )?;
    match min.zip(max) {
        Some((min, max)) if min > max => invalid(format!(
            "sidecar_min_port must be less than sidecar_max_port: {min} is more than {max}"
        )),
        range => Ok(range),
    }
}

/// The checks outside service definitions.
pub(super) fn checks(
    layer: &Layer,
    warnings: &mut Vec<String>,
) -> Result<Vec<RawDefinition>, Error> {
    let mut ids = Ids::default();
    let mut seen = HashSet::new();
    let mut checks = Vec::new();
    for CheckDefinition { raw, place } in layer.check.iter().chain(&layer.checks) {
        if !seen.insert(&raw.0) {
            warnings.push(invalid_definition("check", raw, place, &REPEATED).to_string());
            continue;
        }
        let check = raw.to_check();
        let check = check.map_err(|error| invalid_definition("check", raw, place, &error))?;
        if check.id == SERF_HEALTH {
            warnings.push(invalid_definition("check", raw, place, &RESERVED).to_string());
        }
        ids.insert("check", check.id, place)?;
        checks.push(raw.clone());
    }
    Ok(checks)
}

pub(super) fn settings(layer: &Layer) -> Result<CheckSettings, Error> {
    Ok(CheckSettings {
        output_max_size: within(
            "check_output_max_size",
            layer.check_output_max_size,
            4096,
            1,
            REQUEST_BYTES_MAX,
        )?,
        update_interval: at_least(
            "check_update_interval",
            layer.check_update_interval,
            Duration::from_secs(300),
            Duration::ZERO,
        )?,
        discard_output: layer.discard_check_output.unwrap_or(false),
        enable_script_checks: layer.enable_script_checks.unwrap_or(false),
        enable_local_script_checks: layer.enable_local_script_checks.unwrap_or(false),
    })
}
