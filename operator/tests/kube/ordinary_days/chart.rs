//! The objects that a user's Helm chart contains besides its ConsulCluster.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use operator::controller::consul_objects::ObjectKind;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::{Value, json};

use crate::fake_kube::{MISSING, PLACE, World};

/// A config entry or an ACL object.
#[derive(Debug, Clone)]
pub(super) struct Resource {
    pub(super) kind: ObjectKind,
    pub(super) name: &'static str,
    pub(super) spec: Value,
    /// The API path of the object in Consul. For a token, the ID from the status is appended.
    path: &'static str,
}

/// A Secret, ServiceAccount or PriorityClass that the spec of a cluster may name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Dependency {
    plural: &'static str,
    name: &'static str,
}

/// Two config entries: service defaults, and a router that depends on them. Only the first resource of each kind is edited.
pub(super) fn config_entries() -> Vec<Resource> {
    let route =
        json!({"Match": {"HTTP": {"PathPrefix": "/admin"}}, "Destination": {"NumRetries": 2}});
    vec![
        Resource::new(
            ObjectKind::ConfigEntry,
            "web-defaults",
            "/v1/config/service-defaults/web",
            json!({"kind": "service-defaults", "name": "web", "entry": {"Protocol": "http"}}),
        ),
        Resource::new(
            ObjectKind::ConfigEntry,
            "web-router",
            "/v1/config/service-router/web",
            json!({"kind": "service-router", "name": "web", "entry": {"Routes": [route]}}),
        ),
    ]
}

/// Policies, a role that needs a policy, and a token and an auth method that need the role.
pub(super) fn acl_objects() -> Vec<Resource> {
    vec![
        Resource::new(
            ObjectKind::Policy,
            "kv",
            "/v1/acl/policy/name/kv",
            json!({"rules": r#"key_prefix "" { policy = "read" }"#}),
        ),
        Resource::new(
            ObjectKind::Policy,
            "services",
            "/v1/acl/policy/name/services",
            json!({"rules": r#"service_prefix "" { policy = "read" }"#}),
        ),
        Resource::new(
            ObjectKind::Role,
            "team",
            "/v1/acl/role/name/team",
            json!({"policies": ["kv"]}),
        ),
        Resource::new(
            ObjectKind::Token,
            "app",
            "/v1/acl/token/",
            json!({"roles": ["team"], "expirationTTL": "24h"}),
        ),
        Resource::new(
            ObjectKind::AuthMethod,
            "pods",
            "/v1/acl/auth-method/pods",
            json!({"bindingRules": [{"namespace": "shop", "bindType": "role", "bindName": "team"}]}),
        ),
    ]
}

impl Resource {
    fn new(kind: ObjectKind, name: &'static str, path: &'static str, mut spec: Value) -> Self {
        spec["cluster"] = json!(PLACE.1);
        Resource {
            kind,
            name,
            spec,
            path,
        }
    }

    /// The resource as the API server has it.
    pub(super) fn stored<'a>(&self, world: &'a World) -> &'a Value {
        let plural = self.kind.resource().plural;
        world.get(&plural, self.name).unwrap()
    }

    /// The object as Consul has it.
    pub(super) fn in_consul(&self, world: &mut World) -> Value {
        let mut path = self.path.to_owned();
        if self.kind == ObjectKind::Token {
            path += self.stored(world)["status"]["consulID"].as_str().unwrap();
        }
        world
            .consul
            .request(&http::Method::GET, &path, &Value::Null)
    }

    /// Creates the resource, or replaces its spec.
    pub(super) fn apply(&self, world: &mut World) {
        let api = self.kind.resource();
        if world.get(&api.plural, self.name).is_none() {
            let object = json!({
                "apiVersion": api.api_version,
                "kind": api.kind,
                "metadata": {"name": self.name, "creationTimestamp": world.now},
                "spec": self.spec,
            });
            return world.store(&api.plural, self.name, object);
        }

        let object = world.edit(&api.plural, self.name);
        let generation = object["metadata"]["generation"].as_i64().unwrap();
        object["metadata"]["generation"] = json!(generation + 1);
        object["spec"] = self.spec.clone();
    }
}

impl Dependency {
    /// The objects that the spec of a cluster names.
    pub(super) fn of(spec: &Value) -> Vec<Dependency> {
        let all = [
            ("priorityclasses", MISSING),
            ("secrets", MISSING),
            ("secrets", "own-client-tls"),
            ("secrets", "own-gossip"),
            ("secrets", "own-server-tls"),
            ("secrets", "own-token"),
            ("serviceaccounts", MISSING),
        ];
        let text = spec.to_string();
        all.into_iter()
            .filter(|(_, name)| text.contains(name))
            .map(|(plural, name)| Dependency { plural, name })
            .collect()
    }

    pub(super) fn create(self, world: &mut World) {
        let mut object = json!({"metadata": {"name": self.name}});
        let data = match self.name {
            "own-client-tls" => certificate("client.dc1.consul"),
            "own-server-tls" => certificate("server.dc1.consul"),
            "own-gossip" => vec![("key", STANDARD.encode([7; 32]))],
            "own-token" => vec![("token", "7c1d2f0e-5b3a-4c8d-9e6f-0a1b2c3d4e5f".to_owned())],
            _ => Vec::new(),
        };
        for (key, text) in data {
            object["data"][key] = json!(STANDARD.encode(text));
        }
        world.store(self.plural, self.name, object);
    }
}

/// The data of a TLS Secret. All certificates have one CA, and are valid at any simulated time.
fn certificate(name: &str) -> Vec<(&'static str, String)> {
    static CA: LazyLock<(String, Issuer<'static, KeyPair>)> = LazyLock::new(|| {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "Own CA");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).unwrap();
        (certificate.pem(), Issuer::new(params, key))
    });
    let (ca, issuer) = &*CA;

    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new([name, "localhost"].map(str::to_owned)).unwrap();
    vec![
        ("ca.crt", ca.clone()),
        ("tls.crt", params.signed_by(&key, issuer).unwrap().pem()),
        ("tls.key", key.serialize_pem()),
    ]
}
