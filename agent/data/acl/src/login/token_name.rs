//! Names of the tokens that auth methods create.

use serde_json::{Map, Value};

use super::{ConfigError, Identity, Interpolation};
use crate::validate::TOKEN_NAME_MAX;
use agent_state::AclMethod;

const TOKEN_NAME_FORMAT: &str = AclMethod::TOKEN_NAME_FORMAT;

/// Default format. Source: Consul.
const DEFAULT: &str = "${auth_method_type}-${auth_method_name}";

/// Variables that every auth method has.
const VARIABLES: [&str; 2] = ["auth_method_type", "auth_method_name"];

/// Checks that a format uses only the variables in `known` and those that every auth method has.
pub(super) fn check_format(format: &str, known: &[String]) -> Result<(), ConfigError> {
    let parsed = Interpolation::parse(format).map_err(ConfigError::InvalidTokenNameFormat)?;
    let is_known =
        |name: &str| VARIABLES.contains(&name) || known.iter().any(|variable| variable == name);
    match parsed.variables().find(|name| !is_known(name)) {
        None => Ok(()),
        Some(name) => Err(ConfigError::UnknownTokenNameVariable {
            name: name.to_owned(),
            available: [&VARIABLES.map(str::to_owned)[..], known].concat(),
        }),
    }
}

/// The name of the token that an auth method creates for an identity, truncated to the maximum length of a token name.
pub fn token_name(method: &AclMethod, identity: &Identity) -> String {
    let config: Map<String, Value> = serde_json::from_str(&method.config).unwrap_or_default();
    let format = config.get(TOKEN_NAME_FORMAT).and_then(Value::as_str);
    let mut values = identity.variables.clone();
    for (name, value) in VARIABLES.into_iter().zip([&method.kind, &method.name]) {
        values.insert(name.to_owned(), value.clone());
    }
    // The format was checked when it was written.
    let parsed = Interpolation::parse(format.unwrap_or(DEFAULT));
    let mut name = parsed
        .map(|format| format.fill(&values))
        .unwrap_or_default();
    name.truncate(name.floor_char_boundary(TOKEN_NAME_MAX));
    name
}
