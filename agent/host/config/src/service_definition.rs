//! Definitions of services and checks, from configuration files and the API: parsing and validation. Pure.
//!
//! Both sources use Consul's fields: `DeregisterCriticalServiceAfter` in JSON is `deregister_critical_service_after` in
//! a file. `shape.rs` normalizes both to the same form, which is also the persisted one.

pub mod admission;
mod check;
mod field_error;
pub mod form;
mod mesh;
mod old_formats;
mod ports;
mod service;
mod shape;
mod sidecar;
#[cfg(test)]
mod tests;
pub mod unknown_fields;

pub use check::{CheckDefinition, Http, Kind, Tls};
pub use field_error::FieldError;
pub use mesh::parse as parse_mesh;
pub use ports::{PortError, PortFields, read as read_ports};
pub use service::ServiceDefinition;
pub use sidecar::{Sidecar, choose_port, sidecar_id};

use serde::de::DeserializeOwned;
use serde_json::Value;

use agent_types::{Secret, name};

use shape::{UnknownKeys, normalize};

/// Maximum nesting depth of a service definition. The persisted file and API responses add a few levels, and the JSON parser
/// accepts at most 127.
const DEPTH_MAX: usize = 120;

/// Why a definition is invalid. The texts are Consul's where Consul has the same check.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The definition cannot be decoded.
    #[error("Request decode failed: {0}")]
    Decode(String),
    /// A field has an invalid value.
    #[error("Request decode failed: {0}")]
    Field(FieldError),
    /// The named ports are invalid.
    #[error(transparent)]
    Ports(#[from] PortError),
    /// A service without a name.
    #[error("Missing service name")]
    NoServiceName,
    /// A check without a name.
    #[error("Missing check name")]
    NoCheckName,
    /// An unknown status.
    #[error("Bad check status")]
    BadStatus,
    /// The check has the ID of the node's `serfHealth` check, so the leader would overwrite it.
    #[error(
        "The check ID \"serfHealth\" belongs to the node's gossip check, whose status would hide the failures of your check: choose another ID"
    )]
    ReservedCheckId,
    /// Invalid or contradictory settings of a check.
    #[error("Invalid check: {0}")]
    Check(String),
    /// Invalid or contradictory settings of a service.
    #[error("{0}")]
    Service(String),
}

/// Deserializes the fields of a normalized definition.
///
/// # Errors
/// The first field with an invalid value. Unlike serde's own error, this error names the field.
fn read_fields<T: DeserializeOwned>(definition: &Value) -> Result<T, Error> {
    let error = match T::deserialize(definition) {
        Ok(fields) => return Ok(fields),
        Err(error) => error,
    };

    let field_error = |(key, value): (&String, &Value)| {
        let read = |value: Value| {
            T::deserialize(Value::Object([(key.clone(), value)].into_iter().collect()))
        };
        let error = read(value.clone()).err()?.to_string();
        let unquoted = serde_json::from_str::<Value>(value.as_str().unwrap_or_default());
        // Detect a valid value that was quoted by mistake. Exclude durations: a quoted duration without a unit gets its own
        // message.
        let is_quoted = !error.starts_with("time: ")
            && unquoted.is_ok_and(|value| !value.is_null() && read(value).is_ok());
        Some(match key.as_str() {
            // Do not quote the value, which is a secret.
            "token" => format!("{key}: expected a string"),
            key if is_quoted => {
                format!("{key}: found a string: remove the quotes")
            }
            key if read(Value::Array(vec![value.clone()])).is_ok() => {
                format!("{key}: expected a list, as in {key} = [\"a\", \"b\"]")
            }
            key => format!("{key}: {error}"),
        })
    };

    let named = definition
        .as_object()
        .into_iter()
        .flatten()
        .find_map(field_error);
    Err(Error::Decode(named.unwrap_or_else(|| error.to_string())))
}

/// The definition of a service or a check in the normalized form, before validation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawDefinition(pub Value);

impl RawDefinition {
    /// Parses a service definition from the API. Unknown fields are left out; the names of the non-empty ones are returned.
    ///
    /// # Errors
    /// When the value is not an object.
    pub fn service(value: Value) -> Result<(Self, Vec<String>), Error> {
        if depth(&value) > DEPTH_MAX {
            return Err(Error::Decode(format!(
                "nested more than {DEPTH_MAX} levels deep"
            )));
        }
        let mut names = Vec::new();
        let unknown = &mut UnknownKeys::Collect(&mut names);
        let mut normalized = normalize(value, shape::SERVICE, unknown).map_err(Error::Field)?;
        sidecar::normalize_block(&mut normalized, unknown).map_err(Error::Field)?;
        check_service_names(&normalized).map_err(|error| Error::Service(error.to_string()))?;
        Ok((Self(normalized), names))
    }

    /// Parses a check definition from the API. Unknown fields are left out; the names of the non-empty ones are returned.
    ///
    /// # Errors
    /// When the value is not an object.
    pub fn check(value: Value) -> Result<(Self, Vec<String>), Error> {
        let mut names = Vec::new();
        let unknown = &mut UnknownKeys::Collect(&mut names);
        let normalized = normalize(value, shape::CHECK, unknown).map_err(Error::Field)?;
        check_names(&normalized, id_fields(&normalized))
            .map_err(|error| Error::Check(error.to_string()))?;
        Ok((Self(normalized), names))
    }

    /// Parses a service definition from a configuration file, where unknown fields are an error.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn service_in_file(value: Value) -> Result<Self, FieldError> {
        let mut normalized = normalize(value, shape::SERVICE, &mut UnknownKeys::Reject)?;
        sidecar::normalize_block(&mut normalized, &mut UnknownKeys::Reject)?;
        check_service_names(&normalized)?;
        Ok(Self(normalized))
    }

    /// Parses a check definition from a configuration file, where unknown fields are an error.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn check_in_file(value: Value) -> Result<Self, FieldError> {
        let normalized = normalize(value, shape::CHECK, &mut UnknownKeys::Reject)?;
        check_names(&normalized, id_fields(&normalized))?;
        Ok(Self(normalized))
    }

    /// Separates the service from the sidecar that its `SidecarService` block requests.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn split(&self) -> Result<(Self, Option<Sidecar>), Error> {
        let (service, sidecar) = sidecar::split(&self.0)?;
        Ok((Self(service), sidecar))
    }

    /// Sets the token, unless the definition contains one.
    #[must_use]
    pub fn with_default_token(mut self, token: &Secret) -> Self {
        let own_token = self.0.get("token").and_then(Value::as_str).unwrap_or("");
        if own_token.is_empty()
            && !token.0.is_empty()
            && let Some(fields) = self.0.as_object_mut()
        {
            fields.insert("token".to_owned(), Value::String(token.0.clone()));
        }
        self
    }

    /// The services that the definition registers: the service and its sidecar, if any. The sidecar's port is not
    /// final.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn services(&self) -> Result<Vec<ServiceDefinition>, Error> {
        let (own, sidecar) = self.split()?;
        let mut all = vec![own.to_service()?];
        if let Some(sidecar) = sidecar {
            // Use a placeholder port for validation. The real port is assigned at registration.
            all.push(sidecar.with_port(1).to_service()?);
        }
        Ok(all)
    }

    /// As [`RawDefinition::services`], for a new registration. Also applies the rules of [`admission`], and refuses unknown
    /// fields of the mesh.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn new_services(&self) -> Result<Vec<ServiceDefinition>, Error> {
        if let Some(path) = unknown_fields::first_in_mesh(&self.0) {
            return Err(Error::Field(FieldError::UnknownField(path)));
        }
        let all = self.services()?;
        for ServiceDefinition {
            service, checks, ..
        } in &all
        {
            admission::check_names(service)?;
            admission::check_count(&service.id, checks.len())?;
        }
        Ok(all)
    }

    /// Validates the definition as a service.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn to_service(&self) -> Result<ServiceDefinition, Error> {
        service::read(&self.0)
    }

    /// Validates the definition as a standalone check.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn to_check(&self) -> Result<CheckDefinition, Error> {
        check::read_standalone(&self.0)
    }
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// The fields that hold a check's ID. If no ID is set, the name serves as the ID.
fn id_fields(check: &Value) -> &'static [&'static str] {
    let has = |key: &str| check[key].as_str().is_some_and(|id| !id.is_empty());
    if has("checkid") || has("id") {
        &["checkid", "id"]
    } else {
        &["name"]
    }
}

/// Rejects a service whose IDs or name cannot appear in a request path, because it could not be looked up or deregistered.
fn check_service_names(service: &Value) -> Result<(), FieldError> {
    check_names(service, &["id", "name"])?;
    let checks = service["checks"].as_array().into_iter().flatten();
    for check in checks.chain(service.get("check")) {
        check_names(check, &["checkid", "id"])?;
    }
    Ok(())
}

fn check_names(definition: &Value, keys: &[&'static str]) -> Result<(), FieldError> {
    for &key in keys {
        if let Some(text) = definition[key].as_str()
            && !name::is_printable(text)
        {
            return Err(FieldError::UnprintableName {
                key,
                text: text.to_owned(),
            });
        }
    }
    Ok(())
}
