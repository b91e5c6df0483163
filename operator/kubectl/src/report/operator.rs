//! Finds the operator that serves a cluster.

use std::io;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{ApiResource, ListParams};
use serde_json::Value;

use super::collect::Collector;
use super::objects::{pages, read_pod, strings};
use crate::read::KubeContext;

/// Label of the operator's Deployment and pods, in the chart and the manifests.
const OPERATOR: &str = "app.kubernetes.io/name=consulcluster-operator";
/// Namespace of the operator in the documentation and the manifests.
const USUAL_NAMESPACE: &str = "consulcluster-system";

impl Collector<'_> {
    /// Adds the operator's Deployment, pods and logs.
    pub(super) async fn operator(&mut self, namespace: Option<&str>) -> io::Result<()> {
        let pods = operator_pods(self.context, namespace)
            .await
            .unwrap_or_else(|problem| {
                self.gap(format!(
                    "operator: {problem}; name its namespace with --operator-namespace"
                ));
                Vec::new()
            });
        let Some(namespace) = strings(&pods, "/metadata/namespace").pop_first() else {
            return Ok(());
        };
        for pod in &pods {
            let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
            self.operator_images.extend(strings(containers, "/image"));
        }
        let typed = pods.iter().filter_map(read_pod).collect();
        self.add_objects("operator/pods.yaml", pods)?;
        let deployment = ApiResource::erase::<Deployment>(&());
        let labelled = ListParams::default().labels(OPERATOR);
        let found = self.list_in(Some(&namespace), &deployment, labelled).await;
        self.add_objects("operator/deployments.yaml", found)?;
        self.logs("operator", typed).await
    }
}

/// The operator's `--agent-image`, if the user may read its pods and they are all in one namespace.
pub(crate) async fn operator_agent_image(context: &KubeContext) -> Option<String> {
    let pods = operator_pods(context, None).await.ok()?;
    // Anybody can give a pod the operator's label, and the image will run with the credentials of the backups.
    if strings(&pods, "/metadata/namespace").len() > 1 {
        return None;
    }
    let newest = pods
        .iter()
        .max_by_key(|pod| pod["metadata"]["creationTimestamp"].as_str())?;
    Some(
        variable(newest, "OPERATOR_AGENT_IMAGE")?
            .as_str()?
            .to_owned(),
    )
}

/// Finds the operator's pods in the namespaces that the user may list.
async fn operator_pods(
    context: &KubeContext,
    namespace: Option<&str>,
) -> anyhow::Result<Vec<Value>> {
    let own = context.namespace.as_str();
    let namespaces = match namespace {
        Some(namespace) => vec![Some(namespace)],
        None => vec![None, Some(own), Some(USUAL_NAMESPACE)],
    };
    let pod = ApiResource::erase::<Pod>(&());
    let mut problem = format!("no pod has the label {OPERATOR}");
    for namespace in namespaces {
        let labelled = ListParams::default().labels(OPERATOR);
        match pages(context, namespace, &pod, labelled).await {
            Ok(mut pods) => {
                pods.retain(|pod| serves(pod, own));
                if !pods.is_empty() {
                    return Ok(pods);
                }
            }
            Err(why) => problem = why.to_string(),
        }
    }
    anyhow::bail!(problem)
}

/// Whether an operator's pod serves that namespace.
fn serves(pod: &Value, namespace: &str) -> bool {
    variable(pod, "OPERATOR_NAMESPACE").is_none_or(|only| only.as_str() == Some(namespace))
}

/// The value of an environment variable of a pod. Null if the variable comes from a reference.
fn variable<'a>(pod: &'a Value, name: &str) -> Option<&'a Value> {
    let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    let mut variables =
        containers.flat_map(|container| container["env"].as_array().into_iter().flatten());
    Some(&variables.find(|variable| variable["name"] == name)?["value"])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_operator_serves_all_namespaces_or_the_one_that_it_watches() {
        let pod = |env: Value| json!({"spec": {"containers": [{"env": env}]}});
        let watches =
            |namespace: &str| pod(json!([{"name": "OPERATOR_NAMESPACE", "value": namespace}]));
        assert!(serves(
            &pod(json!([{"name": "OPERATOR_LOG", "value": "info"}])),
            "prod"
        ));
        assert!(serves(&watches("prod"), "prod"));
        assert!(!serves(&watches("test"), "prod"));
    }
}
