//! Finds the pods of other agents through the Kubernetes API.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;

use super::QueryError;
use agent_client::{Client, escape_path, query};
use agent_env::Net;

/// Directory with the service account token and CA certificates that Kubernetes mounts into each pod.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Pod annotation that gives the name or number of the port to join. Without it, this agent's own gossip port is used.
const PORT: &str = "consul.hashicorp.com/auto-join-port";

/// Time limit of a request.
const TIME_MAX: Duration = Duration::from_secs(10);

/// Maximum size of a pod list response. One pod takes about 10 KB.
const LIST_BYTES_MAX: usize = 32 << 20;

/// Which pods to join, and how.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PodQuery {
    pub(super) namespace: String,
    /// Label selector; empty matches all pods.
    pub(super) label_selector: String,
    /// Field selector; empty matches all pods.
    pub(super) field_selector: String,
    /// Whether to join the host IP and host port instead of the pod's.
    pub(super) host_network: bool,
}

/// The Kubernetes API server, and this pod's credentials for it.
pub(super) struct ApiServer {
    url: String,
    /// Host of the URL, for which the API server's certificate must be valid.
    host: String,
    account: PathBuf,
}

impl ApiServer {
    /// The API server of the cluster in which this agent runs.
    pub(super) fn of_this_pod() -> Result<Self, QueryError> {
        let variable = |name: &'static str| {
            let value = std::env::var(name).ok().filter(|value| !value.is_empty());
            value.ok_or(QueryError::NotInKubernetes(name))
        };
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        let shown = if host.contains(':') {
            format!("[{host}]")
        } else {
            host.clone()
        };
        Ok(Self {
            url: format!("https://{shown}:{port}"),
            host,
            account: ACCOUNT.into(),
        })
    }

    /// The addresses of all matching pods that are running. Pods that are not ready are included, because new servers must find
    /// each other.
    pub(super) async fn addresses(
        &self,
        net: Arc<dyn Net>,
        pods: &PodQuery,
    ) -> Result<Vec<String>, QueryError> {
        let client = self.client(net)?;
        let selectors = [
            ("labelSelector", pods.label_selector.as_str()),
            ("fieldSelector", pods.field_selector.as_str()),
        ];
        let selectors = selectors.into_iter().filter(|(_, value)| !value.is_empty());
        let selectors = query(selectors.map(|(name, value)| (name, Some(value))));
        let namespace = &pods.namespace;
        let path = format!(
            "/api/v1/namespaces/{}/pods{selectors}",
            escape_path(namespace)
        );

        let response = client.get(&path).await?;
        if response.status.as_u16() == 403 {
            return Err(QueryError::Forbidden {
                namespace: namespace.clone(),
            });
        }
        let response = response.success()?;

        let list: PodList =
            serde_json::from_slice(&response.body).map_err(QueryError::DecodePods)?;
        let addresses = list
            .items
            .iter()
            .filter_map(|pod| pod.address(pods.host_network));
        Ok(addresses.collect())
    }

    fn client(&self, net: Arc<dyn Net>) -> Result<Client, QueryError> {
        // Read the token each time, because Kubernetes rotates it.
        let token = read(&self.account.join("token"))?;
        let client = Client::with_net(&self.url, net)?
            .with_header("authorization", &format!("Bearer {}", token.trim()))?
            .with_timeout(TIME_MAX)
            .with_answer_bytes_max(LIST_BYTES_MAX);
        if !self.url.starts_with("https://") {
            return Ok(client);
        }
        let authorities = read(&self.account.join("ca.crt"))?;
        Ok(client.with_authorities(&authorities, &self.host)?)
    }
}

fn read(path: &Path) -> Result<String, QueryError> {
    agent_env::bounded_file::read_to_string(path).map_err(|error| QueryError::ServiceAccount {
        path: path.to_owned(),
        error,
    })
}

#[derive(Deserialize)]
struct PodList {
    items: Vec<Pod>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Pod {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    containers: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    ports: Vec<Port>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Port {
    name: String,
    container_port: u16,
    host_port: u16,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: String,
    #[serde(rename = "podIP")]
    pod_ip: String,
    #[serde(rename = "hostIP")]
    host_ip: String,
}

impl Pod {
    /// The address at which to join this pod; `None` if the pod is not running, has no IP yet, or does not publish the port named
    /// in its annotation.
    fn address(&self, host_network: bool) -> Option<String> {
        let Status {
            phase,
            pod_ip,
            host_ip,
        } = &self.status;
        let ip = if host_network { host_ip } else { pod_ip };
        let ip: IpAddr = ip.parse().ok()?;
        if phase != "Running" {
            return None;
        }
        let Some(wanted) = self.metadata.annotations.get(PORT) else {
            return Some(ip.to_string());
        };

        let ports = self
            .spec
            .containers
            .iter()
            .flat_map(|container| &container.ports);
        let named = ports
            .filter(|port| port.name == *wanted)
            .map(|port| {
                if host_network {
                    port.host_port
                } else {
                    port.container_port
                }
            })
            .find(|port| *port != 0);
        let port = named.or_else(|| wanted.parse().ok())?;
        Some(SocketAddr::new(ip, port).to_string())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use agent_env::RealNet;
    use agent_testing::{ScriptedAnswer, ScriptedServer};

    const PODS: &str = r#"{"kind": "PodList", "items": [
        {"metadata": {"name": "a"}, "status": {"phase": "Running", "podIP": "10.0.0.1", "hostIP": "192.168.0.1",
            "conditions": [{"type": "Ready", "status": "False"}]}},
        {"metadata": {"name": "b", "annotations": {"consul.hashicorp.com/auto-join-port": "gossip"}},
            "spec": {"containers": [{"name": "x"}, {"ports": [{"name": "gossip", "containerPort": 9301, "hostPort": 9302}]}]},
            "status": {"phase": "Running", "podIP": "fd00::2", "hostIP": "192.168.0.2"}},
        {"metadata": {"annotations": {"consul.hashicorp.com/auto-join-port": "8401"}},
            "status": {"phase": "Running", "podIP": "10.0.0.3", "hostIP": "192.168.0.3"}},
        {"metadata": {"annotations": {"consul.hashicorp.com/auto-join-port": "other"}},
            "status": {"phase": "Running", "podIP": "10.0.0.4", "hostIP": "192.168.0.4"}},
        {"status": {"phase": "Pending"}},
        {"status": {"phase": "Succeeded", "podIP": "10.0.0.5", "hostIP": "192.168.0.5"}}
    ]}"#;

    fn pods(host_network: bool) -> PodQuery {
        PodQuery {
            namespace: "consul".into(),
            label_selector: "app=consul,component=server".into(),
            field_selector: String::new(),
            host_network,
        }
    }

    /// Queries a mock API server that returns `answers`. Returns the result, and the mock with its recorded requests.
    async fn ask(
        answers: &[ScriptedAnswer],
        pods: &PodQuery,
    ) -> (Result<Vec<String>, QueryError>, ScriptedServer) {
        let mock = ScriptedServer::start(answers).await;
        let account = tempfile::tempdir().unwrap();
        fs::write(account.path().join("token"), "secret\n").unwrap();
        let server = ApiServer {
            url: format!("http://{}", mock.address),
            host: "127.0.0.1".into(),
            account: account.path().to_owned(),
        };
        (server.addresses(Arc::new(RealNet), pods).await, mock)
    }

    #[tokio::test]
    async fn running_pods_are_found_with_the_service_account() {
        let (found, mock) = ask(&[(200, PODS)], &pods(false)).await;
        let wanted = ["10.0.0.1", "[fd00::2]:9301", "10.0.0.3:8401"];
        assert_eq!(found.unwrap(), wanted);
        let requests = mock.requests();
        assert_eq!(
            requests[0].line,
            "GET /api/v1/namespaces/consul/pods?labelSelector=app%3Dconsul%2Ccomponent%3Dserver"
        );
        assert!(
            requests[0]
                .headers
                .contains("authorization: bearer secret\r\n")
        );
        let (found, _) = ask(&[(200, PODS)], &pods(true)).await;
        let wanted = ["192.168.0.1", "192.168.0.2:9302", "192.168.0.3:8401"];
        assert_eq!(found.unwrap(), wanted);
    }

    #[tokio::test]
    async fn errors_name_what_the_service_account_is_missing() {
        let (found, _) = ask(&[(403, "{}")], &pods(false)).await;
        let error = found.unwrap_err().to_string();
        assert!(
            error.ends_with("the list permission on pods in the namespace consul"),
            "{error}"
        );
        let (found, _) = ask(&[(500, "broken")], &pods(false)).await;
        assert!(found.unwrap_err().to_string().contains("broken"));
        let server = ApiServer {
            url: "https://127.0.0.1:1".into(),
            host: "127.0.0.1".into(),
            account: "/no/such/folder".into(),
        };
        let error = server
            .addresses(Arc::new(RealNet), &pods(false))
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("/no/such/folder/token: "), "{error}");
    }
}
