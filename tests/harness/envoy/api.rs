use std::net::{Ipv4Addr, SocketAddr};

use serde_json::{Value, json};

use super::client::Client;
use crate::http::Reply;
use crate::wait::eventually;

/// The HTTP API of an agent, with a token.
#[derive(Debug, Clone)]
pub struct Api {
    /// The agent's address.
    pub ip: Ipv4Addr,
    /// The secret of the token; empty for none.
    pub token: String,
}

impl Api {
    /// The same agent with another token.
    pub fn with_token(&self, secret: &str) -> Self {
        Self {
            ip: self.ip,
            token: secret.to_owned(),
        }
    }

    /// Sends a request to a path below `/v1/`.
    ///
    /// # Errors
    /// If there is no response, or its status is not 200.
    pub fn try_call(&self, method: &str, path: &str, body: &Value) -> Result<Reply, String> {
        let client = Client::to(SocketAddr::from((self.ip, 8500)));
        let client = client.header("x-consul-token", &self.token);
        let body = match body {
            Value::Null => String::new(),
            body => body.to_string(),
        };
        let reply = client.request(method, &format!("/v1/{path}"), &body)?;
        match reply.status {
            200 => Ok(reply),
            status => Err(format!("{status} {}", reply.text())),
        }
    }

    /// Sends a request that must succeed, and returns the JSON of the response, or null.
    #[track_caller]
    pub fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        match self.try_call(method, path, body) {
            Ok(reply) => serde_json::from_slice(&reply.body).unwrap_or_default(),
            Err(error) => panic!("{method} {path} {body}: {error}"),
        }
    }

    /// Repeats a GET until it succeeds.
    #[track_caller]
    pub fn get(&self, path: &str) -> Value {
        eventually(path, || self.try_call("GET", path, &Value::Null)).json()
    }

    /// Writes a config entry.
    #[track_caller]
    pub fn entry(&self, entry: Value) {
        self.call("PUT", "config", &entry);
    }

    /// Deletes a config entry.
    #[track_caller]
    pub fn delete_entry(&self, kind: &str, name: &str) {
        self.call("DELETE", &format!("config/{kind}/{name}"), &Value::Null);
    }

    /// Sets the protocol of a service in its `service-defaults`.
    #[track_caller]
    pub fn protocol(&self, service: &str, protocol: &str) {
        self.entry(json!({"Kind": "service-defaults", "Name": service, "Protocol": protocol}));
    }

    /// Replaces the intentions to a service.
    #[track_caller]
    pub fn intentions(&self, destination: &str, sources: Value) {
        self.entry(json!({"Kind": "service-intentions", "Name": destination, "Sources": sources}));
    }

    /// Registers a service with the agent.
    #[track_caller]
    pub fn register(&self, service: Value) {
        self.call("PUT", "agent/service/register", &service);
    }

    /// Sets the status of a TTL check.
    #[track_caller]
    pub fn set_health(&self, check: &str, status: &str) {
        let path = format!("agent/check/update/{check}");
        self.call("PUT", &path, &json!({"Status": status}));
    }

    /// Creates a token with a new policy of this name, and returns the token.
    #[track_caller]
    pub fn new_token(&self, name: &str, rules: &str) -> Value {
        self.call("PUT", "acl/policy", &json!({"Name": name, "Rules": rules}));
        self.call("PUT", "acl/token", &json!({"Policies": [{"Name": name}]}))
    }

    /// The mesh's root CA certificates, in PEM.
    #[track_caller]
    pub fn roots(&self) -> String {
        let roots = self.get("connect/ca/roots");
        let roots = roots["Roots"].as_array().into_iter().flatten();
        let roots = roots.filter_map(|root| root["RootCert"].as_str());
        roots.map(|pem| format!("{}\n", pem.trim())).collect()
    }

    /// A service's leaf certificate and private key, in one PEM string.
    #[track_caller]
    pub fn leaf(&self, service: &str) -> String {
        let leaf = self.get(&format!("agent/connect/ca/leaf/{service}"));
        let pem = |field: &str| leaf[field].as_str().expect("PEM").trim().to_owned();
        format!("{}\n{}\n", pem("CertPEM"), pem("PrivateKeyPEM"))
    }
}
