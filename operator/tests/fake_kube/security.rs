//! The agents' side of keys, certificates and tokens: invalid requests are rejected, and no secret
//! may appear in any other object.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_client::tls::digest_of;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Method, StatusCode};
use serde_json::{Value, json};

use super::api::{Answer, Call, ok, refuse};
use super::controllers::name;
use super::{Objects, World};

/// State of the agents.
#[derive(Clone, Default)]
pub(crate) struct Protection {
    /// Digest of the certificates that each pod uses, by its UID.
    files: BTreeMap<String, String>,
    /// Gossip keys and the primary one. None if the agents have the key that they were started
    /// with.
    keys: Option<(BTreeSet<String>, String)>,
    /// Management and recovery token that each pod was started with, by its UID.
    started: BTreeMap<String, [Option<String>; 2]>,
    /// Cache for `check_secrets`: the secrets of the last search, and the objects that did not contain them.
    searched: (Vec<String>, Objects),
}

impl World {
    fn has_argument(&self, pod: &str, argument: &str) -> bool {
        let pod = self.get("pods", pod);
        let args = pod.and_then(|pod| pod["spec"]["containers"][0]["args"].as_array());
        let mut args = args.into_iter().flatten().filter_map(Value::as_str);
        args.any(|arg| arg.contains(argument))
    }

    /// Whether the agent serves HTTPS.
    pub(super) fn listens(&self, pod: &str) -> Option<bool> {
        self.get("pods", pod)?;
        Some(self.has_argument(pod, "/tls-"))
    }

    /// Expires the certificates that the pods have loaded.
    pub(crate) fn expire_certificates(&mut self) {
        let pods = self
            .list("pods")
            .filter(|pod| self.has_argument(&name(pod), "/tls-"));
        self.expired = pods.map(|pod| pod["metadata"]["uid"].to_string()).collect();
    }

    /// Whether no security change is in progress.
    pub(crate) fn rests(&self) -> bool {
        self.cluster()["status"]["security"]["message"].is_null()
    }

    /// Whether this token is deleted, and a server would create it again as the next leader.
    pub(crate) fn would_revive(&self, token: &str) -> bool {
        let was_started_with = |pod: &Value| {
            let started = self
                .protection
                .started
                .get(&pod["metadata"]["uid"].to_string());
            started.is_some_and(|[management, _]| management.as_deref() == Some(token))
        };
        !self.consul.has_token(token) && self.list("pods").any(was_started_with)
    }

    /// A value of a Secret.
    pub(crate) fn secret(&self, name: &str, key: &str) -> Option<String> {
        let text = self.get("secrets", name)?["data"][key].as_str()?;
        String::from_utf8(STANDARD.decode(text).ok()?).ok()
    }

    /// Content of the Secret that the pod mounts.
    fn mounted(&self, pod: &str) -> String {
        let volumes = &self.get("pods", pod).unwrap()["spec"]["volumes"];
        let mut secret = volumes.as_array().into_iter().flatten();
        let secret = secret.find_map(|volume| volume["secret"]["secretName"].as_str());
        let Some(name) = secret else {
            return String::new();
        };
        let text = |key: &str| self.secret(name, key);
        digest_of(text("ca.pem").as_deref(), text("cert.pem").as_deref())
    }

    /// Digest of the certificates that the agent uses, loaded at the first request or at a reload.
    pub(super) fn files(&mut self, pod: &str) -> String {
        if !self.has_argument(pod, "/tls-") {
            return String::new();
        }
        let uid = self.get("pods", pod).unwrap()["metadata"]["uid"].to_string();
        if !self.protection.files.contains_key(&uid) {
            let mounted = self.mounted(pod);
            self.protection.files.insert(uid.clone(), mounted);
        }
        self.protection.files[&uid].clone()
    }

    /// Whether each agent with TLS has loaded the certificates that its pod has now.
    pub(crate) fn uses_current_certificates(&self) -> bool {
        self.list("pods").all(|pod| {
            let loaded = self
                .protection
                .files
                .get(&pod["metadata"]["uid"].to_string());
            let has_tls = self.has_argument(&name(pod), "/tls-");
            !has_tls || loaded.is_none_or(|digest| *digest == self.mounted(&name(pod)))
        })
    }

    /// A value in a configuration file of a mounted Secret.
    fn configured(&self, secret: &str, file: &str, pointer: &str) -> Option<String> {
        let file: Value = serde_json::from_str(&self.secret(secret, file)?).ok()?;
        Some(file.pointer(pointer)?.as_str()?.to_owned())
    }

    /// The management and the recovery token that the pod would start with now.
    fn configured_tokens(&self, pod: &str) -> [Option<String>; 2] {
        let server = pod.contains("-server-");
        let mounted = if server {
            "demo-server-secure"
        } else {
            "demo-client-secure"
        };
        let token = |name: &str| format!("/acl/tokens/{name}");
        let recovery = self.configured(mounted, "acl-full.json", &token("agent_recovery"));
        let management = token("initial_management");
        let management = self.configured("demo-server-secure", "acl-full.json", &management);
        [management, recovery]
    }

    fn may(&mut self, pod: &str, call: &Call<'_>) -> bool {
        if !self.has_argument(pod, "/acl-full") {
            return true;
        }
        let uid = self.get("pods", pod).unwrap()["metadata"]["uid"].to_string();
        if !self.protection.started.contains_key(&uid) {
            let tokens = self.configured_tokens(pod);
            self.protection.started.insert(uid.clone(), tokens);
        }
        let [management, recovery] = &self.protection.started[&uid];
        let own = call.path.starts_with("/v1/agent/") && !call.path.contains("force-leave");
        let told = Some(call.token.to_owned());
        if call.path == "/v1/acl/token/self" {
            return self.consul.has_token(call.token);
        }
        told == *management || self.consul.is_management(call.token) || (own && told == *recovery)
    }

    /// Checks credentials and handles the requests for keys and tokens.
    pub(super) fn protection(&mut self, pod: &str, call: &Call<'_>) -> Option<Answer> {
        if !self.may(pod, call) {
            return Some(refuse(StatusCode::FORBIDDEN, "Permission denied"));
        }
        let text = || serde_json::from_slice::<Value>(call.body).unwrap_or_default();
        let said = |value: &Value, key: &str| value[key].as_str().unwrap_or_default().to_owned();
        match (call.method, call.path.as_str()) {
            (&Method::PUT, "/v1/agent/reload") => {
                if let Some(refusal) = self.reload_config(pod) {
                    return Some(refusal);
                }
                let uid = self.get("pods", pod).unwrap()["metadata"]["uid"].to_string();
                let mounted = self.mounted(pod);
                self.protection.files.insert(uid, mounted);
            }
            (method, "/v1/operator/keyring") => {
                return Some(self.keyring(method, said(&text(), "Key")));
            }
            _ => return self.consul.answer(call),
        }
        Some(ok(&json!({})))
    }

    fn keyring(&mut self, method: &Method, key: String) -> Answer {
        let started = self.configured("demo-server-secure", "gossip-full.json", "/encrypt");
        let started = started.unwrap_or_default();
        let nodes = self.list("pods").count();
        let first = || (BTreeSet::from([started.clone()]), started);
        let (keys, primary) = self.protection.keys.get_or_insert_with(first);
        match method.as_str() {
            "POST" => drop(keys.insert(key)),
            "PUT" => {
                assert!(keys.contains(&key), "a key is used before it is installed");
                *primary = key;
            }
            "DELETE" => {
                assert_ne!(key, *primary, "the primary key is removed");
                keys.remove(&key);
            }
            _ => {}
        }
        let all: BTreeMap<_, _> = keys.iter().map(|key| (key, nodes)).collect();
        let primary = BTreeMap::from([(&*primary, nodes)]);
        ok(&json!([{"Keys": all, "PrimaryKeys": primary, "NumNodes": nodes}]))
    }

    /// Checks that no secret value is in any other object or Event.
    pub(crate) fn check_secrets(&mut self) {
        let secrets = [
            "token",
            "agent.token",
            "recovery.token",
            "gossip.key",
            "signer.key",
        ];
        let secrets = secrets.map(|key| self.secret("demo-security", key));
        let secrets: Vec<_> = secrets.into_iter().flatten().collect();
        let (former, clean) = &self.protection.searched;
        for (plural, name, object) in self.objects.iter() {
            let old = clean.get(plural, name);
            if *former == secrets && old.is_some_and(|old| Arc::ptr_eq(old, object)) {
                continue;
            }
            let is_shown = |secret: &String| plural != "secrets" && contains(object, secret);
            assert!(
                !secrets.iter().any(is_shown),
                "{plural}/{name} shows a secret"
            );
        }
        self.protection.searched = (secrets, self.objects.clone());
    }
}

pub(super) fn contains(value: &Value, part: &str) -> bool {
    match value {
        Value::String(text) => text.contains(part),
        Value::Array(all) => all.iter().any(|item| contains(item, part)),
        Value::Object(all) => all.values().any(|field| contains(field, part)),
        _ => false,
    }
}
