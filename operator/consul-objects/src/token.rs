//! Renewal of tokens that expire, and the Secrets that hold tokens.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube_core::ResourceExt as _;
use serde_json::{Value, json};

use super::{Declared, ObjectKind, Verdict};
use operator_api::crd::{CommonMetadata, PodMetadata};
use operator_api::{names, typed};
use operator_plan::common_metadata;

/// Annotation of a `ConsulACLToken`: `ACCESSOR:HASH` of its token. Unlike the status, it survives a restore by Velero.
pub const TOKEN_RECORD: &str = "consulcluster.dev/token";

/// Minimum time between two renewals, even if the agents' clock is skewed. Tokens are valid for at least a minute.
const RENEWAL_SECONDS_MIN: i64 = 30;

/// A change of the Secret that holds a token.
pub enum SecretWrite {
    /// Create this Secret.
    Create(Secret),
    /// Change the Secret, unless it has changed since it was read.
    Patch {
        /// The Secret that was read.
        stored: Secret,
        /// A merge patch.
        patch: Value,
    },
}

/// Reattaches the token to a resource that was restored without its status. Returns the object that was read, or `None` for a
/// token that does not match the resource's annotation.
pub(super) fn recover<'a>(declared: &mut Declared, found: Option<&'a Value>) -> Option<&'a Value> {
    if declared.kind != ObjectKind::Token || declared.status.consul_id.is_some() {
        return found;
    }

    let token = found.filter(|token| token_record(declared, token) == declared.token_record)?;
    declared.status.consul_id = declared.id_of(token).map(str::to_owned);
    declared.status.applied_generation = Some(0);
    Some(token)
}

/// Whether the object is a token that has to be replaced now.
pub(super) fn is_due(declared: &Declared, token: &Value, now: Timestamp) -> bool {
    let written = declared.status.last_sync_time.as_ref();
    let is_new = written.is_some_and(|written| {
        let age_seconds = now.as_second() - written.0.as_second();
        (0..RENEWAL_SECONDS_MIN).contains(&age_seconds)
    });
    declared.kind == ObjectKind::Token && !is_new && renewal_time(token).is_some_and(|at| at <= now)
}

/// When a token is replaced: when a third of its time is left. None if it does not expire.
pub(super) fn renewal_time(token: &Value) -> Option<Timestamp> {
    let created = time_of(token, "CreateTime")?;
    let ends = time_of(token, "ExpirationTime")?;
    let valid_seconds = ends.as_second().saturating_sub(created.as_second());
    Timestamp::from_second(ends.as_second() - valid_seconds / 3).ok()
}

/// The time in a field of a token.
pub(super) fn time_of(token: &Value, field: &str) -> Option<Timestamp> {
    token[field].as_str()?.parse().ok()
}

/// The verdict if a Secret with the desired name exists but has another owner. The resource does not stall immediately, because
/// the same release of the manifests that created this resource may still delete that Secret.
pub(super) fn foreign_secret(declared: &Declared, stored: Option<&Secret>) -> Option<Verdict> {
    let secret = stored?;
    if is_owned(secret, declared) || is_restored(secret, declared) {
        return None;
    }

    let name = secret.name_any();
    let kind = ObjectKind::Token.resource().kind;
    let mut owners = secret.owner_references().iter();
    let message = if owners.any(|owner| owner.kind == kind && owner.name == declared.resource) {
        format!(
            "Secret {name} belongs to an earlier ConsulACLToken with the same name and is about to be deleted"
        )
    } else {
        format!(
            "Secret {name} exists and is not owned by this resource: delete it, or create a new ConsulACLToken with a different spec.secretName"
        )
    };
    Some(Verdict::blocked("SecretExists", message))
}

/// The write that gives the Secret this token. None if the Secret is up to date.
pub(super) fn secret_write(
    declared: &Declared,
    token: &Value,
    stored: Option<&Secret>,
    common: &CommonMetadata,
) -> Option<SecretWrite> {
    let mut wanted = secret(declared, token);
    common_metadata::add(&mut wanted.metadata, common);
    let Some(stored) = stored else {
        return Some(SecretWrite::Create(wanted));
    };

    let has_owner = is_owned(stored, declared);
    let has_data = wanted
        .data
        .iter()
        .flatten()
        .all(|(key, value)| stored.data.as_ref().and_then(|data| data.get(key)) == Some(value));
    let metadata = common_metadata::patch(&stored.metadata, common, &PodMetadata::default());
    if has_owner && has_data && metadata.is_none() {
        return None;
    }

    let mut patch = json!({"metadata": metadata, "data": wanted.data});
    if !has_owner {
        patch["metadata"]["ownerReferences"] = json!(wanted.metadata.owner_references);
    }
    let stored = stored.clone();
    Some(SecretWrite::Patch { stored, patch })
}

/// The Secret with a token that was read from Consul.
fn secret(declared: &Declared, token: &Value) -> Secret {
    let value = |name: &str| ByteString(token[name].as_str().unwrap_or_default().into());
    let data = BTreeMap::from([
        ("token".to_owned(), value("SecretID")),
        ("accessor".to_owned(), value("AccessorID")),
    ]);
    let resource = ObjectKind::Token.resource();
    let owner = typed! { OwnerReference {
        api_version: resource.api_version,
        kind: resource.kind,
        name: declared.resource.clone(),
        uid: declared.uid.clone(),
        controller: true,
        block_owner_deletion: true,
    }};
    let metadata = typed! { ObjectMeta {
        name: declared.content.secret_name.clone(),
        namespace: declared.namespace.clone(),
        labels: names::labels(&declared.content.cluster),
        owner_references: vec![owner],
    }};
    typed! { Secret { metadata, data, type_: "Opaque" } }
}

/// Whether a Secret was created for this resource. Other Secrets are never changed.
fn is_owned(secret: &Secret, declared: &Declared) -> bool {
    let mut owners = secret.owner_references().iter();
    owners.any(|owner| owner.uid == declared.uid)
}

/// The value of [`TOKEN_RECORD`] for a token that was read from Consul.
pub(super) fn token_record(declared: &Declared, token: &Value) -> String {
    let text = |name: &str| token[name].as_str().unwrap_or_default();
    record(declared, text("AccessorID"), text("SecretID"))
}

/// The accessor ID in a value of [`TOKEN_RECORD`], if it is safe in a path.
pub(super) fn recorded_accessor(recorded: &str) -> Option<&str> {
    let (id, _) = recorded.split_once(':')?;
    (id.len() == 36 && id.chars().all(|c| c.is_ascii_hexdigit() || c == '-')).then_some(id)
}

/// Whether a Secret holds the recorded token and has lost its owner, as in a restore by Velero.
fn is_restored(secret: &Secret, declared: &Declared) -> bool {
    let text = |key: &str| {
        let value = secret.data.as_ref().and_then(|data| data.get(key));
        value
            .map(|value| String::from_utf8_lossy(&value.0).into_owned())
            .unwrap_or_default()
    };
    secret.owner_references().is_empty()
        && record(declared, &text("accessor"), &text("token")) == declared.token_record
}

/// Builds the value of [`TOKEN_RECORD`]. The hash covers the resource's name, the TTL and the secret ID. So it cannot be computed
/// without the secret ID, and it does not match in a copy of the resource with another name or TTL.
fn record(declared: &Declared, accessor_id: &str, secret_id: &str) -> String {
    let ttl = declared
        .content
        .expiration_ttl
        .as_deref()
        .unwrap_or_default();
    let input = format!("{} {ttl} {secret_id}", declared.resource);
    let digest = ring::digest::digest(&ring::digest::SHA256, input.as_bytes());
    let hash = HEXLOWER.encode(digest.as_ref());
    format!("{accessor_id}:{hash}")
}
