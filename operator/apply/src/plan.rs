//! The requests of one reconcile, as data.

use std::time::Duration;

use agent_client::api::Request;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::PropagationPolicy;
use serde_json::Value;

use operator_kube::agents::Target;
use operator_kube::object::Kind;
use operator_kube::ownership::Owner;
use operator_kube::{Blocks, Error};

/// Everything that one reconcile writes, in the order of the fields. `P` says what a task is for.
pub struct Plan<P> {
    /// The cluster. No object with another owner is changed.
    pub owner: Owner,
    /// The wanted objects that differ from the existing ones, such as Services, the disruption budget and the pod templates. A
    /// transient error in one group prevents the later groups and the step. A refusal only blocks the tasks that
    /// [need](Task::needs) the object.
    pub objects: Vec<Vec<Task<P>>>,
    /// The planner's step, such as stopping one server.
    pub step: Task<P>,
    /// Work on certificates, tokens and federation. It only runs if the step succeeded.
    pub upkeep: Vec<Task<P>>,
    /// Tasks that nothing waits for. They run even if the step failed.
    pub optional: Vec<Task<P>>,
}

/// Writes that depend on each other. The first failure ends the task.
pub struct Task<P> {
    /// Returned with a failure, so that the report can explain it.
    pub purpose: P,
    /// The writes, in order.
    pub writes: Vec<Write>,
    /// The task does not start if an earlier task was refused and that refusal blocks any of these agents.
    pub needs: Blocks,
    /// The task that runs instead if the API server refuses one of the writes.
    pub if_refused: Option<Box<Task<P>>>,
}

/// An object with the fields that the operator sets.
pub struct Manifest {
    /// Its kind.
    pub kind: Kind,
    /// The object, with its name and namespace.
    pub body: Value,
}

/// One change of an object or an agent.
///
/// `seen` is the metadata from which the write was planned, and the write fails if the object has changed since. Earlier writes
/// of the same plan do not count as such a change.
pub enum Write {
    /// Creates an object. An existing object with that name is left unchanged.
    Create(Manifest),
    /// Creates an object, and fails if one with that name exists.
    CreateNew(Manifest),
    /// Fails if the API server would refuse to create the object under another name.
    DryRun(Manifest),
    /// Updates an object with a server-side apply, or creates it.
    Apply {
        /// The wanted object.
        object: Manifest,
        /// `None` if the object was not found.
        seen: Option<ObjectMeta>,
    },
    /// Changes fields of an object with a merge patch. A StatefulSet may have a newer status than the one that was seen.
    Patch {
        /// The object's kind.
        kind: Kind,
        /// The object.
        seen: ObjectMeta,
        /// The merge patch.
        patch: Value,
    },
    /// Sends a merge patch with no precondition besides those in the patch. Succeeds if the object is gone.
    PatchIfPresent {
        /// The object's kind.
        kind: Kind,
        /// The object's name.
        name: String,
        /// The merge patch.
        patch: Value,
    },
    /// Changes fields of a StatefulSet's status.
    PatchSetStatus {
        /// The StatefulSet.
        seen: ObjectMeta,
        /// The fields to change.
        status: Value,
    },
    /// Replaces the status of the ConsulCluster.
    ReplaceStatus {
        /// The ConsulCluster.
        seen: ObjectMeta,
        /// The new status.
        status: Value,
    },
    /// Deletes the object with this UID. Succeeds if it is gone.
    Delete {
        /// The object's kind.
        kind: Kind,
        /// The object.
        object: ObjectMeta,
        /// What happens to its dependents.
        propagation: PropagationPolicy,
    },
    /// Deletes the object with this name, if the cluster is its controller.
    DeleteOwn {
        /// The object's kind.
        kind: Kind,
        /// The object's name.
        name: String,
    },
    /// Fails unless the controller has processed the latest spec of the StatefulSet with this name.
    RequireProcessed(String),
    /// Takes the [lock](operator_kube::stop_lock) for stopping a server.
    Lock {
        /// The servers' StatefulSet.
        seen: ObjectMeta,
        /// The pod that is to be stopped.
        pod: Box<ObjectMeta>,
        /// All pods of the observation.
        pods: Vec<ObjectMeta>,
    },
    /// Stops a pod.
    Stop {
        /// The pod.
        seen: ObjectMeta,
        /// How the pod is stopped.
        way: Stop,
    },
    /// Changes the resources of a running pod.
    Resize {
        /// The pod.
        seen: ObjectMeta,
        /// A strategic merge patch of its `resize` subresource.
        patch: Value,
        /// The write that follows a successful resize.
        if_accepted: Box<Write>,
        /// The write that follows if Kubernetes is older than 1.33, and has no such subresource.
        if_unsupported: Box<Write>,
    },
    /// Sends requests to agents concurrently, and fails if any of them fails.
    CallAll(Vec<Call>),
    /// Sends requests to agents concurrently, and succeeds as soon as one of them succeeds.
    CallAny(Vec<Call>),
    /// Changes autopilot's `MinQuorum`, and keeps its other settings.
    SetMinQuorum {
        /// The leader.
        leader: Target,
        /// The new value.
        servers: u32,
    },
    /// Fails if this write does not finish in time.
    Within(Duration, Box<Write>),
    /// Sends nothing and fails, because the plan has found that the task cannot proceed.
    Fail(Error),
}

/// How a pod is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// An eviction, which counts against the same disruption budget as a node drain.
    Evict,
    /// A deletion that fails if the pod has changed, because a pod that was down may be running again.
    DeleteIfUnchanged,
    /// A deletion.
    Delete,
    /// A deletion that does not wait for the kubelet.
    Force,
}

/// A request to an agent.
pub struct Call {
    /// The agent.
    pub target: Target,
    /// The request.
    pub request: Request,
    /// Replaces the management token.
    pub token: Option<String>,
}

impl<P> Task<P> {
    /// A task that needs no other object and has no replacement.
    pub fn new(purpose: P, writes: impl IntoIterator<Item = Write>) -> Self {
        Task {
            purpose,
            writes: writes.into_iter().collect(),
            needs: Blocks::Nothing,
            if_refused: None,
        }
    }

    /// A task with these writes, or one that fails with this error.
    pub fn attempt(purpose: P, writes: Result<Vec<Write>, Error>) -> Self {
        let writes = writes.unwrap_or_else(|error| vec![Write::Fail(error)]);
        Task::new(purpose, writes)
    }

    /// Sets [`Task::needs`].
    #[must_use]
    pub fn needing(self, needs: Blocks) -> Self {
        Task { needs, ..self }
    }

    /// Sets [`Task::if_refused`].
    #[must_use]
    pub fn or_if_refused(self, replacement: Task<P>) -> Self {
        Task {
            if_refused: Some(Box::new(replacement)),
            ..self
        }
    }
}

impl Manifest {
    pub(crate) fn name(&self) -> &str {
        self.body["metadata"]["name"].as_str().unwrap_or_default()
    }

    pub(crate) fn namespace(&self) -> Option<&str> {
        self.body["metadata"]["namespace"].as_str()
    }
}

impl Write {
    /// Deletes an object that was read, and its dependents in the background.
    pub fn delete(kind: Kind, object: &ObjectMeta) -> Self {
        Write::Delete {
            kind,
            object: object.clone(),
            propagation: PropagationPolicy::Background,
        }
    }

    /// A [`Write::Patch`].
    pub fn patch(kind: Kind, seen: &ObjectMeta, patch: Value) -> Self {
        let seen = seen.clone();
        Write::Patch { kind, seen, patch }
    }

    /// Sends one request to one agent.
    pub fn call<T>(target: Target, request: Request<T>) -> Self {
        Write::CallAll(vec![Call::new(target, request)])
    }

    /// The kind and name of the object that a refusal of this write concerns.
    pub(crate) fn object(&self) -> Option<(Kind, String)> {
        let name = |object: &ObjectMeta| object.name.clone().unwrap_or_default();
        Some(match self {
            Write::Create(object)
            | Write::CreateNew(object)
            | Write::DryRun(object)
            | Write::Apply { object, .. } => (object.kind, object.name().to_owned()),
            Write::Patch { kind, seen, .. } => (*kind, name(seen)),
            Write::Delete { kind, object, .. } => (*kind, name(object)),
            Write::PatchIfPresent { kind, name, .. } | Write::DeleteOwn { kind, name } => {
                (*kind, name.clone())
            }
            Write::PatchSetStatus { seen, .. } | Write::Lock { seen, .. } => {
                (Kind::StatefulSet, name(seen))
            }
            Write::Stop { seen, .. } | Write::Resize { seen, .. } => (Kind::Pod, name(seen)),
            Write::ReplaceStatus { .. }
            | Write::RequireProcessed(_)
            | Write::CallAll(_)
            | Write::CallAny(_)
            | Write::SetMinQuorum { .. }
            | Write::Within(..)
            | Write::Fail(_) => return None,
        })
    }
}

impl Call {
    /// A request with the target's own credentials.
    pub fn new<T>(target: Target, request: Request<T>) -> Self {
        Call {
            target,
            request: request.returning(),
            token: None,
        }
    }
}
