//! A common form for the resources that manage objects in Consul.

use k8s_openapi::jiff::Timestamp;
use kube_core::ResourceExt as _;
use kube_core::{ApiResource, DynamicObject};

use super::decide::CONFIRM_DELETION;
use super::{Content, TOKEN_RECORD};
use operator_api::crd::{
    ConsulACLPolicy, ConsulACLRole, ConsulACLToken, ConsulAuthMethod, ConsulConfigEntry,
    ConsulObjectStatus,
};

/// Finalizer of resources whose object in Consul has to be deleted with them.
pub const FINALIZER: &str = "consulcluster.dev/consul-object";

/// Kind of an object in Consul that has a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKind {
    /// A config entry: `ConsulConfigEntry`.
    ConfigEntry,
    /// An ACL policy: `ConsulACLPolicy`.
    Policy,
    /// An ACL role: `ConsulACLRole`.
    Role,
    /// An ACL token: `ConsulACLToken`.
    Token,
    /// An auth method with its binding rules: `ConsulAuthMethod`.
    AuthMethod,
}

impl ObjectKind {
    /// All kinds.
    pub const ALL: [Self; 5] = [
        Self::ConfigEntry,
        Self::Policy,
        Self::Role,
        Self::Token,
        Self::AuthMethod,
    ];

    /// The API resource of this kind.
    pub fn resource(self) -> ApiResource {
        match self {
            Self::ConfigEntry => ApiResource::erase::<ConsulConfigEntry>(&()),
            Self::Policy => ApiResource::erase::<ConsulACLPolicy>(&()),
            Self::Role => ApiResource::erase::<ConsulACLRole>(&()),
            Self::Token => ApiResource::erase::<ConsulACLToken>(&()),
            Self::AuthMethod => ApiResource::erase::<ConsulAuthMethod>(&()),
        }
    }
}

/// A resource as it was read.
#[derive(Debug, Clone, PartialEq)]
pub struct Declared {
    /// Kind of the resource.
    pub kind: ObjectKind,
    /// Namespace of the resource.
    pub namespace: String,
    /// Name of the resource.
    pub resource: String,
    /// UID of the resource.
    pub uid: String,
    /// Generation of the spec.
    pub generation: i64,
    /// Creation time of the resource.
    pub created: Option<Timestamp>,
    /// Whether the resource is being deleted.
    pub is_deleted: bool,
    /// Whether the resource has the [`FINALIZER`].
    pub(super) has_finalizer: bool,
    /// Whether the resource's object may be deleted from a cluster with deletion protection.
    pub(super) is_deletion_confirmed: bool,
    /// The annotation [`TOKEN_RECORD`], or an empty string.
    pub(super) token_record: String,
    /// The object that the spec asks for.
    pub content: Content,
    /// The stored status.
    pub status: ConsulObjectStatus,
}

impl Declared {
    /// Reads a resource of that kind.
    ///
    /// # Errors
    /// The spec or status does not match the kind, because another version of the CRD is installed.
    pub fn read(kind: ObjectKind, object: &DynamicObject) -> Result<Self, serde_json::Error> {
        let part = |name: &str| object.data.get(name).cloned().unwrap_or_default();
        let namespace = object.namespace().unwrap_or_default();
        let resource = object.name_any();
        let status: Option<ConsulObjectStatus> = serde_json::from_value(part("status"))?;
        let annotation = |key: &str| object.annotations().get(key).map_or("", String::as_str);
        Ok(Declared {
            content: Content::read(kind, part("spec"), &namespace, &resource)?,
            kind,
            namespace,
            resource,
            uid: object.metadata.uid.clone().unwrap_or_default(),
            generation: object.metadata.generation.unwrap_or_default(),
            created: object.creation_timestamp().map(|time| time.0),
            is_deleted: object.metadata.deletion_timestamp.is_some(),
            has_finalizer: object.finalizers().iter().any(|name| name == FINALIZER),
            is_deletion_confirmed: annotation(CONFIRM_DELETION) == "true",
            token_record: annotation(TOKEN_RECORD).to_owned(),
            status: status.unwrap_or_default(),
        })
    }

    /// Whether this generation of the spec was written to Consul.
    pub(super) fn is_applied(&self) -> bool {
        self.status.applied_generation == Some(self.generation)
    }

    /// The name of the object in messages, such as `ACL policy "web"`.
    pub fn title(&self) -> String {
        let Content { key, name, .. } = &self.content;
        match self.kind {
            ObjectKind::ConfigEntry => format!("config entry \"{key}\""),
            ObjectKind::Policy => format!("ACL policy \"{name}\""),
            ObjectKind::Role => format!("ACL role \"{name}\""),
            ObjectKind::Token => "ACL token".to_owned(),
            ObjectKind::AuthMethod => format!("auth method \"{name}\""),
        }
    }
}
