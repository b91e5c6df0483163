//! Rules for new registrations, from the API and from files. Stored services are exempt, so that they still load. Pure.

use serde_json::Value;

use super::Error;
use agent_state::Service;
use agent_types::name::check_trimmed;

/// Maximum number of checks of a service. Each one is a task of the agent, and part of every answer about the service's health.
pub const CHECKS_MAX: usize = 1000;

/// Refuses a service with this many checks, if they are too many.
///
/// # Errors
/// More than [`CHECKS_MAX`].
pub fn check_count(service_id: &str, checks: usize) -> Result<(), Error> {
    if checks <= CHECKS_MAX {
        return Ok(());
    }
    Err(Error::Service(format!(
        "Service {service_id:?} would have {checks} checks, and the limit is {CHECKS_MAX}: combine or remove checks"
    )))
}

/// Refuses stray spaces around the name of a service, and around the services that its proxy refers to. Intentions and lookups
/// would not match them.
///
/// # Errors
/// The first such name.
pub fn check_names(service: &Service) -> Result<(), Error> {
    let check = |what: &str, name: &str| {
        check_trimmed(what, name).map_err(|error| Error::Service(error.to_string()))
    };
    check("service name", &service.service)?;
    let Some(mesh) = &service.mesh else {
        return Ok(());
    };

    check("DestinationServiceName", &mesh.destination)?;
    let proxy: Value = serde_json::from_str(&mesh.proxy).unwrap_or_default();
    for upstream in proxy["Upstreams"].as_array().into_iter().flatten() {
        for field in ["DestinationName", "Datacenter"] {
            check(field, upstream[field].as_str().unwrap_or_default())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::service_definition::RawDefinition;
    use crate::testing::load_text;

    #[test]
    fn rules_for_new_services_apply_to_files_but_not_to_stored_services() {
        let checks = |count| vec![json!({"ttl": "1s"}); count];
        let sidecar = |upstream| json!({"sidecar_service": {"proxy": {"upstreams": [upstream]}}});
        let load = |service: &Value| {
            let file = json!({"data_dir": "/d", "service": service});
            load_text("a.json", &file.to_string()).map(drop)
        };
        for (service, wanted) in [
            (json!({"name": "web "}), "remove the space"),
            (
                json!({"name": "web", "connect": sidecar(json!({"destination_name": " db"}))}),
                "remove the space",
            ),
            (
                json!({"name": "web", "connect": sidecar(json!({"datacentre": "dc2"}))}),
                "datacentre",
            ),
            (
                json!({"name": "web", "checks": checks(CHECKS_MAX + 1)}),
                "the limit is 1000",
            ),
        ] {
            let error = load(&service).unwrap_err().to_string();
            assert!(error.contains(wanted), "{error}");
            let (stored, _) = RawDefinition::service(service).unwrap();
            RawDefinition::persisted(stored.0).services().unwrap();
        }
        load(&json!({"name": "a b", "checks": checks(CHECKS_MAX)})).unwrap();
    }
}
