//! Runs the steps of a report in order, and collects the descriptions of the Secrets.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::super::read::{KubeContext, status_text_of};
use super::ReadError;
use super::archive::Archive;
use super::objects::{Objects, is_server};
use super::redact::{Redactor, configured_secrets, secret_values};
use operator_api::crd::ConsulCluster;
use operator_api::names;
use operator_kube::read_cluster_secrets;
use operator_plan::agent_config::role_config;
use operator_plan::plan::Mode;
use operator_plan::security::{ClusterSecrets, user_secret_names};

/// Time limit for a request to the API server or to an agent.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(15);

/// Collects a report.
pub(super) struct Collector<'a> {
    pub(super) context: &'a KubeContext,
    pub(super) cluster: &'a ConsulCluster,
    pub(super) archive: Archive,
    pub(super) redactor: Redactor,
    /// What could not be read or was left out, and why.
    pub(super) gaps: Vec<String>,
    /// Images of the operator's pods.
    pub(super) operator_images: BTreeSet<String>,
}

impl<'a> Collector<'a> {
    pub(super) fn new(
        context: &'a KubeContext,
        cluster: &'a ConsulCluster,
        archive: Archive,
    ) -> Self {
        Collector {
            context,
            cluster,
            archive,
            redactor: Redactor::new([]),
            gaps: Vec::new(),
            operator_images: BTreeSet::new(),
        }
    }

    /// Records that something is missing from the report.
    pub(super) fn gap(&mut self, what: String) {
        self.gaps.push(what);
    }

    /// Collects everything. Anything that cannot be read is recorded as a gap.
    ///
    /// # Errors
    /// The archive cannot be written.
    pub(super) async fn collect(
        &mut self,
        recorded: Duration,
        operator_namespace: Option<&str>,
    ) -> io::Result<()> {
        let custom = self.custom_resources().await;
        // Read the Secrets first, so that their values can be redacted from all following files.
        let secrets = self.secrets(&custom).await?;
        self.status().await?;
        let pods = self.objects(custom).await?;
        let servers = pods.iter().filter(|pod| is_server(pod));
        let targets = self
            .context
            .targets(self.cluster, servers, secrets.as_ref());
        self.agents(&targets, recorded).await?;
        self.logs("logs", pods).await?;
        self.operator(operator_namespace).await
    }

    /// The output of `status`.
    async fn status(&mut self) -> io::Result<()> {
        let name = self.cluster.name_any();
        let status = timeout(REQUEST_TIME_MAX, status_text_of(self.context, Some(&name))).await;
        match status {
            Ok(Ok(text)) => self.archive.add("status.txt", &self.redactor.text(&text))?,
            Ok(Err(error)) => self.gap(format!("status.txt: {}", crate::message(&error))),
            Err(_) => self.gap("status.txt: timed out".to_owned()),
        }
        Ok(())
    }

    /// Adds descriptions of the cluster's Secrets, and sets up the redactor with their values. Returns the credentials for
    /// requests to the agents.
    async fn secrets(&mut self, custom: &[Objects]) -> io::Result<Option<ClusterSecrets>> {
        let own = self.cluster.name_any();
        let of_cluster = names::cluster_secrets(&own);
        let mut names = BTreeSet::from([
            of_cluster.clone(),
            names::agent_secrets(&own, true),
            names::agent_secrets(&own, false),
        ]);
        names.extend(
            user_secret_names(self.cluster)
                .into_iter()
                .map(str::to_owned),
        );
        for object in custom.iter().flat_map(|(_, objects)| objects) {
            storage_secrets(object, &mut names);
            names.extend(token_secret(object));
        }

        let api: Api<Secret> = self.context.api();
        let mut described = Vec::new();
        let spec = &self.cluster.spec;
        let mut values = configured_secrets(&json!(spec.config));
        for mode in [Mode::Server, Mode::Client] {
            values.extend(configured_secrets(&json!(role_config(spec, mode))));
        }

        let mut cluster_secrets = None;
        for name in names {
            match bounded(api.get_opt(&name)).await {
                Ok(Some(secret)) => {
                    described.push(describe_secret(&secret));
                    values.extend(secret.data.iter().flat_map(secret_values));
                    if name == of_cluster {
                        cluster_secrets = read_cluster_secrets(secret).ok();
                    }
                }
                Ok(None) => described.push(json!({"name": name, "exists": false})),
                Err(why) => self.gap(format!("Secret {name}: {why}")),
            }
        }

        self.redactor = Redactor::new(values);
        if !described.is_empty() {
            // The descriptions have only names and sizes, so they need no redaction.
            let text = serde_yaml::to_string(&described).map_err(io::Error::other)?;
            self.archive.add("objects/secrets.yaml", &text)?;
        }
        Ok(cluster_secrets)
    }
}

/// Awaits a request with a time limit.
pub(super) async fn bounded<T>(
    request: impl Future<Output = Result<T, kube::Error>>,
) -> Result<T, ReadError> {
    match timeout(REQUEST_TIME_MAX, request).await {
        Ok(answer) => Ok(answer?),
        Err(_) => Err(ReadError::NoResponse(REQUEST_TIME_MAX)),
    }
}

/// Name, version and sizes of a Secret, and none of its values.
fn describe_secret(secret: &Secret) -> Value {
    let data = secret.data.iter().flatten();
    let sizes: serde_json::Map<String, Value> = data
        .map(|(key, value)| (key.clone(), json!(value.0.len())))
        .collect();
    json!({
        "name": secret.metadata.name,
        "resourceVersion": secret.metadata.resource_version,
        "creationTimestamp": secret.metadata.creation_timestamp,
        "type": secret.type_,
        "bytes": sizes,
    })
}

/// Name of the Secret with the token of a ConsulACLToken.
fn token_secret(object: &Value) -> Option<String> {
    if object["kind"] != "ConsulACLToken" {
        return None;
    }
    let own = object["metadata"]["name"].as_str();
    let name = object["spec"]["secretName"].as_str().or(own);
    name.map(str::to_owned)
}

/// Finds the names of the Secrets with credentials for storage.
fn storage_secrets(value: &Value, found: &mut BTreeSet<String>) {
    found.extend(value["credentialsSecret"].as_str().map(str::to_owned));
    match value {
        Value::Object(fields) => fields
            .values()
            .for_each(|field| storage_secrets(field, found)),
        Value::Array(items) => items.iter().for_each(|item| storage_secrets(item, found)),
        _ => {}
    }
}
