//! Encodes resources from Envoy's JSON form into protobuf, by the descriptors in `descriptors/`.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// The prefix of a type URL, before the message name.
pub(crate) const TYPE_PREFIX: &str = "type.googleapis.com/";

/// Initial buffer size for a resource's JSON. Most resources fit.
const USUAL_JSON_BYTES: usize = 2048;

/// Envoy's protobuf descriptors, decoded when the first proxy connects.
static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let descriptors = include_bytes!("../descriptors/envoy.binpb");
    DescriptorPool::decode(&descriptors[..]).expect("the embedded Envoy descriptors are valid")
});

/// An xDS resource type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Certificates and roots (SDS).
    Secret,
    /// Clusters (CDS).
    Cluster,
    /// Endpoints (EDS).
    Endpoints,
    /// Listeners (LDS).
    Listener,
    /// Route configurations (RDS).
    Route,
}

/// An encoded resource.
#[derive(Debug, Clone)]
pub struct Resource {
    /// The type of the resource.
    pub kind: Kind,
    /// The name of the resource.
    pub name: Arc<str>,
    /// A hash of the content, which is the same on every agent.
    pub(crate) version: u128,
    pub(crate) bytes: Bytes,
    /// Whether this resource stands in for content that is unknown. A placeholder must not replace a version that the proxy
    /// already has.
    pub(crate) is_placeholder: bool,
    /// Whether the resource contains intention rules. Changes to those are sent without waiting for other resources.
    pub(crate) has_intentions: bool,
    /// Whether the resource is an aggregate cluster.
    pub(crate) is_aggregate: bool,
    /// The resource to send instead if Envoy rejects this one.
    pub(crate) fallback: Option<Arc<Resource>>,
}

/// A resource in Envoy's JSON form. The other fields are those of [`Resource`].
#[derive(Debug)]
pub(crate) struct Draft {
    pub(crate) json: Value,
    pub(crate) has_intentions: bool,
    pub(crate) fallback: Option<Value>,
}

/// A resource that does not fit Envoy's schema.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The JSON has an unknown field, or a value of the wrong type.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The bytes are not a resource of that type.
    #[error(transparent)]
    Protobuf(#[from] prost::DecodeError),
}

/// Encodes resources. Proxies that have an equal resource share it, so it is encoded and stored once.
#[derive(Default)]
pub struct Encoder(Mutex<Known>);

#[derive(Default)]
struct Known {
    by_version: BTreeMap<u128, Weak<Resource>>,
    /// The number of entries at which the next cleanup removes unused entries.
    cleanup_at: usize,
}

impl Kind {
    /// All types, in the order in which they are sent.
    pub const ALL: [Self; 5] = [
        Self::Secret,
        Self::Cluster,
        Self::Endpoints,
        Self::Listener,
        Self::Route,
    ];

    /// The type URL that identifies this type on the stream.
    pub fn type_url(self) -> &'static str {
        match self {
            Self::Secret => "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret",
            Self::Cluster => "type.googleapis.com/envoy.config.cluster.v3.Cluster",
            Self::Endpoints => "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment",
            Self::Listener => "type.googleapis.com/envoy.config.listener.v3.Listener",
            Self::Route => "type.googleapis.com/envoy.config.route.v3.RouteConfiguration",
        }
    }

    /// The type with this type URL.
    pub fn of(type_url: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|kind| kind.type_url() == type_url)
    }

    /// Decodes a resource of this type into Envoy's JSON form.
    ///
    /// # Errors
    /// If the bytes are not a resource of this type.
    pub fn decode(self, bytes: &[u8]) -> Result<Value, Error> {
        to_json(&DynamicMessage::decode(self.descriptor(), bytes)?)
    }

    fn descriptor(self) -> MessageDescriptor {
        descriptor(self.type_url())
            .expect("the embedded Envoy descriptors include every resource type")
    }
}

/// The message with this type URL, if the descriptors have it.
pub(crate) fn descriptor(type_url: &str) -> Option<MessageDescriptor> {
    DESCRIPTORS.get_message_by_name(type_url.strip_prefix(TYPE_PREFIX)?)
}

/// A message as JSON, with the field names of Envoy's documentation.
pub(crate) fn to_json(message: &DynamicMessage) -> Result<Value, Error> {
    let options = SerializeOptions::new().use_proto_field_name(true);
    let mut json = message.serialize_with_options(serde_json::value::Serializer, &options)?;
    // Sort the keys, because protobuf maps have a random order, which would change the resource's version.
    json.sort_all_objects();
    Ok(json)
}

impl Resource {
    /// Whether the resource contains intentions or certificates, which must reach a proxy even if other resources cannot be
    /// built.
    pub fn is_urgent(&self) -> bool {
        self.has_intentions || self.kind == Kind::Secret
    }

    pub(crate) fn from_bytes(kind: Kind, name: &str, bytes: Vec<u8>) -> Self {
        Self {
            kind,
            name: name.into(),
            version: hash(&bytes),
            bytes: bytes.into(),
            is_placeholder: false,
            has_intentions: false,
            is_aggregate: false,
            fallback: None,
        }
    }
}

impl Encoder {
    pub(crate) fn encode(
        &self,
        kind: Kind,
        name: &str,
        draft: &Draft,
    ) -> Result<Arc<Resource>, Error> {
        let content = (kind as u8, &draft.json, &draft.fallback);
        let mut text = Vec::with_capacity(USUAL_JSON_BYTES);
        serde_json::to_writer(&mut text, &content)?;
        let version = hash(&text);
        let known = self.0.lock().by_version.get(&version).map(Weak::upgrade);
        if let Some(Some(resource)) = known {
            return Ok(resource);
        }

        let encode = |json: &Value, version: u128| {
            let message = DynamicMessage::deserialize(kind.descriptor(), json)?;
            Ok::<_, Error>(Resource {
                version,
                has_intentions: draft.has_intentions,
                is_aggregate: json["cluster_type"]["name"] == "envoy.clusters.aggregate",
                ..Resource::from_bytes(kind, name, message.encode_to_vec())
            })
        };
        let fallback = draft.fallback.as_ref().map(|json| encode(json, !version));
        let fallback = fallback.transpose()?.map(Arc::new);
        let resource = Arc::new(Resource {
            fallback,
            ..encode(&draft.json, version)?
        });

        let mut known = self.0.lock();
        if known.by_version.len() >= known.cleanup_at {
            known.by_version.retain(|_, weak| weak.strong_count() > 0);
            known.cleanup_at = known.by_version.len() * 2 + 1;
        }
        known.by_version.insert(version, Arc::downgrade(&resource));
        Ok(resource)
    }
}

/// A filter chain name that includes a hash of `content`. When the content changes, so does the name, and Envoy drains the
/// connections of the old chain.
pub(crate) fn chain_name(prefix: &str, content: &Value) -> String {
    format!("{prefix}~{:032x}", hash(content.to_string().as_bytes()))
}

/// Hashes a resource. The hash is cryptographic, because a crafted collision would give one proxy the resource of another.
fn hash(content: &[u8]) -> u128 {
    let digest = Sha256::digest(content);
    let first = digest.iter().take(16);
    first.fold(0, |hash, byte| hash << 8 | u128::from(*byte))
}
