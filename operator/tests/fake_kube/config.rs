//! The configuration of the agents: the kubelet updates the files of a pod a while after the ConfigMap, and an agent
//! reads them at its start and at a reload.

use http::StatusCode;
use serde_json::{Map, Value, json};

use super::World;
use super::api::{Answer, refuse};

/// A log level that agents refuse.
pub(crate) const BAD_LEVEL: &str = "LOUD";

/// A key, or with a dash a flag, that no agent knows.
pub(crate) const TYPO: &str = "log_levle";

/// A key that agents of [`OLD_IMAGE`] do not know.
pub(crate) const NEW_KEY: &str = "enable_future";
pub(crate) const OLD_IMAGE: &str = "agent:1";

/// A key that clients refuse.
pub(crate) const SERVER_KEY: &str = "auto_encrypt";

/// A `log_file` that passes a check, and keeps an agent from starting unless it has a volume there.
pub(crate) const READ_ONLY: &str = "/logs/";

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Why the agent of a pod refuses its arguments or these files.
fn refusal(pod: &Value, files: &Value) -> Option<String> {
    let agent = &pod["spec"]["containers"][0];
    let config = read(files, "agent.json");
    let mut args = agent["args"].as_array().into_iter().flatten();
    let why = if config["log_level"] == BAD_LEVEL {
        format!("Invalid log level: {BAD_LEVEL}")
    } else if !config[TYPO].is_null() || args.any(|arg| *arg == format!("-{TYPO}")) {
        format!("invalid config key {TYPO}")
    } else if !config[NEW_KEY].is_null() && agent["image"] == OLD_IMAGE {
        format!("invalid config key {NEW_KEY}")
    } else if !config[SERVER_KEY].is_null() && !items(&agent["args"]).any(|arg| arg == "-server") {
        format!("{SERVER_KEY} is only for servers")
    } else {
        return None;
    };
    Some(why)
}

impl World {
    /// Why the agent of this pod would not start now.
    pub(crate) fn start_refusal(&self, pod: &Value) -> Option<String> {
        let files = self.files_of(pod, true);
        let has_volume = items(&pod["spec"]["containers"][0]["volumeMounts"])
            .any(|mount| mount["mountPath"] == READ_ONLY);
        if files["agent.json"].is_null() {
            return Some("its ConfigMap is missing".to_owned());
        }
        if read(&files, "agent.json")["log_file"] == READ_ONLY && !has_volume {
            return Some("read-only file system".to_owned());
        }
        refusal(pod, &files)
    }

    /// The result of `agent validate` in the pod of a check. None while the pod cannot mount its file.
    pub(super) fn validate(&self, pod: &Value) -> Option<Result<(), String>> {
        let mut files = self.files_of(pod, true);
        if let Some(key) = pod["spec"]["volumes"][0]["configMap"]["items"][0]["key"].as_str() {
            files = json!({"agent.json": files.get(key)?});
        }
        if pod["spec"]["containers"][0]["args"] == json!(["version"]) {
            return Some(Ok(()));
        }
        Some(refusal(pod, &files).map_or(Ok(()), Err))
    }

    fn pod_uid(&self, pod: &str) -> String {
        let pod = self.get("pods", pod).unwrap();
        pod["metadata"]["uid"].to_string()
    }

    /// The files mounted in a pod. A new pod sees the current ConfigMap, and a running pod a delayed copy.
    pub(super) fn files_of(&self, pod: &Value, is_new: bool) -> Value {
        let own = items(&pod["spec"]["volumes"]).find(|volume| volume["name"] == "consul-revision");
        let name = own.map_or("demo-config", |volume| {
            volume["configMap"]["name"].as_str().unwrap()
        });
        let old = if is_new {
            None
        } else {
            self.history
                .front()
                .and_then(|old| old.get("configmaps", name))
        };
        let Some(map) = old.or(self.objects.get("configmaps", name)) else {
            return json!({});
        };
        if own.is_none() {
            return map["data"].clone();
        }
        let ordinal = pod["metadata"]["name"]
            .as_str()
            .unwrap_or("0")
            .rsplit('-')
            .next()
            .unwrap();
        let args = items(&pod["spec"]["containers"][0]["args"]);
        let files =
            args.filter_map(|arg| arg.as_str()?.strip_prefix("-config-file=/consul/revision/"));
        let texts = files.map(|file| map["data"][file.replace("$(POD_NUMBER)", ordinal)].clone());
        ["live.json", "agent.json"].into_iter().zip(texts).collect()
    }

    /// An agent starts with the files of its pod.
    pub(super) fn start_with_config(&mut self, pod: &str) {
        let uid = self.pod_uid(pod);
        let files = self.files_of(self.get("pods", pod).unwrap(), true);
        self.configs.insert(uid, files);
    }

    /// Reloads an agent's files. Returns the error response if the agent rejects them.
    pub(super) fn reload_config(&mut self, pod: &str) -> Option<Answer> {
        let files = self.files_of(self.get("pods", pod).unwrap(), false);
        if read(&files, "agent.json")["log_level"] == BAD_LEVEL {
            let why = "/consul/config/agent.json:2:16: log_level: Invalid log level: LOUD";
            return Some(refuse(StatusCode::INTERNAL_SERVER_ERROR, why));
        }
        self.configs.insert(self.pod_uid(pod), files);
        None
    }

    /// Metadata of the node.
    pub(super) fn node_meta(&self, pod: &str) -> Value {
        let mut all = Map::new();
        if let Some(files) = self.configs.get(&self.pod_uid(pod)) {
            for (name, _) in files.as_object().into_iter().flatten() {
                let meta = read(files, name)["node_meta"].clone();
                all.extend(meta.as_object().cloned().unwrap_or_default());
            }
        }
        Value::Object(all)
    }

    /// `/v1/catalog/nodes`, without its filter. The pods that the DaemonSet controller creates run no agent.
    pub(super) fn catalog_nodes(&self) -> Value {
        let pods = self
            .list("pods")
            .filter(|pod| pod["metadata"]["ownerReferences"][0]["kind"] != "DaemonSet");
        let names = pods.map(|pod| &pod["metadata"]["name"]);
        let node =
            |name: &Value| json!({"Node": name, "Meta": self.node_meta(name.as_str().unwrap())});
        let failed = self.daemon_set.failed_members.iter();
        let failed = failed.map(|(name, meta)| json!({"Node": name, "Meta": meta}));
        names.map(node).chain(failed).collect()
    }

    /// The files that the agent of this pod has read.
    pub(crate) fn loaded_files(&self, pod: &Value) -> Option<&Value> {
        self.configs.get(&pod["metadata"]["uid"].to_string())
    }

    /// The value of a setting that each agent uses.
    pub(crate) fn used(&self, key: &str) -> Vec<Value> {
        let pods = self.list("pods").filter(|pod| !super::jobs::has_job(pod));
        let files = pods.map(|pod| &self.configs[&pod["metadata"]["uid"].to_string()]);
        files
            .map(|files| read(files, "agent.json")[key].clone())
            .collect()
    }
}

fn read(files: &Value, name: &str) -> Value {
    let text = files[name].as_str().unwrap_or_default();
    serde_json::from_str(text).unwrap_or_default()
}
