//! The requests to Consul for one resource.

use std::sync::Arc;

use serde_json::{Value, json};

use super::Worker;
use super::reconcile::Interruption;
use operator_api::crd::ConsulCluster;
use operator_consul_objects::{BINDING_RULES, Declared, Request, answer_to_read, answer_to_write};
use operator_kube::Error;
use operator_kube::agents::Connection;

/// A connection to the cluster of a resource.
pub(super) struct Consul<'a> {
    connection: Arc<Connection>,
    declared: &'a Declared,
    /// Selects the datacenter from which the object is read.
    query: String,
}

impl<'a> Consul<'a> {
    pub(super) async fn connect(
        worker: &Worker,
        declared: &'a Declared,
        cluster: &ConsulCluster,
    ) -> Result<Self, Error> {
        let datacenter = declared.read_datacenter(cluster);
        Ok(Consul {
            connection: worker.connection(&declared.namespace, cluster).await?,
            declared,
            query: agent_client::query(datacenter.map(|name| ("dc", Some(name)))),
        })
    }

    /// Reads the resource's object. `id` is its recorded ID.
    pub(super) async fn find(&self, id: Option<&str>) -> Result<Option<Value>, Interruption> {
        for path in self.declared.read_paths(id) {
            let Some(mut found) = self.get(&format!("{path}{}", self.query)).await? else {
                continue;
            };
            if let (Some(path), Value::Object(method)) = (self.declared.rules_path(), &mut found) {
                method.insert(BINDING_RULES.to_owned(), json!(self.get(&path).await?));
            }
            return Ok(Some(found));
        }
        Ok(None)
    }

    /// The object at this path, if Consul has it.
    pub(super) async fn get(&self, path: &str) -> Result<Option<Value>, Interruption> {
        let response = self
            .connection
            .exchange(http::Method::GET, path, String::new());
        let (status, body) = response.await?;
        answer_to_read(status, &body).map_err(Interruption::Consul)
    }

    /// Sends a write or a deletion.
    pub(super) async fn send(&self, request: Request) -> Result<(), Interruption> {
        let Request { method, path, body } = request;
        let (status, body) = self.connection.exchange(method, &path, body).await?;
        answer_to_write(status, &body).map_err(Interruption::Consul)
    }
}
