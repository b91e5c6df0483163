//! The annotations of consul-k8s on a Service.
//!
//! An invalid value is reported and ignored, so a typo does not remove a service from the catalog. Only an unusable name prevents
//! the registration.

use std::collections::BTreeMap;

use super::sources::Service;
use super::{Key, excerpt};
use operator_api::crd::ToConsul;

/// Common prefix of the annotations.
pub(super) const PREFIX: &str = "consul.hashicorp.com/";
/// Annotation that opts a Service in or out.
pub(super) const SYNC: &str = "service-sync";
/// Meta key that every instance of a sync has.
pub(super) const NAMESPACE_META: &str = "external-k8s-ns";

const SOURCE_META: &str = "external-source";
const NAME_BYTES_MAX: usize = 255;
/// Limit for tags and meta together, so that several instances always fit into one transaction.
const TAGS_AND_META_BYTES_MAX: usize = 16 << 10;
/// Maximum number of meta keys from a Service. Consul accepts 64, and the sync needs up to 6 of them to record an instance's
/// origin.
const STRICT_META_KEYS_MAX: usize = 58;

/// The fields that all instances of a Service share.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Template {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) tags: Vec<String>,
    pub(super) meta: BTreeMap<String, String>,
    pub(super) weight: u16,
    pub(super) default_port: DefaultPort,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum DefaultPort {
    First,
    Named(String),
    Number(u16),
}

impl Template {
    /// Removes the meta entries that HashiCorp Consul rejects, although our agents accept them. Returns a failure message if any
    /// were removed.
    pub(super) fn drop_forbidden_meta(&mut self) -> Option<String> {
        let mut kept = 0;
        let mut dropped = Vec::new();
        self.meta.retain(|key, value| {
            if key == NAMESPACE_META || key == SOURCE_META {
                return true;
            }
            let is_allowed = kept < STRICT_META_KEYS_MAX
                && (1..=128).contains(&key.len())
                && key
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
                && !key.starts_with("consul-")
                && value.len() <= 512;
            if is_allowed {
                kept += 1;
            } else {
                dropped.push(key.clone());
            }
            is_allowed
        });
        (!dropped.is_empty()).then(|| format!(
"the meta {:?} is left out, because Consul forbids it: use at most {STRICT_META_KEYS_MAX} ports and {PREFIX}service-meta-* annotations in total; keys may only have letters, digits, '-' and '_' and must not start with \"consul-\"; values may have up to 512 bytes",
excerpt(&dropped.join(", "))
))
    }
}

/// Builds the template of a Service's instances. `None` if the Service should not or cannot be registered. Appends problems to
/// `failures`.
pub(super) fn template(
    settings: &ToConsul,
    key: &Key,
    service: &Service,
    failures: &mut Vec<String>,
) -> Option<Template> {
    let get = |name: &str| service.annotations.get(name).map(String::as_str);
    let mut report = |name: &str, remedy: &str| {
        let value = excerpt(get(name).unwrap_or_default());
        failures.push(format!("annotation {PREFIX}{name} is {value:?}: {remedy}"));
    };

    let is_synced = match get(SYNC) {
        Some("1" | "t" | "T" | "true" | "True" | "TRUE") => true,
        Some("0" | "f" | "F" | "false" | "False" | "FALSE") => false,
        Some(_) => {
            report(
                SYNC,
                "set \"true\" or \"false\"; until then syncByDefault applies",
            );
            settings.sync_by_default
        }
        None => settings.sync_by_default,
    };
    if !is_synced {
        return None;
    }

    let name = match get("service-name").map(str::trim) {
        Some(name) if is_usable_name(name) => name.to_owned(),
        Some(_) => {
            let remedy = "the Service is not registered until the name in this annotation has 1 to 255 printable bytes";
            report("service-name", remedy);
            return None;
        }
        None => default_name(settings, key),
    };

    let weight = match get("service-weight").map(|text| text.trim().parse()) {
        None => 1,
        Some(Ok(weight @ 1..)) => weight,
        Some(_) => {
            report(
                "service-weight",
                "set a number from 1 to 65535; until then the weight is 1",
            );
            1
        }
    };

    let default_port = match get("service-port").map(|text| (text.trim(), text.trim().parse())) {
        None => DefaultPort::First,
        Some((_, Ok(number @ 1..))) => DefaultPort::Number(number),
        Some((name, _)) if service.ports.iter().any(|port| port.name == name) => {
            DefaultPort::Named(name.to_owned())
        }
        Some(_) => {
            let remedy = "set the name of a port of this Service, or a number from 1 to 65535; until then the first port is used";
            report("service-port", remedy);
            DefaultPort::First
        }
    };

    if name.eq_ignore_ascii_case("consul") {
        failures.push(format!(
            "not registered, because the name \"consul\" belongs to the servers: choose another one with the annotation {PREFIX}service-name"
        ));
        return None;
    }

    let mut tags = vec![settings.tag.clone()];
    tags.extend(split_tags(get("service-tags").unwrap_or_default()));
    let mut meta = meta(key, service);
    for (name, value) in &service.annotations {
        if let Some(key) = name.strip_prefix("service-meta-") {
            meta.insert(key.to_owned(), value.clone());
        }
    }

    let texts = tags.iter().chain(meta.keys()).chain(meta.values());
    // Add 3 bytes per string for the quotes and the separator.
    let bytes: usize = texts.map(|text| text.len() + 3).sum();
    if bytes > TAGS_AND_META_BYTES_MAX {
        failures.push(format!(
            "the Service is registered without its own tags and meta, because they have {bytes} bytes: shorten the annotations {PREFIX}service-tags and service-meta-* to at most {TAGS_AND_META_BYTES_MAX}"));
        tags.truncate(1);
        meta = self::meta(key, service);
    }

    Some(Template {
        namespace: key.namespace.clone(),
        name,
        tags,
        meta,
        weight,
        default_port,
    })
}

fn is_usable_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && agent_types::name::is_printable(name)
}

fn default_name(settings: &ToConsul, key: &Key) -> String {
    let prefix = settings.prefix.as_deref().unwrap_or_default();
    if settings.namespace_suffix {
        format!("{prefix}{}-{}", key.name, key.namespace)
    } else {
        format!("{prefix}{}", key.name)
    }
}

fn meta(key: &Key, service: &Service) -> BTreeMap<String, String> {
    let mut meta = BTreeMap::from([
        (SOURCE_META.to_owned(), "kubernetes".to_owned()),
        (NAMESPACE_META.to_owned(), key.namespace.clone()),
    ]);
    for port in &service.ports {
        meta.insert(format!("port-{}", port.name), port.port.to_string());
    }
    meta
}

/// Splits at commas. `\,` is a comma within a tag.
fn split_tags(text: &str) -> Vec<String> {
    let mut tags = Vec::new();
    let mut tag = String::new();
    for part in text.split(',') {
        match part.strip_suffix('\\') {
            Some(beginning) => tag.extend([beginning, ","]),
            None => tags.push(std::mem::take(&mut tag) + part),
        }
    }
    // The text ended with a backslash, which escapes nothing.
    tags.extend(tag.strip_suffix(',').map(|rest| format!("{rest}\\")));
    let trimmed = tags.iter().map(|tag| tag.trim().to_owned());
    trimmed.filter(|tag| !tag.is_empty()).collect()
}
