use std::path::PathBuf;

use serde::Deserialize as _;

use super::*;
use crate::fixtures::{cluster, parse};
use operator_api::crd::{Security, Stage};
use operator_api::k8s::types::{DaemonSet, Job, StatefulSet};
use operator_plan::plan::rollout::check::CheckSize;
use operator_plan::pods::Manifest;
use serde_json::{Value, json};

mod mesh;

const IMAGE: &str = "example.org/agent:1";

fn image_check(cluster: &ConsulCluster, image: &str) -> Manifest<Job> {
    check_job(cluster, image, PodRole::Servers, CheckSize::Small)
}

fn full() -> ConsulCluster {
    cluster(
        "{servers: 5, clients: 2, clientDaemonSet: true, networkPolicy: true, image: 'example.org/agent:2', imagePullPolicy: Never, \
         imagePullSecrets: [{name: pull}], datacenter: east, domain: corp, nodePrefix: node, storage: {size: 20Gi, storageClassName: fast, \
         retain: {whenDeleted: Delete}}, config: {limits: {kv_max_value_size: 1048576}}, extraArgs: ['-log-level=debug', '-log-file=/consul/data/$(5)'], \
         resources: {limits: {cpu: 1000m, memory: 512Mi}}, tolerations: [{key: dedicated, operator: Exists}], nodeSelector: {disk: ssd}, \
         priorityClassName: high, topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule}], \
         podMetadata: {labels: {team: a, 'consulcluster.dev/role': mine}, annotations: {note: b}}}",
    )
}

/// A cluster that sets the Service options and the pod additions.
fn options() -> ConsulCluster {
    cluster(
        "{servers: 3, clients: 1, clientDaemonSet: true, networkPolicy: true, \
         service: {type: LoadBalancer, annotations: {example.com/internal: 'true'}, labels: {team: a, app.kubernetes.io/name: mine}, \
         loadBalancerClass: example.com/inside, loadBalancerSourceRanges: [10.0.0.0/8], externalTrafficPolicy: Local}, \
         dns: {clusterIP: 10.96.0.53, annotations: {note: b}}, serviceAccountName: consul, \
         env: [{name: TZ, value: Europe/Berlin}, {name: ZONE, valueFrom: {fieldRef: {fieldPath: \"metadata.labels['zone']\"}}}], \
         volumes: [{name: rules, configMap: {name: rules}}], volumeMounts: [{name: rules, mountPath: /etc/rules, readOnly: true}], \
         sidecars: [{name: shipper, image: 'example.org/shipper:1', resources: {limits: {cpu: 1}}, \
         volumeMounts: [{name: data, mountPath: /data, readOnly: true}]}], \
         clientPods: {resources: {requests: {cpu: 100m}}, \
         affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone}]}}, \
         topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway}]}}",
    )
}

/// The StatefulSet of three servers.
fn server_set(cluster: &ConsulCluster, live: Option<&StatefulSet>) -> StatefulSet {
    parse(servers(cluster, IMAGE, 3, live).to_json())
}

/// All objects of a cluster as they are sent.
fn all(cluster: &ConsulCluster) -> Vec<Value> {
    let image = cluster.spec.image.as_deref().unwrap_or(IMAGE);
    let mut all = vec![
        config(cluster).to_json(),
        permit(cluster).to_json(),
        first_claim(cluster, 0).to_json(),
        first_server(cluster, image).to_json(),
        servers(cluster, image, 3, None).to_json(),
    ];
    all.extend(account(cluster).iter().map(Object::to_json));
    all.extend(services(cluster, false).iter().map(Object::to_json));
    all.extend(policies(cluster, 1).iter().map(|policy| policy.to_json()));
    if let Ok(replicas @ 1..) = cluster.spec.clients.try_into() {
        all.push(client_set(cluster, image, replicas, None).to_json());
    }
    if cluster.spec.client_daemon_set {
        all.push(client_daemon(cluster, image, None).to_json());
    }
    all
}

/// The pod specs of all StatefulSets and DaemonSets of a cluster.
fn pod_specs(cluster: &ConsulCluster) -> Vec<Value> {
    all(cluster)
        .iter()
        .filter(|object| object["kind"] == "StatefulSet" || object["kind"] == "DaemonSet")
        .map(|workload| workload["spec"]["template"]["spec"].clone())
        .collect()
}

fn golden(name: &str, cluster: &ConsulCluster) {
    golden_objects(name, &all(cluster));
}

/// Compares with a golden file, in any order of objects and fields; `UPDATE_GOLDEN=1` rewrites it.
fn golden_objects(name: &str, objects: &[Value]) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("../tests/golden")
        .join(name);
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        let yaml = |object| serde_yaml::to_string(object).unwrap();
        let documents: Vec<_> = objects.iter().map(yaml).collect();
        std::fs::write(&path, documents.join("---\n")).unwrap();
    }
    let text = std::fs::read_to_string(&path).unwrap();
    let expected: Vec<_> = serde_yaml::Deserializer::from_str(&text)
        .map(|document| Value::deserialize(document).unwrap())
        .collect();
    assert!(
        objects.len() == expected.len() && expected.iter().all(|object| objects.contains(object)),
        "{} differs: a change of a revision label restarts every server of every cluster. UPDATE_GOLDEN=1 rewrites it.",
        path.display()
    );
}

#[test]
fn objects_match_the_golden_files() {
    golden("plain.yaml", &cluster("{servers: 3}"));
    golden("openshift.yaml", &cluster("{servers: 3, openshift: true}"));
    golden("full.yaml", &full());
    golden("options.yaml", &options());
    let spec = "{servers: 3, clients: 1, networkPolicy: true}";
    golden("secure.yaml", &secure(cluster(spec)));
}

fn at(mut cluster: ConsulCluster, gossip: Stage, tls: Stage, acl: Stage) -> ConsulCluster {
    let security = Security {
        gossip,
        tls,
        acl,
        ..Security::default()
    };
    cluster.status.get_or_insert_default().security = Some(security);
    cluster
}

fn secure(cluster: ConsulCluster) -> ConsulCluster {
    at(cluster, Stage::Full, Stage::Full, Stage::Full)
}

/// A change to this file restarts no agent, but restarts any unfinished image check.
#[test]
fn the_job_that_checks_an_image_matches_the_golden_file() {
    let job = image_check(&secure(cluster("{servers: 3}")), IMAGE);
    golden_objects("image-check.yaml", &[job.to_json()]);
}

#[test]
fn image_check_job_uses_the_servers_node_selection_without_their_anti_affinity() {
    let spec = "{ephemeral: true, servers: 1, nodeSelector: {disk: ssd}, imagePullSecrets: [{name: pull}], \
        extraArgs: ['-log-level=debug'], podMetadata: {labels: {team: a}}, affinity: {\
        nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [\
        {key: kubernetes.io/arch, operator: In, values: [arm64]}]}]}}, \
        podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone}]}}}";
    let job = image_check(&cluster(spec), IMAGE);
    let template = &job.to_json()["spec"]["template"];
    assert_eq!(template["metadata"]["labels"]["team"], "a");
    let pod = &template["spec"];
    assert_eq!(pod["nodeSelector"]["disk"], "ssd");
    assert_eq!(pod["imagePullSecrets"][0]["name"], "pull");
    // A rule that keeps servers apart would leave no node for this pod.
    let rules = pod["affinity"].as_object().unwrap();
    assert_eq!(rules.keys().collect::<Vec<_>>(), ["nodeAffinity"]);
    let args = pod["containers"][0]["args"].as_array().unwrap();
    assert_eq!(args.last().unwrap(), "-log-level=debug");
    let volumes = pod["volumes"].as_array().unwrap();
    let data = volumes.iter().filter(|volume| volume["name"] == "data");
    assert_eq!(data.count(), 1);
}

/// The Job that copies data, and the arguments of its agent.
fn copy_of(spec: &str, tls: Stage, acl: Stage) -> (Manifest<Job>, Vec<String>) {
    let cluster = at(cluster(spec), Stage::Disabled, tls, acl);
    let job = data_copy(&cluster, cluster.spec.copies_from().unwrap(), IMAGE);
    let args = &job.to_json()["spec"]["template"]["spec"]["containers"][0]["args"];
    let args = parse(args.clone());
    (job, args)
}

#[test]
fn copy_job_gets_credentials_for_both_clusters() {
    let spec = "{servers: 3, datacenter: east, bootstrap: {from: {address: 'https://old:8501', tokenSecret: old-token, \
        caSecret: old-ca, tlsServerName: server.dc1.consul, datacenter: dc1, catalog: All}}}";
    let (job, args) = copy_of(spec, Stage::Full, Stage::Full);
    assert_eq!(job.name(), "demo-copy-8e2c3f8a");
    assert_eq!(
        args,
        [
            "migrate",
            "-from=https://old:8501",
            "-report-file=/dev/termination-log",
            "-format=json",
            "-catalog=all",
            "-to=https://demo.prod.svc:8501",
            "-to-ca-file=/consul/secure/ca.pem",
            "-to-tls-server-name=server.east.consul",
            "-to-token-file=/consul/secure/token",
            "-from-token-file=/from/token",
            "-from-ca-file=/from/ca.crt",
            "-from-tls-server-name=server.dc1.consul",
            "-from-datacenter=dc1",
        ]
    );
    let pod = &job.to_json()["spec"]["template"]["spec"];
    let volumes = pod["volumes"].as_array().unwrap();
    assert_eq!(volumes[0]["secret"]["secretName"], "demo-server-secure");
    // Mount only these keys, because the Secret also has the servers' private key.
    let items = volumes[0]["secret"]["items"].as_array().unwrap();
    let keys: Vec<_> = items.iter().map(|item| &item["key"]).collect();
    assert_eq!(keys, ["ca.pem", "token"]);
    assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
    assert_eq!(pod["automountServiceAccountToken"], false);
}

#[test]
fn copy_job_needs_no_credentials_without_acls_and_tls() {
    let spec = "{bootstrap: {from: {address: 'http://old:8500'}}}";
    let (job, args) = copy_of(spec, Stage::Disabled, Stage::Disabled);
    assert_eq!(
        args,
        [
            "migrate",
            "-from=http://old:8500",
            "-report-file=/dev/termination-log",
            "-format=json",
            "-catalog=external",
            "-to=http://demo.prod.svc:8500",
        ]
    );
    let pod = &job.to_json()["spec"]["template"]["spec"];
    assert_eq!(pod["volumes"], json!([]));
    let revision = |job: &dyn Object| crate::pod_status::revision(job.metadata());
    let other = spec.replace("old", "older");
    let (other, _) = copy_of(&other, Stage::Disabled, Stage::Disabled);
    assert_ne!(revision(&job), revision(&other));
}

#[test]
fn check_job_name_changes_with_the_image_and_the_configuration() {
    let name = |spec: &str, image: &str| image_check(&cluster(spec), image).name().to_owned();
    let first = name("{}", "a:1");
    assert_eq!(first, name("{}", "a:1"));
    assert_ne!(first, name("{}", "a:2"));
    assert_ne!(first, name("{config: {log_level: debug}}", "a:1"));
    assert_ne!(first, name("{extraArgs: [-ui]}", "a:1"));
}

#[test]
fn each_tls_stage_has_its_own_revision_and_only_the_last_disables_http() {
    let with_tls = |spec, tls| at(cluster(spec), Stage::Disabled, tls, Stage::Disabled);
    let mut seen = std::collections::BTreeSet::new();
    for (spec, stage, has_http) in [
        ("{servers: 3}", Stage::Disabled, true),
        ("{servers: 3}", Stage::Prepared, true),
        ("{servers: 3}", Stage::Outgoing, true),
        ("{servers: 3}", Stage::Full, false),
        ("{servers: 3, tls: {httpsOnly: false}}", Stage::Full, true),
    ] {
        let set = server_set(&with_tls(spec, stage), None);
        assert!(seen.insert(set.revision()), "{spec} {stage:?}");
        let text = set.to_json().to_string();
        let has_https = stage != Stage::Disabled;
        assert_eq!(text.contains(":8500"), has_http, "{spec} {stage:?}");
        assert_eq!(text.contains(":8501"), has_https, "{spec} {stage:?}");
    }
}

#[test]
fn security_secret_is_deleted_with_the_cluster_only_if_the_volumes_are() {
    for (spec, owned) in [
        ("{servers: 3}", false),
        ("{storage: {retain: {whenDeleted: Delete}}}", true),
    ] {
        let cluster = cluster(spec);
        let stages = operator_plan::security::Stages::initial(&cluster.spec);
        let given = operator_plan::security::UserSecrets::default();
        let random = agent_io::SeededRandom::new(1);
        let now = 1_800_000_000;
        let made = operator_plan::security::issue(
            &cluster,
            &given,
            stages,
            now,
            &random,
            &operator_kube::OsIssuer,
        )
        .unwrap();
        let object = cluster_secrets(&cluster, &made);
        assert_eq!(object.metadata.owner_references.is_some(), owned);
        assert_eq!(object.name(), "demo-security");
    }
}

/// The hashes are those of the last release.
#[test]
fn raw_env_volumes_and_sidecars_are_passed_to_pods_and_hashes_unchanged() {
    let unknown = json!({"name": "a", "mountPath": "/a", "image": "b", "resources": {"cpu": 1}});
    let rules = json!({"nodeAffinity": {"future": null}});
    let spec = json!({
        "env": [unknown], "volumes": [unknown], "volumeMounts": [unknown], "sidecars": [unknown],
        "clientPods": {"affinity": rules}, "jobs": {"env": [unknown], "labels": {"a": "b"}},
        "bootstrap": {"from": {"address": "http://old:8500", "tokenSecret": "old"}},
    });
    let cluster = cluster(&spec.to_string());
    let set = servers(&cluster, IMAGE, 3, None);
    let sent = set.to_json().to_string();
    assert_eq!(sent.matches(&unknown.to_string()).count(), 4);

    let check = check_job(&cluster, IMAGE, PodRole::Clients, CheckSize::Small);
    let pod = &check.to_json()["spec"]["template"]["spec"];
    assert_eq!(pod["affinity"], rules);

    let (copy, _) = copy_of(&spec.to_string(), Stage::Full, Stage::Full);
    let copy = crate::pod_status::revision(copy.metadata());
    assert_eq!([set.typed.revision(), copy], ["34fc1560b7", "56e2eecf95"]);
}

#[test]
fn only_the_initial_stateful_set_has_the_bootstrap_and_bootstrap_permit_flags() {
    for cluster in [cluster("{servers: 3}"), full(), cluster("{servers: 1}")] {
        for object in all(&cluster) {
            let text = object.to_string();
            let image = cluster.spec.image.as_deref().unwrap_or(IMAGE);
            let first = object == first_server(&cluster, image).to_json();
            assert_eq!(text.contains("\"-bootstrap\""), first, "{text}");
            assert_eq!(text.contains("-bootstrap-permit="), first);
            let serves = object["kind"] == "StatefulSet"
                && !object["spec"]["template"]["metadata"]["labels"][names::SERVES].is_null();
            assert!(
                !(first && serves),
                "clients must not reach a server before the cluster ID is recorded"
            );
        }
    }
    let first = first_server(&cluster("{servers: 3}"), IMAGE).to_json();
    let container = &first["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(first["spec"]["replicas"], 1);
    assert!(
        container["livenessProbe"].is_null(),
        "a failed liveness probe would make the server leave and restart with -bootstrap"
    );
    assert_eq!(container["envFrom"][0]["configMapRef"]["optional"], true);
}

#[test]
fn ephemeral_server_starts_with_its_final_template_and_needs_the_permit_to_bootstrap() {
    let cluster = cluster("{servers: 1, ephemeral: true}");
    let first = first_server(&cluster, IMAGE).to_json();
    let later = servers(&cluster, IMAGE, 1, None).to_json();
    let template = &first["spec"]["template"];
    assert_eq!(*template, later["spec"]["template"]);
    assert!(template.to_string().contains("-bootstrap-permit="));
}

#[test]
fn node_agents_with_persistent_data_stop_without_leaving_from_their_next_revision() {
    let argument = json!("-hcl=leave_on_terminate = false");
    let stays = |set: &Value| {
        let args = set["spec"]["template"]["spec"]["containers"][0]["args"].as_array();
        args.unwrap().contains(&argument)
    };
    let volatile = cluster("{clientDaemonSet: true}");
    assert!(!stays(&client_daemon(&volatile, IMAGE, None).to_json()));

    let without_token = cluster(
        "{clientDaemonSet: true, clientPods: {hostPath: /var/lib/consul}, acl: {enabled: false}, config: {acl: {enabled: true, default_policy: deny}}}",
    );
    assert!(!stays(
        &client_daemon(&without_token, IMAGE, None).to_json()
    ));

    let persistent = cluster("{clientDaemonSet: true, clientPods: {hostPath: /var/lib/consul}}");
    let next = |live: &Value, image| {
        client_daemon(&persistent, image, Some(&parse(live.clone()))).to_json()
    };
    let mut live = client_daemon(&persistent, IMAGE, None).to_json();
    assert!(stays(&live) && stays(&next(&live, IMAGE)));

    let args = live["spec"]["template"]["spec"]["containers"][0]["args"].as_array_mut();
    args.unwrap().retain(|arg| *arg != argument);
    assert_eq!(next(&live, IMAGE)["spec"], live["spec"]);
    assert!(stays(&next(&live, "example.org/agent:2")));
}

fn node_agents(config: &str, live: Option<&DaemonSet>) -> DaemonSet {
    let spec = format!("{{clientDaemonSet: true, clientPods: {{config: {config}}}}}");
    client_daemon(&cluster(&spec), IMAGE, live).typed
}

#[test]
fn only_settings_that_need_a_restart_change_the_template() {
    let plain = node_agents("{}", None);
    assert_eq!(node_agents("{log_level: warn}", Some(&plain)), plain);

    let changed = node_agents("{enable_debug: true}", Some(&plain));
    assert_ne!(changed.revision(), plain.revision());
}

#[test]
fn kept_hashes_last_through_reloads_and_a_reverted_change() {
    let (_, computed) = pod_template::template(
        &cluster("{clientDaemonSet: true, clientPods: {config: {}}}"),
        IMAGE,
        PodRole::ClientAgents,
    );
    let note = format!(
        "{}=label {}=files",
        computed.current, computed.without_resources
    );
    let files = names::config_files("demo", "files");
    let mut live = node_agents("{log_level: warn}", None);
    operator_api::k8s::annotate(&mut live.metadata, names::KEPT_REVISION, note);

    for (config, is_kept) in [
        ("{log_level: warn}", true),
        ("{log_level: info}", true),
        ("{enable_debug: true}", false),
        ("{}", true),
    ] {
        live = node_agents(config, Some(&live));
        assert_eq!(live.revision() == "label", is_kept, "{config}");
        assert_eq!(live.files() == Some(files.as_str()), is_kept, "{config}");
    }
}

#[test]
fn bootstrap_server_of_a_single_server_cluster_has_no_leave_on_terminate() {
    let leaves = |spec: &str| {
        first_server(&cluster(spec), IMAGE)
            .to_json()
            .to_string()
            .contains("leave_on_terminate")
    };
    assert!(leaves("{servers: 3}") && !leaves("{servers: 1}"));
}

#[test]
fn the_revision_changes_only_with_settings_that_need_a_restart() {
    let revision = |spec: &str| server_set(&cluster(spec), None).revision();
    let plain = revision("{servers: 3}");
    for same in [
        "{servers: 5}",
        "{servers: 3, clients: 2}",
        "{servers: 3, storage: {size: 20Gi}}",
        "{servers: 3, updatePolicy: {maxLag: 5}}",
        "{servers: 3, networkPolicy: true}",
        "{servers: 3, service: {type: NodePort}, dns: {}}",
        "{servers: 3, clientPods: {resources: {limits: {cpu: 1}}}}",
        "{servers: 3, config: {log_level: debug, limits: {rpc_rate: 5}}}",
    ] {
        assert_eq!(revision(same), plain, "{same}");
    }
    for other in [
        "{servers: 3, config: {raft_trailing_logs: 5000}}",
        "{servers: 3, config: {log_level: debug, limits: {kv_max_value_size: 5}}}",
        "{servers: 3, extraArgs: ['-log-level=debug']}",
        "{servers: 3, nodeSelector: {a: b}}",
        "{servers: 3, domain: x}",
        "{servers: 3, sidecars: [{name: a, image: b}]}",
        "{servers: 3, env: [{name: A, value: b}]}",
    ] {
        assert_ne!(revision(other), plain, "{other}");
    }
    let first = first_server(&cluster("{servers: 3}"), IMAGE);
    assert_eq!(
        first.typed.revision(),
        plain.as_str(),
        "the first server has the same revision as the others"
    );
    let other_image = servers(&cluster("{servers: 3}"), "example.org/agent:2", 3, None);
    assert_ne!(other_image.typed.revision(), plain);
}

/// The API server would refuse a second volume or variable of the same name, or use the last one.
#[test]
fn variables_volumes_and_mounts_that_the_operator_sets_are_on_the_reserved_lists() {
    use operator_api::crd::{OPERATOR_FOLDER, OPERATOR_VARIABLES, OPERATOR_VOLUMES};
    let texts = |list: &Value, key: &str| -> Vec<String> {
        let items = list.as_array().unwrap().iter();
        items.map(|item| parse(item[key].clone())).collect()
    };
    for pod in pod_specs(&secure(full())) {
        let agent = &pod["containers"][0];
        for name in texts(&agent["env"], "name") {
            // The spec may define these; the operator then omits its own.
            let is_default = ["POD_NAMESPACE", names::SHUTDOWN_DELAY].contains(&name.as_str());
            assert!(
                OPERATOR_VARIABLES.contains(&name.as_str()) || is_default,
                "{name}"
            );
        }
        for name in texts(&pod["volumes"], "name") {
            // Rejecting more names would break existing specs, so newer volumes use a prefix instead.
            assert!(
                OPERATOR_VOLUMES.contains(&name.as_str()) || name.starts_with("consul-"),
                "{name}"
            );
        }
        for path in texts(&agent["volumeMounts"], "mountPath") {
            let folder = path.rsplit_once('/').unwrap().0;
            assert_eq!(folder, OPERATOR_FOLDER);
        }
    }
}

#[test]
fn disabled_dns_creates_no_service_and_no_network_policy_rule() {
    let off = cluster("{networkPolicy: true, dns: {enabled: false}}");
    assert_eq!(all(&off), all(&cluster("{networkPolicy: true}")));
    let name = (Kind::Service, "demo-dns".to_owned());
    assert!(unwanted(&off).contains(&name));
    assert!(!unwanted(&options()).contains(&name));
}

/// Builds the servers' StatefulSet on top of a live one, and returns it with its revision label.
fn next(live: Option<&StatefulSet>, spec: &str) -> (StatefulSet, String) {
    let set = server_set(&cluster(spec), live);
    let label = set.revision();
    (set, label)
}

#[test]
fn revisions_that_differ_only_in_resources_are_recorded_as_resizable() {
    let with_cpu = |cpu: &str| format!("{{resources: {{requests: {{cpu: {cpu}}}}}}}");
    let (first, old) = next(None, &with_cpu("0.5"));
    assert_eq!(resizable(&first), [old.as_str()]);
    let (second, new) = next(Some(&first), &with_cpu("1000m"));
    assert_eq!(resizable(&second), [old.as_str(), new.as_str()]);
    let same = next(Some(&second), &with_cpu("1000m"));
    assert_eq!(same, (second.clone(), new.clone()));
    let (back, label) = next(Some(&second), &with_cpu("0.5"));
    assert_eq!(label, old);
    assert_eq!(resizable(&back), [new.as_str(), old.as_str()]);
    // Any other change needs a restart.
    for spec in [
        "{resources: {requests: {cpu: 0.5}}, nodeSelector: {a: b}}",
        "{resources: {requests: {cpu: 0.5}}, config: {raft_trailing_logs: 5000}}",
    ] {
        let (set, label) = next(Some(&second), spec);
        assert_eq!(resizable(&set), [label], "{spec}");
    }
    assert_eq!(resizable(&next(Some(&second), "{}").0), [""; 0]);
    let mut live = second;
    for cpu in 2..20 {
        live = next(Some(&live), &with_cpu(&cpu.to_string())).0;
    }
    assert_eq!(
        resizable(&live).len(),
        8,
        "the annotation keeps at most 8 labels"
    );
}

#[test]
fn changing_reloadable_settings_changes_only_the_files_of_the_revision() {
    let with = |config: &str| {
        cluster(&format!(
            "{{clients: 1, clientDaemonSet: true, config: {config}}}"
        ))
    };
    let debug = with("{log_level: debug}");
    assert_eq!(all(&with("{}")), all(&debug));

    let files = config_files(&debug, PodRole::Servers, "files")
        .data
        .unwrap();
    assert!(files["agent.json"].contains("debug"));
    assert_eq!(common_settings(&files).unwrap().len(), 10);
}

#[test]
fn claim_templates_of_an_existing_set_do_not_change() {
    let (live, _) = next(None, "{servers: 3}");
    let (larger, _) = next(Some(&live), "{servers: 3, storage: {size: 50Gi}}");
    assert_eq!(
        larger.to_json()["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"],
        "10Gi"
    );
}

#[test]
fn volumes_are_never_deleted_before_the_cluster_id_is_recorded() {
    let mut cluster =
        cluster("{servers: 3, storage: {retain: {whenDeleted: Delete, whenScaled: Delete}}}");
    let policy = |cluster: &ConsulCluster| {
        server_set(cluster, None).to_json()["spec"]["persistentVolumeClaimRetentionPolicy"].clone()
    };
    let always = |action: &str| json!({"whenDeleted": action, "whenScaled": action});
    assert_eq!(policy(&cluster), always("Retain"));
    let status = cluster.status.get_or_insert_default();
    status.cluster_id = Some("6f0b0b4e-6f77-4b8b-9a3b-0d8f0a1c2d3e".into());
    assert_eq!(policy(&cluster), always("Delete"));
}

#[test]
fn pods_meet_the_restricted_security_level() {
    let openshift = cluster("{servers: 3, openshift: true}");
    let clusters = [cluster("{servers: 3}"), full(), openshift];
    for pod in clusters.iter().flat_map(pod_specs) {
        assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
        assert_eq!(
            pod["securityContext"]["seccompProfile"]["type"],
            "RuntimeDefault"
        );
        let own = &pod["containers"][0]["securityContext"];
        assert_eq!(own["allowPrivilegeEscalation"], false);
        assert_eq!(own["readOnlyRootFilesystem"], true);
        assert_eq!(own["capabilities"]["drop"], json!(["ALL"]));
    }
}

#[test]
fn setting_node_affinity_keeps_the_default_pod_anti_affinity() {
    let affinity = |spec: &str| {
        let template = pod_template::unnamed(&cluster(spec), "agent:1", PodRole::Servers);
        template.to_json()["spec"]["affinity"]["podAntiAffinity"].clone()
    };
    assert_eq!(affinity("{affinity: {nodeAffinity: {}}}"), affinity("{}"));
    assert_eq!(affinity("{affinity: {podAntiAffinity: {}}}"), json!({}));
}
