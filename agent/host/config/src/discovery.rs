//! Cloud auto-join: `retry_join` entries that get their addresses from a provider, such as `provider=k8s
//! label_selector="app=consul"`. The cloud providers are in `agent-cloud`.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use agent_cloud::{Arguments, ArgumentsError, Search};
use agent_env::{Env, Random};
use agent_types::go_bool;

mod kubernetes;

use kubernetes::{ApiServer, PodQuery};

/// Consul's auto-join providers that this agent does not support.
const OTHERS: [&str; 13] = [
    "aliyun",
    "digitalocean",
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

/// The advice in errors about an unsupported provider.
const ALTERNATIVE: &str = "use addresses, a DNS name that resolves to the servers, or one of the providers aws, azure, gce and k8s";

/// Maximum number of discovered addresses to join. One successful join is enough, and each address costs a connection.
const ADDRESSES_MAX: usize = 64;

/// Why an entry is invalid. No message quotes a value that may be a secret.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    /// The entry is not a list of `key=value` pairs.
    #[error(transparent)]
    Syntax(#[from] ArgumentsError),
    /// The entry has no `provider`.
    #[error("no provider is set: {ALTERNATIVE}")]
    NoProvider,
    /// A provider that only Consul has.
    #[error("provider={0} is not supported: {ALTERNATIVE}")]
    UnsupportedProvider(String),
    /// A provider that Consul does not have either.
    #[error("unknown provider {0:?}: {ALTERNATIVE}")]
    UnknownProvider(String),
    /// The arguments of a cloud provider are invalid.
    #[error(transparent)]
    Cloud(Box<agent_cloud::Error>),
    /// `host_network` of `provider=k8s` is not a boolean.
    #[error("host_network must be true or false")]
    HostNetwork,
    /// `provider=k8s` has a `kubeconfig`.
    #[error(
        "provider=k8s does not support kubeconfig: the agent uses the service account of its pod. Outside of Kubernetes, use addresses or a DNS name"
    )]
    Kubeconfig,
    /// `provider=k8s` has an unknown setting.
    #[error(
        "provider=k8s has no setting {0:?}: the settings are namespace, label_selector, field_selector and host_network"
    )]
    UnknownPodSetting(String),
}

/// Why a provider returned no addresses.
#[derive(Debug, thiserror::Error)]
enum QueryError {
    #[error(transparent)]
    Entry(#[from] EntryError),
    #[error(transparent)]
    Cloud(Box<agent_cloud::Error>),
    #[error("this agent does not run in Kubernetes: the environment variable {0} is not set")]
    NotInKubernetes(&'static str),
    #[error("the service account of this pod cannot be used: {}: {error}", path.display())]
    ServiceAccount { path: PathBuf, error: io::Error },
    #[error(transparent)]
    Request(#[from] agent_client::Error),
    #[error(
        "Kubernetes does not allow this agent to list pods: grant its service account the list permission on pods in the namespace {namespace}"
    )]
    Forbidden { namespace: String },
    #[error("the list of pods cannot be read: {0}")]
    DecodePods(serde_json::Error),
}

/// The provider and query of a parsed entry.
enum Provider {
    Kubernetes(PodQuery),
    Cloud(Box<Search>),
}

/// Whether a `retry_join` entry names a provider rather than an address.
pub fn has_provider(entry: &str) -> bool {
    entry.contains("provider=") || entry.contains("exec=") || has_secret(entry)
}

/// Whether an entry contains credentials. Messages must not quote such an entry.
pub(crate) fn has_secret(entry: &str) -> bool {
    Arguments::has_secret(entry)
}

/// Checks an address for `agent join`, which does not support providers.
///
/// # Errors
/// When the address contains provider arguments. The message does not quote them.
pub fn check_address(address: &str) -> Result<(), &'static str> {
    if address.contains('=') {
        Err(
            "the address must be HOST or HOST:PORT: to search with a provider, put the entry into retry_join or retry_join_wan",
        )
    } else {
        Ok(())
    }
}

/// The entries with their secrets redacted, for logs and the API.
pub fn redacted(entries: &[String]) -> Vec<String> {
    entries.iter().map(|entry| redact(entry)).collect()
}

fn redact(entry: &str) -> String {
    if has_secret(entry) {
        Arguments::parse(entry).map_or_else(|_| "hidden".to_owned(), |found| found.redacted())
    } else {
        entry.to_owned()
    }
}

/// Checks an entry that names a provider. Messages contain no values, which may be secrets.
///
/// # Errors
/// See [`EntryError`].
pub fn check(entry: &str) -> Result<(), EntryError> {
    parse(entry).map(drop)
}

/// Returns warnings about the ignored arguments of an entry. The warnings omit the values.
pub fn warnings(entry: &str) -> Vec<String> {
    match parse(entry) {
        Ok(Provider::Cloud(search)) => search.warnings,
        _ => Vec::new(),
    }
}

/// Resolves an entry: a plain address is returned as is, and a provider is queried for its addresses. Logs the error and returns
/// `None` if the query fails.
pub async fn addresses(env: &Env, entry: &str) -> Option<Vec<String>> {
    if !has_provider(entry) {
        return Some(vec![entry.to_owned()]);
    }
    let provider = Arguments::parse(entry)
        .ok()
        .and_then(|mut found| found.take("provider"));
    let provider = provider.unwrap_or_default();
    // Box this future to keep the join task small, because that task lives as long as the agent.
    match Box::pin(ask_provider(env, entry)).await {
        Ok(found) => {
            let found = sample(found, &*env.random);
            let servers = found.join(" ");
            tracing::info!(target: "agent", "Discovered servers: provider={provider} servers={servers:?}");
            Some(found)
        }
        Err(error) => {
            tracing::error!(target: "agent", error = error.to_string(), "Cannot discover servers: provider={provider}");
            None
        }
    }
}

/// Keeps a random sample of at most [`ADDRESSES_MAX`] addresses, so that each attempt tries different ones.
fn sample(mut addresses: Vec<String>, random: &dyn Random) -> Vec<String> {
    if addresses.len() > ADDRESSES_MAX {
        for at in 0..ADDRESSES_MAX {
            let other = at + random.below((addresses.len() - at) as u64) as usize;
            addresses.swap(at, other);
        }
        addresses.truncate(ADDRESSES_MAX);
    }
    addresses
}

async fn ask_provider(env: &Env, entry: &str) -> Result<Vec<String>, QueryError> {
    let net = Arc::clone(&env.net);
    match parse(entry)? {
        Provider::Kubernetes(query) => ApiServer::of_this_pod()?.addresses(net, &query).await,
        Provider::Cloud(search) => {
            let found = search
                .addresses(net, &*env.clock, &|name| std::env::var(name).ok())
                .await
                .map_err(|error| QueryError::Cloud(Box::new(error)))?;
            Ok(found.iter().map(ToString::to_string).collect())
        }
    }
}

fn parse(entry: &str) -> Result<Provider, EntryError> {
    let mut settings = Arguments::parse(entry)?;
    match settings.take("provider").as_deref() {
        Some("k8s") => pod_query(settings).map(Provider::Kubernetes),
        Some(other) if OTHERS.contains(&other) => {
            Err(EntryError::UnsupportedProvider(other.to_owned()))
        }
        Some(other) => match Search::new(other, settings) {
            Some(Ok(search)) => Ok(Provider::Cloud(Box::new(search))),
            Some(Err(error)) => Err(EntryError::Cloud(Box::new(error))),
            None => Err(EntryError::UnknownProvider(other.to_owned())),
        },
        None => Err(EntryError::NoProvider),
    }
}

fn pod_query(mut settings: Arguments) -> Result<PodQuery, EntryError> {
    let mut take = |name: &'static str| settings.take(name).unwrap_or_default();
    let query = PodQuery {
        namespace: match take("namespace") {
            namespace if namespace.is_empty() => "default".to_owned(),
            namespace => namespace,
        },
        label_selector: take("label_selector"),
        field_selector: take("field_selector"),
        host_network: match take("host_network").as_str() {
            "" => false,
            text => go_bool::parse(text).ok_or(EntryError::HostNetwork)?,
        },
    };
    match settings.unknown() {
        None => Ok(query),
        Some("kubeconfig") => Err(EntryError::Kubeconfig),
        Some(other) => Err(EntryError::UnknownPodSetting(other.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pods(entry: &str) -> PodQuery {
        match parse(entry) {
            Ok(Provider::Kubernetes(query)) => query,
            _ => panic!("{entry}"),
        }
    }

    #[test]
    fn secrets_are_redacted_from_retry_join_entries() {
        let entries = [
            "10.0.0.1",
            "provider=k8s namespace=a",
            r#"secret_access_key = "a b=" provider=aws access_key_id=c session_token=d tag_value="x y""#,
            "secret_access_key=\"a",
        ];
        let wanted = [
            entries[0],
            entries[1],
            r#"provider=aws access_key_id=hidden secret_access_key=hidden session_token=hidden tag_value="x y""#,
            "hidden",
        ];
        assert_eq!(redacted(&entries.map(str::to_owned)), wanted);
    }

    #[test]
    fn configuration_errors_do_not_quote_secrets() {
        for entry in [
            "provder=aws secret_access_key=hidden",
            "provider=aws secret_access_key={{hidden}}",
        ] {
            let loaded = crate::testing::load_text(
                "a.hcl",
                &format!("data_dir = \"/d\"\nretry_join = [{entry:?}]"),
            );
            let error = loaded.unwrap_err().to_string();
            assert!(
                error.contains("retry_join: ") && !error.contains("hidden"),
                "{error}"
            );
        }
    }

    #[test]
    fn k8s_auto_join_entry_is_parsed_with_consul_syntax() {
        let entry = r#"provider=k8s namespace=consul label_selector="app=consul,component in (\"server\")" field_selector="spec.nodeName!=x" host_network=true"#;
        let wanted = PodQuery {
            namespace: "consul".into(),
            label_selector: "app=consul,component in (\"server\")".into(),
            field_selector: "spec.nodeName!=x".into(),
            host_network: true,
        };
        assert_eq!(pods(entry), wanted);
        let least = pods(" provider = k8s ");
        assert_eq!(
            (least.namespace.as_str(), least.host_network),
            ("default", false)
        );
    }

    #[test]
    fn errors_for_invalid_entries_suggest_a_fix_and_omit_secrets() {
        for (entry, wanted) in [
            (
                "provider=linode api_token=hidden",
                "provider=linode is not supported: use addresses, a DNS name",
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
            let error = check(entry).unwrap_err().to_string();
            assert!(error.starts_with(wanted), "{entry}: {error}");
            assert!(!error.contains("hidden"), "{error}");
        }
    }

    #[test]
    fn each_join_attempt_picks_64_random_addresses_from_a_longer_list() {
        let random = agent_env::SeededRandom::new(1);
        let all: Vec<String> = (0..1000).map(|number| number.to_string()).collect();
        let kept = || std::collections::BTreeSet::from_iter(sample(all.clone(), &random));
        let first = kept();
        let second = kept();
        assert_eq!((first.len(), second.len()), (64, 64));
        assert_ne!(first, second);
        assert_eq!(sample(all[..64].to_vec(), &random), all[..64]);
    }

    #[test]
    fn warnings_about_ignored_provider_arguments_omit_their_values() {
        for (entry, wanted) in [
            (
                "aws tag_key=k ecs_family=hidden",
                "ecs_cluster and ecs_family are ignored",
            ),
            ("aws tag_key=k service=hidden", "service is ignored"),
            ("aws tag_key=k addr_type=hidden", "addr_type is ignored"),
            (
                "aws tag_key=k service=ecs addr_type=public_v4",
                "addr_type is ignored",
            ),
            (
                "aws tag_key=k secret_access_key=hidden",
                "the credentials are ignored",
            ),
            (
                "aws tag_key=k session_token=hidden",
                "the credentials are ignored",
            ),
            (
                "azure tag_name=a tag_value=b msft_telemetry_opt_in=true",
                "msft_telemetry_opt_in is ignored",
            ),
        ] {
            let text = format!("data_dir = \"/d\"\nretry_join = [\"provider={entry}\"]");
            let warnings = crate::testing::load_text("a.hcl", &text).unwrap().warnings;
            let [warning] = &warnings[..] else {
                panic!("{entry}: {warnings:?}")
            };
            assert!(warning.starts_with("retry_join: provider="), "{warning}");
            assert!(
                warning.contains(wanted) && !warning.contains("hidden"),
                "{warning}"
            );
        }
    }
}
