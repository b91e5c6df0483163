//! The input of every part of the plan.

use agent_client::api::Request;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use super::Decision;
use crate::agents::Target;
use crate::objects::Object;
use crate::observe::{Facts, Observation};
use crate::snapshot::{KubeObjects, Snapshot};
use crate::{Error, targets};
use operator_api::crd::{ConsulCluster, ConsulClusterStatus};
use operator_apply::{Call, Manifest, Write};
use operator_kube::ownership::Owner;
use operator_plan::common_metadata;
use operator_plan::observe::Observed;
use operator_plan::plan::rollout::Rollouts;
use operator_plan::plan::{ClusterState, Desired, Step};

/// The snapshot, the observation and the planner's decisions, with shortcuts to their parts.
pub(super) struct Context<'a> {
    pub snapshot: &'a Snapshot,
    pub observation: &'a Observation,
    pub decision: &'a Decision,
    pub owner: Owner,
    pub name: &'a str,
    pub cluster: &'a ConsulCluster,
    pub objects: &'a KubeObjects,
    pub desired: &'a Desired,
    pub observed: &'a Observed,
    pub state: ClusterState<'a>,
    pub facts: &'a Facts,
    pub rollouts: &'a Rollouts,
    pub step: &'a Step,
}

impl<'a> Context<'a> {
    pub(super) fn new(
        snapshot: &'a Snapshot,
        observation: &'a Observation,
        decision: &'a Decision,
    ) -> Self {
        Context {
            snapshot,
            observation,
            decision,
            owner: snapshot.owner(),
            name: &snapshot.name,
            cluster: &snapshot.cluster,
            objects: &snapshot.objects,
            desired: &observation.desired,
            observed: &observation.observed,
            state: ClusterState::new(&observation.desired, &observation.observed),
            facts: &observation.facts,
            rollouts: &decision.rollouts,
            step: &decision.step,
        }
    }

    /// Ordinal of the server with this node name.
    pub(super) fn ordinal(&self, server: &str) -> Result<usize, Error> {
        let ordinal = self.desired.server_ordinal(server);
        ordinal.ok_or_else(|| {
            Error::Changed(format!("{server} is no longer a server of this cluster"))
        })
    }

    /// The object with `spec.commonMetadata` added.
    pub(super) fn manifest(&self, object: &dyn Object) -> Manifest {
        let mut metadata = object.metadata().clone();
        common_metadata::add(&mut metadata, &self.cluster.spec.common_metadata);
        let mut body = object.to_json();
        body["metadata"] = json!(metadata);
        Manifest {
            kind: object.kind(),
            body,
        }
    }

    /// Creates the object, or updates the one that was seen.
    pub(super) fn apply(&self, object: &dyn Object, seen: Option<&ObjectMeta>) -> Write {
        Write::Apply {
            object: self.manifest(object),
            seen: seen.cloned(),
        }
    }

    /// Changes the status before the step continues.
    pub(super) fn change_status(&self, change: impl FnOnce(&mut ConsulClusterStatus)) -> Write {
        let mut status = self.cluster.status.clone().unwrap_or_default();
        change(&mut status);
        Write::ReplaceStatus {
            seen: self.cluster.metadata.clone(),
            status: json!(status),
        }
    }

    /// The leader, if its pod can be queried.
    pub(super) fn leader(&self) -> Result<Target, Error> {
        let leader = targets::leader(self.snapshot.targets.clone(), self.desired, self.observed);
        leader.ok_or_else(|| Error::Changed("there is no leader any more".to_owned()))
    }

    /// Sends a request to the leader, with the management token.
    pub(super) fn call_leader<T>(&self, request: Request<T>) -> Result<Write, Error> {
        Ok(Write::CallAll(vec![Call {
            token: self.snapshot.management_token().map(str::to_owned),
            ..Call::new(self.leader()?, request)
        }]))
    }
}
