//! Addresses to join that a provider lists: `provider=k8s label_selector="app=consul"` in `retry_join`.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent_env::Net;
use agent_types::go_bool;

mod kubernetes;

use kubernetes::{ApiServer, PodQuery};

/// Providers of Consul that are not supported.
const OTHERS: [&str; 16] = [
    "aliyun",
    "aws",
    "azure",
    "digitalocean",
    "gce",
    "hcp",
    "linode",
    "mdns",
    "os",
    "packet",
    "scaleway",
    "softlayer",
    "srv",
    "tencentcloud",
    "triton",
    "vsphere",
];

/// What to use in place of a provider that is not supported.
const ALTERNATIVE: &str =
    "use addresses, a DNS name that resolves to the servers, or provider=k8s on Kubernetes";

/// Whether an entry names a provider, and is no address.
pub(crate) fn has_provider(entry: &str) -> bool {
    entry.contains("provider=") || entry.contains("exec=")
}

/// Checks an entry that names a provider. Messages contain no values, which may be secrets.
///
/// # Errors
/// What is wrong with it, or what to use instead.
pub(crate) fn check(entry: &str) -> Result<(), String> {
    parse(entry).map(drop)
}

/// The addresses in `entries`, with those that providers list now in place of their entries. Errors are logged.
pub(crate) async fn addresses(net: &Arc<dyn Net>, entries: &[String]) -> Vec<String> {
    let mut addresses = Vec::new();
    for entry in entries {
        if !has_provider(entry) {
            addresses.push(entry.clone());
            continue;
        }
        let found = match (parse(entry), ApiServer::of_this_pod()) {
            (Ok(query), Ok(server)) => server.addresses(Arc::clone(net), &query).await,
            (Err(error), _) | (_, Err(error)) => Err(error),
        };
        match found {
            Ok(found) => {
                let servers = found.join(" ");
                tracing::info!(target: "agent", "Discovered servers: provider=k8s servers={servers:?}");
                addresses.extend(found);
            }
            Err(error) => {
                tracing::error!(target: "agent", error, "Cannot discover servers: provider=k8s");
            }
        }
    }
    addresses
}

fn parse(entry: &str) -> Result<PodQuery, String> {
    let mut settings = pairs(entry)?;
    match settings.remove("provider").as_deref() {
        Some("k8s") => {}
        Some(other) if OTHERS.contains(&other) => {
            return Err(format!("provider={other} is not supported: {ALTERNATIVE}"));
        }
        Some(other) => return Err(format!("unknown provider {other:?}: {ALTERNATIVE}")),
        None => return Err(format!("no provider is set: {ALTERNATIVE}")),
    }
    let mut take = |name: &str| settings.remove(name).unwrap_or_default();
    let query = PodQuery {
        namespace: match take("namespace") {
            namespace if namespace.is_empty() => "default".to_owned(),
            namespace => namespace,
        },
        label_selector: take("label_selector"),
        field_selector: take("field_selector"),
        host_network: match take("host_network").as_str() {
            "" => false,
            text => go_bool::parse(text).ok_or("host_network must be true or false")?,
        },
    };
    match settings.keys().next().map(String::as_str) {
        None => Ok(query),
        Some("kubeconfig") => Err(
            "provider=k8s does not support kubeconfig: the agent uses the service account of its pod. Outside of Kubernetes, use addresses or a DNS name"
                .to_owned(),
        ),
        Some(other) => Err(format!(
            "provider=k8s has no setting {other:?}: the settings are namespace, label_selector, field_selector and host_network"
        )),
    }
}

/// Splits `key=value key="value with spaces"`.
fn pairs(entry: &str) -> Result<BTreeMap<String, String>, String> {
    let mut pairs = BTreeMap::new();
    let mut rest = entry.trim();
    while !rest.is_empty() {
        let (key, after) = rest.split_once('=').ok_or("a setting has no value")?;
        let key = key.trim();
        let (value, after) = value(after.trim_start()).map_err(|why| format!("{key}: {why}"))?;
        if pairs.insert(key.to_owned(), value).is_some() {
            return Err(format!("{key} is set twice"));
        }
        rest = after.trim_start();
    }
    Ok(pairs)
}

/// Reads a value, which may be quoted. Returns it with the text after it.
fn value(text: &str) -> Result<(String, &str), &'static str> {
    let Some(quoted) = text.strip_prefix('"') else {
        let end = text.find(char::is_whitespace).unwrap_or(text.len());
        let (value, rest) = text.split_at(end);
        return match value.contains(['=', '"']) {
            true => Err("a value with = needs double quotes around it"),
            false => Ok((value.to_owned(), rest)),
        };
    };
    let mut value = String::new();
    let mut chars = quoted.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Ok((value, &quoted[at + 1..])),
            '\\' => value.extend(chars.next().map(|(_, c)| c)),
            c => value.push(c),
        }
    }
    Err("a quote is not closed")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_have_the_syntax_of_consul() {
        let entry = r#"provider=k8s namespace=consul label_selector="app=consul,component in (\"server\")" field_selector="spec.nodeName!=x" host_network=true"#;
        let wanted = PodQuery {
            namespace: "consul".into(),
            label_selector: "app=consul,component in (\"server\")".into(),
            field_selector: "spec.nodeName!=x".into(),
            host_network: true,
        };
        assert_eq!(parse(entry), Ok(wanted));
        let least = parse(" provider = k8s ").unwrap();
        assert_eq!(
            (least.namespace.as_str(), least.host_network),
            ("default", false)
        );
    }

    #[test]
    fn mistakes_and_other_providers_have_a_remedy_without_secrets() {
        for (entry, wanted) in [
            (
                "provider=aws secret_access_key=hidden",
                "provider=aws is not supported: use addresses, a DNS name",
            ),
            ("provider=k9s", "unknown provider \"k9s\": use addresses"),
            ("exec=run", "no provider is set: use addresses"),
            (
                "provider=k8s label_selector=app=consul",
                "label_selector: a value with = needs double quotes around it",
            ),
            ("provider=k8s namespace", "a setting has no value"),
            (
                "provider=k8s namespace=\"a",
                "namespace: a quote is not closed",
            ),
            ("provider=k8s provider=k8s", "provider is set twice"),
            (
                "provider=k8s host_network=on",
                "host_network must be true or false",
            ),
            (
                "provider=k8s kubeconfig=/x",
                "provider=k8s does not support kubeconfig: ",
            ),
            (
                "provider=k8s label=x",
                "provider=k8s has no setting \"label\": the settings are",
            ),
        ] {
            let error = check(entry).unwrap_err();
            assert!(error.starts_with(wanted), "{entry}: {error}");
            assert!(!error.contains("hidden"), "{error}");
        }
    }
}
