//! Removes secrets from objects, agents' answers and logs. Pure.
//!
//! The values of the cluster's Secrets are removed wherever they appear. Other secrets, and all secrets if the user may not read
//! the Secrets, are detected by field names such as `token` and `encrypt`, and keys by their format. In case of doubt, a value is
//! removed.

mod names;
#[cfg(test)]
mod tests;
mod text;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::ByteString;
use serde_json::{Map, Value};

use names::{is_secret_flag, names_secret, words};
use text::{without_private_keys, without_secrets};

/// The placeholder that replaces a secret.
pub(super) const REDACTED: &str = "<redacted>";

/// Minimum length of a Secret's value for it to be removed everywhere. Shorter values also occur in ordinary words.
const VALUE_LENGTH_MIN: usize = 8;

/// A key in a Secret that ends in one of these words has a value that is not secret.
const PUBLIC_KEYS: [&str; 11] = [
    "accessor",
    "bucket",
    "endpoint",
    "host",
    "name",
    "namespace",
    "region",
    "since",
    "url",
    "user",
    "username",
];

/// Fields whose `token` is a confirmation code for a recovery, not a secret.
const CODES: [&str; 3] = ["moveAside", "raft_set_aside", "recovery"];

/// Fields of references to Secrets and to service account tokens.
const REFERENCE_FIELDS: [&str; 10] = [
    "audience",
    "defaultMode",
    "expirationSeconds",
    "items",
    "key",
    "name",
    "namespace",
    "optional",
    "path",
    "secretName",
];

/// Environment variables whose values are kept, besides those that begin with `OPERATOR_`.
const KNOWN_VARIABLES: [&str; 9] = [
    "AWS_REGION",
    "CONSUL_CACERT",
    "CONSUL_HTTP_ADDR",
    "CONSUL_TLS_SERVER_NAME",
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "NO_PROXY",
    "SSL_CERT_FILE",
    "TZ",
];

/// Removes secrets.
pub(super) struct Redactor {
    /// Known secret values, longest first, because a shorter value may be part of a longer one.
    known: Vec<String>,
}

impl Redactor {
    /// Creates a redactor that removes the `known` values wherever they appear. See [`secret_values`] and [`configured_secrets`].
    pub(super) fn new(known: impl IntoIterator<Item = String>) -> Self {
        let mut all = BTreeSet::new();
        for value in known {
            // Also redact the URL-encoded form of a base64 value. Escape only the characters that all encoders escape:
            // `percent::COMPONENT` also escapes `!`, so it would miss `a!b%2B`.
            let escaped = value.replace('+', "%2B").replace('/', "%2F");
            all.insert(escaped.replace('=', "%3D"));
            all.insert(value);
        }
        let mut known: Vec<String> = all.into_iter().collect();
        known.sort_by_key(|value| std::cmp::Reverse(value.len()));
        Redactor { known }
    }

    /// Removes the secrets of an object, an answer or a configuration.
    pub(super) fn json(&self, value: &mut Value) {
        self.value("", value);
    }

    /// Removes the secrets of a text, which may be a JSON document.
    pub(super) fn text(&self, text: &str) -> String {
        if text.trim_start().starts_with(['{', '['])
            && let Ok(mut json) = serde_json::from_str::<Value>(text)
        {
            self.json(&mut json);
            return format!("{json:#}");
        }
        self.plain(&without_private_keys(text, &mut 0))
    }

    /// Removes the secrets of a log, line by line.
    pub(super) fn log(&self) -> LogRedactor<'_> {
        LogRedactor {
            redactor: self,
            key_lines: 0,
        }
    }

    /// Redacts a value. `name` is the name of its field.
    fn value(&self, name: &str, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.text(text),
            Value::Array(items) => self.list(name, items),
            Value::Object(fields) => self.fields(name, fields),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    fn fields(&self, parent: &str, fields: &mut Map<String, Value>) {
        for (name, mut value) in std::mem::take(fields) {
            match name.as_str() {
                // Drop the field ownership data, which is longer than the object itself.
                "managedFields" => continue,
                // These annotations hold a copy of the object.
                "kubectl.kubernetes.io/last-applied-configuration"
                | operator_api::names::FORMER_TEMPLATE => value = REDACTED.into(),
                "token" if CODES.contains(&parent) => self.value(&name, &mut value),
                _ if names_secret(&name) => self.hide(&mut value),
                _ => self.value(&name, &mut value),
            }
            fields.insert(self.without_known(&name), value);
        }
    }

    fn list(&self, name: &str, items: &mut [Value]) {
        let mut follows_flag = false;
        for item in items {
            let is_flag = item.as_str().is_some_and(is_secret_flag);
            match item {
                Value::String(text) if follows_flag => *text = REDACTED.to_owned(),
                Value::Object(fields) if name == "env" => self.variable(fields),
                other => self.value(name, other),
            }
            follows_flag = is_flag;
        }
    }

    /// An environment variable of a container. Any of them may contain a secret.
    fn variable(&self, fields: &mut Map<String, Value>) {
        let name = fields.get("name").and_then(Value::as_str);
        let is_known = name
            .is_some_and(|name| KNOWN_VARIABLES.contains(&name) || name.starts_with("OPERATOR_"));
        if !is_known && let Some(value) = fields.get_mut("value") {
            *value = REDACTED.into();
        }
        self.fields("env", fields);
    }

    /// Redacts all values below a secret field. Field names and references to Secrets are kept.
    fn hide(&self, value: &mut Value) {
        match value {
            Value::Object(fields) if is_reference(fields) => self.fields("", fields),
            Value::Object(fields) => fields.values_mut().for_each(|value| self.hide(value)),
            Value::Array(items) => items.iter_mut().for_each(|item| self.hide(item)),
            Value::String(text) if text.is_empty() => {}
            Value::String(_) | Value::Number(_) => *value = REDACTED.into(),
            Value::Null | Value::Bool(_) => {}
        }
    }

    fn without_known(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for secret in &self.known {
            if text.contains(secret.as_str()) {
                text = text.replace(secret.as_str(), REDACTED);
            }
        }
        text
    }

    fn plain(&self, text: &str) -> String {
        without_secrets(&self.without_known(text))
    }
}

/// Removes the secrets of a log. A private key may have several lines.
pub(super) struct LogRedactor<'a> {
    redactor: &'a Redactor,
    /// How many more lines the current private key may have. 0 outside of a key.
    key_lines: usize,
}

impl LogRedactor<'_> {
    /// Redacts the next line, which has no trailing newline.
    pub(super) fn line(&mut self, line: &str) -> String {
        let line = without_private_keys(line, &mut self.key_lines);
        self.redactor.plain(&line)
    }
}

/// Values of a Secret that must not appear anywhere. Certificates are public.
pub(super) fn secret_values(data: &BTreeMap<String, ByteString>) -> Vec<String> {
    let mut values = Vec::new();
    for (key, ByteString(bytes)) in data {
        let text = operator_api::agent::text_file::decode(bytes);
        let Ok(text) = text.or_else(|_| String::from_utf8(bytes.clone())) else {
            continue;
        };
        match serde_json::from_str::<Value>(&text) {
            // A configuration file of the agents.
            Ok(json @ Value::Object(_)) => values.extend(configured_secrets(&json)),
            _ if words(key)
                .last()
                .is_some_and(|word| PUBLIC_KEYS.contains(&word.as_str())) => {}
            _ => {
                let mut is_certificate = false;
                for line in text.lines().map(str::trim) {
                    if line.starts_with("-----") {
                        is_certificate = line.starts_with("-----BEGIN CERTIFICATE");
                    } else if !is_certificate {
                        values.push(line.to_owned());
                    }
                }
            }
        }
    }
    values.retain(|value| value.len() >= VALUE_LENGTH_MIN);
    values
}

/// Secret values in a configuration of the agents.
pub(super) fn configured_secrets(config: &Value) -> Vec<String> {
    let mut found = Vec::new();
    add_configured_secrets(config, false, &mut found);
    found.retain(|value| value.len() >= VALUE_LENGTH_MIN);
    found
}

fn add_configured_secrets(config: &Value, is_secret: bool, found: &mut Vec<String>) {
    match config {
        Value::String(text) if is_secret => found.push(text.clone()),
        Value::Array(items) => {
            for item in items {
                add_configured_secrets(item, is_secret, found);
            }
        }
        Value::Object(fields) => {
            for (name, value) in fields {
                add_configured_secrets(value, is_secret || names_secret(name), found);
            }
        }
        _ => {}
    }
}

/// Whether an object refers to a Secret instead of containing one.
fn is_reference(fields: &Map<String, Value>) -> bool {
    let names = ["name", "path", "secretName"];
    names.iter().any(|name| fields.contains_key(*name))
        && fields
            .keys()
            .all(|name| REFERENCE_FIELDS.contains(&name.as_str()))
}
