//! The Job that checks another image or configuration. Its pod is that of a server, with a command that validates the
//! configuration instead of starting the agent. So it fails for the reasons for which a server would.

use serde_json::{Value, json};

use super::pod_template::{PodRole, unnamed};
use super::{Kind, Object, names, own_name, support};
use crate::backup::job::REPORT;
use crate::crd::ConsulCluster;

/// How long the kubelet tries to pull the image. After that, a new Job goes on.
const TIME_LIMIT_SECONDS: u32 = 3600;
/// Time until Kubernetes deletes a Job that has ended. After that, a refused image is checked again.
const KEPT_SECONDS: u32 = 3600;

/// Fields of a server's pod that this one does not take over as they are, such as the rules that keep
/// servers apart. It gets all others.
const OWN_POD_FIELDS: [&str; 5] = [
    "terminationGracePeriodSeconds",
    "topologySpreadConstraints",
    "affinity",
    "containers",
    "volumes",
];

/// The same for the agent's container.
const OWN_CONTAINER_FIELDS: [&str; 7] = [
    "args",
    "envFrom",
    "ports",
    "readinessProbe",
    "startupProbe",
    "livenessProbe",
    "resources",
];

/// The container's first fields. Their order is part of the Job's name.
const CONTAINER_ORDER: [&str; 7] = [
    "name",
    "image",
    "imagePullPolicy",
    "env",
    "volumeMounts",
    "securityContext",
    "terminationMessagePolicy",
];

/// The Job for an image. Its name stands for the image, the configuration and everything else that
/// the pod gets, so its result is never taken for that of another one.
pub(crate) fn image_check(cluster: &ConsulCluster, image: &str) -> Object {
    job(cluster, template(cluster, image))
}

/// The Job for a configuration that is not in the agents' file yet.
pub(crate) fn config_check(cluster: &ConsulCluster, image: &str) -> Object {
    let mut template = template(cluster, image);
    let volumes = template["spec"]["volumes"].as_array_mut();
    let mut volumes = volumes.into_iter().flatten();
    if let Some(volume) = volumes.find(|volume| volume["name"] == "config") {
        let file = json!({"key": support::unchecked_key(cluster), "path": support::CONFIG_FILE});
        volume["configMap"]["items"] = json!([file]);
    }
    job(cluster, template)
}

fn job(cluster: &ConsulCluster, template: Value) -> Object {
    let hash = crate::plan::hash(&format!("{template}\n{}", support::config_text(cluster)));
    let kind = Kind::Job;
    let mut value = kind.object(cluster, &names::image_check(own_name(cluster), &hash));
    value["metadata"]["labels"][names::ROLE] = json!(names::IMAGE_CHECK);
    value["spec"] = json!({
        "backoffLimit": 0,
        "activeDeadlineSeconds": TIME_LIMIT_SECONDS,
        "ttlSecondsAfterFinished": KEPT_SECONDS,
        "template": template,
    });
    Object { kind, value }
}

fn template(cluster: &ConsulCluster, image: &str) -> Value {
    let server = unnamed(cluster, image, PodRole::Servers);
    let mut metadata = server["metadata"].clone();
    let jobs = cluster.spec.jobs.clone().unwrap_or_default();
    for (field, entries) in [("labels", jobs.labels), ("annotations", jobs.annotations)] {
        for (key, value) in entries {
            metadata[field][key] = json!(value);
        }
    }
    if let Some(labels) = metadata["labels"].as_object_mut() {
        labels.remove(names::SERVES);
        labels.insert(names::ROLE.to_owned(), json!(names::IMAGE_CHECK));
        // Part of the node name. A StatefulSet sets it for its pods.
        labels.insert("apps.kubernetes.io/pod-index".to_owned(), json!("0"));
    }
    let mut pod = inherited(&server["spec"], &OWN_POD_FIELDS, &[]);
    pod["volumes"] = server["spec"]["volumes"].clone();
    pod["restartPolicy"] = json!("Never");
    // The image may be for the processors of some nodes only.
    let nodes = &server["spec"]["affinity"]["nodeAffinity"];
    if !nodes.is_null() {
        pod["affinity"] = json!({"nodeAffinity": nodes});
    }
    if let (Some(volumes), false) = (pod["volumes"].as_array_mut(), cluster.spec.ephemeral) {
        volumes.push(json!({"name": "data", "emptyDir": {}}));
    }
    pod["containers"] = json!([container(&server["spec"]["containers"][0])]);
    json!({"metadata": metadata, "spec": pod})
}

fn container(agent: &Value) -> Value {
    let mut container = inherited(agent, &OWN_CONTAINER_FIELDS, &CONTAINER_ORDER);
    let report = format!("-report={REPORT}");
    let mut args = vec![json!("validate"), json!(report)];
    // All but the command `agent`.
    let flags = agent["args"].as_array().into_iter().flatten().skip(1);
    args.extend(flags.cloned());
    container["args"] = json!(args);
    // With limits, because some quotas ask for them.
    container["resources"] = json!({
        "requests": {"cpu": "10m", "memory": "32Mi"},
        "limits": {"cpu": "1", "memory": "256Mi"},
    });
    container
}

/// An object without the fields `own`, and with those of `order` first.
fn inherited(object: &Value, own: &[&str], order: &[&str]) -> Value {
    let mut fields: Vec<_> = object.as_object().into_iter().flatten().collect();
    fields.retain(|(name, _)| !own.contains(&name.as_str()));
    fields.sort_by_key(|(name, _)| order.iter().take_while(|first| first != name).count());
    let fields = fields.into_iter();
    fields.map(|(name, value)| (name, value.clone())).collect()
}
