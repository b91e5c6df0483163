//! The requests to Consul for one resource.

use std::sync::Arc;

use serde_json::{Value, json};

use super::Worker;
use super::reconcile::Interruption;
use operator_api::agent::api::acl;
use operator_api::crd::ConsulCluster;
use operator_consul_objects::{
    BINDING_RULES, Declared, Request, answer_to_read, answer_to_write, has_owner,
};
use operator_kube::Error;
use operator_kube::agents::Connection;
use operator_kube::listing::parse_wanted;

/// A connection to the cluster of a resource.
pub(super) struct Consul<'a> {
    connection: Arc<Connection>,
    declared: &'a Declared,
    /// The datacenter from which the object is read, if it is not the cluster's own.
    datacenter: Option<String>,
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
            datacenter: datacenter.map(str::to_owned),
        })
    }

    /// Reads the resource's object. `id` is its recorded ID.
    pub(super) async fn find(&self, id: Option<&str>) -> Result<Option<Value>, Interruption> {
        for mut request in self.declared.read_requests(id) {
            if let Some(datacenter) = &self.datacenter {
                request = request.datacenter(datacenter);
            }
            let Some(mut found) = self.get(request).await? else {
                continue;
            };
            if let Some(rules) = self.declared.list_rules_request()
                && let Value::Object(method) = &mut found
            {
                method.insert(BINDING_RULES.to_owned(), json!(self.get(rules).await?));
            }
            return Ok(Some(found));
        }
        Ok(None)
    }

    /// The object that the request reads, if Consul has it.
    pub(super) async fn get(&self, request: Request<Value>) -> Result<Option<Value>, Interruption> {
        let (status, body) = self.connection.exchange(request).await?;
        answer_to_read(status, &body).map_err(Interruption::Consul)
    }

    /// The tokens of resources and operators.
    pub(super) async fn owned_tokens(&self) -> Result<Vec<Value>, Interruption> {
        let request = acl::list(acl::Kind::Token);
        let (status, body) = self.connection.exchange::<Value>(request).await?;
        // Unlike for a single object, no refusal means absence.
        answer_to_write(status, &body).map_err(Interruption::Consul)?;
        Ok(parse_wanted(&body, has_owner)?)
    }

    /// Sends a write or a deletion.
    pub(super) async fn send(&self, request: Request) -> Result<(), Interruption> {
        let (status, body) = self.connection.exchange(request).await?;
        answer_to_write(status, &body).map_err(Interruption::Consul)
    }
}
