use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::http::{Connection, Http, Reply};
use crate::process::Process;

/// Time limit for a call. A call through the pod proxy includes the time that the pod takes.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Shorter timeout for a request that is retried anyway.
const POLL_TIMEOUT: Duration = Duration::from_secs(3);

/// Client for the API of a Kubernetes cluster. Dropping it stops `kubectl proxy`.
pub struct Kube {
    http: Http,
    _proxy: Process,
}

/// A resource of the API, such as `pods`: the parts of its path before and after the namespace.
#[derive(Debug, Clone, Copy)]
pub struct Resource {
    group: &'static str,
    plural: &'static str,
}

impl Resource {
    /// `ConsulCluster`s.
    pub const CLUSTERS: Self = Self::new("apis/consulcluster.dev/v1alpha1", "consulclusters");
    /// Secrets.
    pub const SECRETS: Self = Self::new("api/v1", "secrets");
    /// Pods.
    pub const PODS: Self = Self::new("api/v1", "pods");
    /// Volume claims.
    pub const CLAIMS: Self = Self::new("api/v1", "persistentvolumeclaims");
    /// ConfigMaps.
    pub const CONFIG_MAPS: Self = Self::new("api/v1", "configmaps");
    /// ServiceAccounts.
    pub const SERVICE_ACCOUNTS: Self = Self::new("api/v1", "serviceaccounts");
    /// Services.
    pub const SERVICES: Self = Self::new("api/v1", "services");
    /// Events, as `kubectl get events` shows them.
    pub const EVENTS: Self = Self::new("api/v1", "events");
    /// StatefulSets.
    pub const STATEFUL_SETS: Self = Self::new("apis/apps/v1", "statefulsets");
    /// DaemonSets.
    pub const DAEMON_SETS: Self = Self::new("apis/apps/v1", "daemonsets");
    /// NetworkPolicies.
    pub const NETWORK_POLICIES: Self = Self::new("apis/networking.k8s.io/v1", "networkpolicies");
    /// Deployments.
    pub const DEPLOYMENTS: Self = Self::new("apis/apps/v1", "deployments");
    /// Leases.
    pub const LEASES: Self = Self::new("apis/coordination.k8s.io/v1", "leases");
    /// Disruption budgets.
    pub const BUDGETS: Self = Self::new("apis/policy/v1", "poddisruptionbudgets");

    /// A resource with its API group (`apis/GROUP/VERSION` or `api/v1`) and plural name.
    pub const fn new(group: &'static str, plural: &'static str) -> Self {
        Self { group, plural }
    }

    /// Path of the list of all objects in a namespace.
    pub fn list(self, namespace: &str) -> String {
        format!("/{}/namespaces/{namespace}/{}", self.group, self.plural)
    }

    /// Path of one object.
    pub fn one(self, namespace: &str, name: &str) -> String {
        format!("{}/{name}", self.list(namespace))
    }
}

/// An error response of the API server.
#[derive(Debug, Clone)]
pub struct ApiError {
    /// HTTP status; 0 if there was no answer.
    pub status: u16,
    /// The message of the response.
    pub message: String,
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.status, self.message)
    }
}

impl From<io::Error> for ApiError {
    fn from(error: io::Error) -> Self {
        Self {
            status: 0,
            message: format!("no answer: {error}"),
        }
    }
}

impl Kube {
    /// Connects to the cluster that `KUBECONFIG` selects.
    ///
    /// # Panics
    /// If `KUBECONFIG` is not set. A test that needs Kubernetes must not pass without it.
    pub fn connect() -> Self {
        assert!(
            std::env::var_os("KUBECONFIG").is_some(),
            "this test needs a Kubernetes cluster, and KUBECONFIG is not set: run `make test-kube`, which creates one"
        );
        let mut command = Command::new("kubectl");
        command.args(["proxy", "--port=0"]);
        let proxy = Process::start("kubectl proxy", command);
        let line = proxy.wait_for_line("Starting to serve on ").text;
        let address: SocketAddr = line
            .rsplit(' ')
            .next()
            .and_then(|address| address.parse().ok())
            .unwrap_or_else(|| panic!("no address in {line:?}"));
        Self {
            http: Http { address },
            _proxy: proxy,
        }
    }

    /// Address of the proxy, for clients that keep connections open.
    pub fn address(&self) -> SocketAddr {
        self.http.address
    }

    /// Sends a request to any path of the API.
    ///
    /// # Errors
    /// If there is no complete answer. The outcome is then unknown.
    pub fn raw(&self, method: &str, path: &str, body: &[u8]) -> io::Result<Reply> {
        self.http.request_within(CALL_TIMEOUT, method, path, body)
    }

    /// Reads an object or a list.
    ///
    /// # Errors
    /// The error of the API server, including 404.
    pub fn get(&self, path: &str) -> Result<Value, ApiError> {
        parse_reply(&self.raw("GET", path, b"")?)
    }

    /// Lists the objects of a resource in a namespace. `selector` is a label selector and may be empty.
    ///
    /// # Panics
    /// When the API server does not answer.
    #[track_caller]
    pub fn list(&self, resource: Resource, namespace: &str, selector: &str) -> Vec<Value> {
        let path = format!("{}?labelSelector={selector}", resource.list(namespace));
        let mut list = self
            .get(&path)
            .unwrap_or_else(|e| panic!("GET {path}: {e}"));
        match list["items"].take() {
            Value::Array(items) => items,
            other => panic!("GET {path}: no items: {other}"),
        }
    }

    /// Creates an object in the list at `path`.
    ///
    /// # Errors
    /// The error of the API server.
    pub fn create(&self, path: &str, object: &Value) -> Result<Value, ApiError> {
        self.send_with_type("POST", path, "application/json", object)
    }

    /// Applies an object by server-side apply, like `kubectl apply --server-side`.
    ///
    /// # Errors
    /// The error of the API server.
    pub fn apply(&self, path: &str, object: &Value) -> Result<Value, ApiError> {
        let path = format!("{path}?fieldManager=tests");
        self.send_with_type("PATCH", &path, "application/apply-patch+yaml", object)
    }

    /// Changes an object by a merge patch.
    ///
    /// # Errors
    /// The error of the API server.
    pub fn patch(&self, path: &str, patch: &Value) -> Result<Value, ApiError> {
        self.send_with_type("PATCH", path, "application/merge-patch+json", patch)
    }

    /// Changes an object by a JSON patch, which can also change array elements.
    ///
    /// # Errors
    /// The error of the API server.
    pub fn json_patch(&self, path: &str, patch: &Value) -> Result<Value, ApiError> {
        self.send_with_type("PATCH", path, "application/json-patch+json", patch)
    }

    /// Deletes an object. A missing object is not an error.
    ///
    /// # Errors
    /// The error of the API server.
    pub fn delete(&self, path: &str) -> Result<(), ApiError> {
        self.delete_with(path, &json!({}))
    }

    /// Deletes an object with options: `gracePeriodSeconds`, `preconditions`.
    ///
    /// # Errors
    /// The error of the API server.
    pub fn delete_with(&self, path: &str, options: &Value) -> Result<(), ApiError> {
        match self.send_with_type("DELETE", path, "application/json", options) {
            Ok(_) => Ok(()),
            Err(error) if error.status == 404 => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// API path of `path` on a pod's agent, through the pod proxy: over HTTPS with the management token, or over HTTP
    /// after [`super::TestEnv::without_security`].
    pub fn agent_path(namespace: &str, pod: &str, path: &str) -> String {
        match super::tokens::of_pod(namespace, pod) {
            Some(token) => Self::secure_path(namespace, pod, path, &token),
            None => format!("/api/v1/namespaces/{namespace}/pods/{pod}:8500/proxy{path}"),
        }
    }

    /// API path of `path` on a pod's HTTPS port 8501, with an ACL token.
    pub fn secure_path(namespace: &str, pod: &str, path: &str, token: &str) -> String {
        let separator = if path.contains('?') { '&' } else { '?' };
        format!(
            "/api/v1/namespaces/{namespace}/pods/https:{pod}:8501/proxy{path}{separator}token={token}"
        )
    }

    /// Sends a GET to the agent in a pod.
    ///
    /// # Errors
    /// If it does not answer with 200.
    pub fn agent(&self, namespace: &str, pod: &str, path: &str) -> Result<Value, ApiError> {
        self.get(&Self::agent_path(namespace, pod, path))
    }

    /// Like [`Self::agent`], with a short timeout for a pod that may be terminating. The API server would try for 30 s to reach
    /// such a pod.
    pub(super) fn poll_agent(
        &self,
        namespace: &str,
        pod: &str,
        path: &str,
    ) -> Result<Value, ApiError> {
        let path = Self::agent_path(namespace, pod, path);
        parse_reply(&self.http.request_within(POLL_TIMEOUT, "GET", &path, b"")?)
    }

    fn send_with_type(
        &self,
        method: &str,
        path: &str,
        content_type: &str,
        body: &Value,
    ) -> Result<Value, ApiError> {
        let body = body.to_string();
        let mut connection = Connection::open(self.http.address, CALL_TIMEOUT)?;
        parse_reply(&connection.request_with_type(method, path, content_type, body.as_bytes())?)
    }
}

fn parse_reply(reply: &Reply) -> Result<Value, ApiError> {
    let value: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    if (200..300).contains(&reply.status) {
        return Ok(value);
    }
    let message = value["message"]
        .as_str()
        .map_or_else(|| reply.text(), str::to_owned);
    Err(ApiError {
        status: reply.status,
        message,
    })
}
