//! The errors of the consistency checks. Their texts are part of replicated outcomes, and must not change.

use crate::error::together;
use crate::{Kind, chain};

/// Why a change would make the config entries inconsistent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error(transparent)]
    Chain(#[from] chain::Error),
    #[error(
        "service {service:?} has protocol {protocol:?}, which does not match defined listener protocol {wanted:?}"
    )]
    ListenerProtocol {
        service: String,
        protocol: String,
        wanted: String,
    },
    #[error(
        "service {service:?} has protocol {protocol:?}, which does not match defined listener protocol {wanted:?}: remove it from port {port} of the ingress-gateway {gateway:?} first"
    )]
    ExistingListenerProtocol {
        service: String,
        protocol: String,
        wanted: String,
        port: i64,
        gateway: String,
    },
    #[error(
        "service {service:?} has protocol {protocol:?}, which is incompatible with L7 intentions permissions"
    )]
    PermissionsWithoutHttp { service: String, protocol: String },
    #[error(
        "cannot create a \"{kind}\" config entry with name {name:?}, a \"{other}\" config entry with that name already exists"
    )]
    NameConflict {
        kind: Kind,
        name: String,
        other: Kind,
    },
    #[error(
        "cannot set MutualTLSMode=permissive because AllowEnablingPermissiveMutualTLS=false in the mesh config entry"
    )]
    PermissiveNotAllowed,
    #[error("peer exported service {service:?} contains {setting}")]
    NotExportable {
        service: String,
        setting: &'static str,
    },
    #[error("{}", together(.0))]
    UnknownProviders(Vec<UnknownProvider>),
}

/// The name of a JWT provider that an intention refers to, but that has no config entry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Referenced JWT Provider does not exist. Provider Name: {0}")]
pub struct UnknownProvider(pub(super) String);
