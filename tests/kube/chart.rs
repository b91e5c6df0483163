//! The chart and the plain manifests. `all_namespaces.rs` installs them.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Map, Value, json};
use tests::{Kube, Options, TestEnv, binary, image, kubectl, run_command, source_path};

const CHART: &str = "charts/consulcluster-operator";

/// Values that enable monitoring. These objects need the CRDs of the Prometheus Operator, so they are linted and their
/// text is checked, but they are not installed.
const MONITORING_VALUES: &str = "metrics.serviceMonitor.enabled=true,metrics.podMonitor.enabled=true,metrics.rules.enabled=true,\
     metrics.dashboard.enabled=true,metrics.labels.release=prometheus";

/// Values that together cover every branch of the templates.
const VARIANTS: [&str; 5] = [
    "",
    "watchNamespace=somewhere,crds.keep=false,openshift.enabled=true,catalogSync.enabled=true,catalogSync.trustedNamespaces={a,b}",
    "crds.install=false,userRoles.create=true",
    "replicas=2,podDisruptionBudget.enabled=true,crds.install=false,priorityClassName=system-cluster-critical",
    "serviceAccount.create=false,serviceAccount.name=other,imagePullSecrets[0].name=secret,podLabels.a=b,nodeSelector.c=d,\
     image.digest=sha256:0123456789012345678901234567890123456789012345678901234567890123",
];

fn helm(arguments: &[&str]) -> Result<String, String> {
    run_command(
        Command::new("helm")
            .args(arguments)
            .current_dir(source_path(".")),
    )
}

fn template(values: &str) -> String {
    helm(&[
        "template",
        "consulcluster-operator",
        CHART,
        "--namespace",
        "ns",
        "--set",
        values,
    ])
    .unwrap_or_else(|message| panic!("{values}: {message}"))
}

#[test]
fn helm_lint_reports_nothing() {
    for values in VARIANTS.into_iter().chain([MONITORING_VALUES]) {
        helm(&["lint", "--strict", CHART, "--set", values])
            .unwrap_or_else(|message| panic!("{values}: {message}"));
    }
}

#[test]
fn invalid_values_are_rejected() {
    for (values, field) in [
        ("replica=2", "replica"),
        ("replicas=many", "replicas"),
        ("image.pullPolicy=Sometimes", "pullPolicy"),
        ("watchNamespace=Not A Name", "watchNamespace"),
        ("serviceAccount.create=false", "serviceAccount.name"),
        ("metrics.interval=often", "interval"),
        ("openshift.enabled=perhaps", "openshift"),
        (
            "metrics.podMonitor.enabled=true,metrics.podMonitor.tokenSecret.name=token",
            "metrics.podMonitor.caConfigMap",
        ),
    ] {
        let message = helm(&["template", "x", CHART, "--set", values]).expect_err(values);
        assert!(message.contains(field), "{values}: {message}");
    }
}

/// OpenShift's security context constraints refuse pods that choose their user.
#[test]
fn on_openshift_the_operator_does_not_choose_its_user() {
    for (values, chosen) in [("", 2), ("openshift.enabled=true", 0)] {
        let text = template(&format!("crds.install=false,{values}"));
        // The Deployment, and the pod of `helm test`.
        assert_eq!(text.matches("runAsNonRoot: true").count(), 2, "{text}");
        for field in ["runAsUser:", "runAsGroup:"] {
            assert_eq!(text.matches(field).count(), chosen, "{values}: {text}");
        }
    }
}

/// By default, Kubernetes tolerates the `not-ready` and `unreachable` taints for 300 s, unless a pod sets its own tolerations.
#[test]
fn operator_pod_tolerates_a_dead_node_for_15_seconds_by_default() {
    for (values, added) in [
        ("", 2),
        (
            "tolerations[0].key=dedicated,tolerations[0].operator=Exists",
            2,
        ),
        (
            "tolerations[0].operator=Exists,tolerations[0].effect=NoSchedule",
            2,
        ),
        ("tolerations[0].key=node.kubernetes.io/unreachable", 1),
        ("tolerations[0].operator=Exists", 0),
    ] {
        let text = template(values);
        assert_eq!(
            text.matches("tolerationSeconds: 15").count(),
            added,
            "{values}"
        );
    }
}

#[test]
fn the_plain_manifests_match_the_chart() {
    let printed =
        run_command(&mut Command::new(source_path("deploy/plain-manifests"))).expect("printed");
    let expected =
        std::fs::read_to_string(source_path("deploy/operator.yaml")).expect("deploy/operator.yaml");
    assert!(
        printed == expected,
        "deploy/operator.yaml differs from the chart: run deploy/plain-manifests > deploy/operator.yaml"
    );
}

/// The packaged chart renders like the chart directory, but with the images of the given registry.
#[test]
fn the_packed_chart_names_the_images_of_its_registry() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut pack = Command::new(source_path("deploy/release/chart"));
    run_command(pack.arg(folder.path()).env("REGISTRY", "example.com/team")).expect("packed");
    let name = format!("consulcluster-operator-{}.tgz", env!("CARGO_PKG_VERSION"));
    let archive = folder.path().join(name);
    let archive = archive.to_str().expect("text");
    let release = "consulcluster-operator";
    let packed = helm(&["template", release, archive, "--namespace", "ns"]).expect("a chart");
    let expected = template("").replace("ghcr.io/consulcluster/", "example.com/team/");
    assert!(packed == expected, "{packed}");
}

/// The objects for Prometheus and Grafana contain the files of the chart and have the requested labels.
#[test]
fn monitors_rules_and_dashboard_are_created_on_request() {
    let kinds = |text: &str| -> Vec<String> {
        let kind = |line: &str| line.strip_prefix("kind: ").map(str::to_owned);
        text.lines().filter_map(kind).collect()
    };
    let without = kinds(&template(""));
    let text = template(MONITORING_VALUES);
    let mut with = kinds(&text);
    with.retain(|kind| !without.contains(kind));
    with.sort();
    assert_eq!(
        with,
        [
            "ConfigMap",
            "PodMonitor",
            "PrometheusRule",
            "ServiceMonitor"
        ]
    );
    assert_eq!(text.matches("release: prometheus").count(), 3);
    assert!(text.contains("alert: ConsulClusterUnavailable"), "{text}");
    assert!(text.contains("{{ $labels.cluster }}"), "{text}");
    assert!(text.contains("\"title\": \"ConsulClusters\""), "{text}");
}

/// The built-in role that a ClusterRole is aggregated to. None for the operator's own role.
fn aggregated_to(role: &Value) -> Option<&'static str> {
    let labels = &role["metadata"]["labels"];
    let is_added =
        |to: &&str| labels[format!("rbac.authorization.k8s.io/aggregate-to-{to}")] == "true";
    ["view", "edit"].into_iter().find(is_added)
}

/// The chart grants exactly the permissions that `operator rbac` prints, to the operator and to users.
#[test]
fn the_chart_grants_the_permissions_that_the_operator_needs() {
    let print =
        |more: &[&str]| run_command(Command::new(binary("operator")).arg("rbac").args(more));
    let own = print(&[]).expect("operator rbac");
    let users = print(&["--users"]).expect("operator rbac --users");
    let rules = |text: &str, to: Option<&str>| -> BTreeSet<String> {
        let documents = parse_yaml_documents(text);
        let roles = documents
            .iter()
            .filter(|object| object["kind"] == "ClusterRole" && aggregated_to(object) == to);
        roles
            .flat_map(|role| role["rules"].as_array().cloned().unwrap_or_default())
            .flat_map(|rule| permissions_of(&rule))
            .collect()
    };
    let chart = template("");
    for (printed, to) in [(&own, None), (&users, Some("view")), (&users, Some("edit"))] {
        let granted = rules(&chart, to);
        assert!(!granted.is_empty(), "{to:?}");
        assert_eq!(
            granted,
            rules(printed, to),
            "{to:?}, left: the chart, right: `operator rbac`"
        );
    }
    let with_sync = print(&["--catalog-sync"]).expect("operator rbac --catalog-sync");
    let granted = rules(&template("catalogSync.enabled=true"), None);
    assert_eq!(granted, rules(&with_sync, None));
}

/// Like the CRDs, these roles are cluster-scoped, so only one release in a Kubernetes cluster can own them.
#[test]
fn user_roles_are_installed_with_the_crds_unless_overridden() {
    for (values, expected) in [
        ("", true),
        ("crds.install=false", false),
        ("crds.install=false,userRoles.create=true", true),
        ("userRoles.create=false", false),
    ] {
        let has_roles = template(values).contains("aggregate-to-view");
        assert_eq!(has_roles, expected, "{values}");
    }
}

/// Splits a rule into single permissions, so that their grouping does not matter.
pub(crate) fn permissions_of(rule: &Value) -> Vec<String> {
    let texts = |of: &str| -> Vec<String> {
        let list = rule[of].as_array().into_iter().flatten();
        list.filter_map(|text| text.as_str().map(str::to_owned))
            .collect()
    };
    let mut permissions = Vec::new();
    for group in texts("apiGroups") {
        for resource in texts("resources") {
            for verb in texts("verbs") {
                permissions.push(format!(
                    "{verb} {group}/{resource} {}",
                    rule["resourceNames"]
                ));
            }
        }
    }
    permissions
}

/// Parses a YAML stream with kubectl, which reads YAML like the API server.
fn parse_yaml_documents(text: &str) -> Vec<Value> {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(file.path(), text).expect("written");
    let path = file.path().to_str().expect("text");
    let list = kubectl(&[
        "create",
        "--dry-run=client",
        "--validate=false",
        "-o",
        "json",
        "-f",
        path,
    ])
    .unwrap_or_else(|message| panic!("{message}"));
    serde_json::Deserializer::from_str(&list)
        .into_iter::<Value>()
        .flat_map(|object| {
            let mut object = object.expect("JSON");
            match object["items"].take() {
                Value::Array(items) => items,
                _ => vec![object],
            }
        })
        .collect()
}

/// Every object of every variant is valid under the schemas of this API server and has no unknown fields.
#[test]
fn every_manifest_is_valid() {
    let env = TestEnv::with(
        "schemas",
        &Options {
            no_operator: true,
            ..Default::default()
        },
    );
    let folder = tempfile::tempdir().expect("a temporary folder");
    write_schemas(&env.kube, folder.path());
    let mut checked: Vec<(String, String)> = VARIANTS
        .iter()
        .map(|values| (format!("chart {values}"), template(values)))
        .collect();
    let plain = kubectl(&["kustomize", source_path("deploy").to_str().expect("text")]);
    checked.push(("deploy".into(), plain.expect("kustomize")));
    checked.push(("install.yaml".into(), install_manifest("somewhere")));
    for sample in std::fs::read_dir(source_path("deploy/samples")).expect("samples") {
        let path = sample.expect("readable").path();
        // The CRDs of the Gateway API are not installed.
        if path.ends_with("gateway.yaml") {
            continue;
        }
        let text = std::fs::read_to_string(&path).expect("readable");
        checked.push((path.display().to_string(), text));
    }
    for (what, manifest) in checked {
        kubeconform(folder.path(), &manifest).unwrap_or_else(|message| panic!("{what}: {message}"));
    }
    // The check itself works: it reports an unknown field.
    let wrong = "apiVersion: v1\nkind: Service\nmetadata: {name: x}\nspec: {port: 1}\n";
    let message = kubeconform(folder.path(), wrong).expect_err("an unknown field is accepted");
    assert!(message.contains("port"), "{message}");
}

fn kubeconform(schemas: &Path, manifest: &str) -> Result<String, String> {
    let location = format!(
        "{}/{{{{.ResourceKind}}}}{{{{.KindSuffix}}}}.json",
        schemas.display()
    );
    let mut child = Command::new("kubeconform")
        .args(["-strict", "-summary", "-schema-location", &location])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("kubeconform starts");
    let mut stdin = child.stdin.take().expect("piped");
    std::io::Write::write_all(&mut stdin, manifest.as_bytes()).expect("read");
    drop(stdin);
    let output = child.wait_with_output().expect("it ends");
    let message = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        Ok(message)
    } else {
        Err(message)
    }
}

/// Writes a JSON schema for each kind of object, taken from the OpenAPI description of the API server.
fn write_schemas(kube: &Kube, folder: &Path) {
    let description = kube
        .get("/openapi/v2")
        .expect("the API server describes itself");
    let mut definitions = description["definitions"]
        .as_object()
        .expect("definitions")
        .clone();
    definitions.values_mut().for_each(make_strict);
    for (name, definition) in &definitions {
        let kinds = definition["x-kubernetes-group-version-kind"].as_array();
        let [kind] = kinds.map_or(&[][..], Vec::as_slice) else {
            continue;
        };
        let text = |of: &str| kind[of].as_str().unwrap_or_default().to_lowercase();
        let group = text("group");
        let group = group.split('.').next().filter(|group| !group.is_empty());
        let suffix: Vec<String> = group
            .map(str::to_owned)
            .into_iter()
            .chain([text("version")])
            .collect();
        let mut needed = Map::new();
        collect_definitions(name, &definitions, &mut needed);
        let schema = json!({"$ref": format!("#/definitions/{name}"), "definitions": needed});
        let file = folder.join(format!("{}-{}.json", text("kind"), suffix.join("-")));
        std::fs::write(file, schema.to_string()).expect("written");
    }
}

/// Makes a schema reject unknown fields, and lets int-or-string fields be either type.
fn make_strict(schema: &mut Value) {
    match schema {
        Value::Object(object) => {
            if object.get("format") == Some(&json!("int-or-string")) {
                object.remove("format");
                object.insert("type".into(), json!(["integer", "string"]));
            }
            let open = object.contains_key("additionalProperties")
                || object.get("x-kubernetes-preserve-unknown-fields") == Some(&json!(true));
            if object.get("properties").is_some_and(Value::is_object) && !open {
                object.insert("additionalProperties".into(), json!(false));
            }
            object.values_mut().for_each(make_strict);
        }
        Value::Array(items) => items.iter_mut().for_each(make_strict),
        _ => {}
    }
}

/// Adds a definition and all definitions that it refers to.
fn collect_definitions(name: &str, all: &Map<String, Value>, needed: &mut Map<String, Value>) {
    if needed.contains_key(name) {
        return;
    }
    let Some(definition) = all.get(name) else {
        return;
    };
    needed.insert(name.to_owned(), definition.clone());
    let text = definition.to_string();
    for reference in text.split("#/definitions/").skip(1) {
        let name = reference.split('"').next().unwrap_or_default();
        collect_definitions(name, all, needed);
    }
}

/// `deploy/install.yaml` for another namespace, with the images under test.
pub(crate) fn install_manifest(namespace: &str) -> String {
    let text = std::fs::read_to_string(source_path("deploy/install.yaml")).expect("a manifest");
    let mut text = text.replace("consulcluster-system", namespace);
    for program in ["operator", "agent"] {
        let version = env!("CARGO_PKG_VERSION");
        let published = format!("ghcr.io/consulcluster/{program}:{version}");
        assert!(text.contains(&published), "install.yaml lacks {published}");
        text = text.replace(&published, &image(program));
    }
    text
}

#[test]
fn the_pod_monitor_verifies_the_agents_with_a_ca() {
    let text = template(
        "metrics.podMonitor.enabled=true,metrics.podMonitor.caConfigMap=c-ca-bundle,metrics.podMonitor.tokenSecret.name=token",
    );
    let (http, https) = text
        .split_once("scheme: https")
        .expect("an endpoint with TLS");
    assert!(!http.contains("authorization:\n        credentials:"));
    assert!(https.contains("authorization:\n        credentials:"));
    assert!(text.contains(r#"configMap: {name: "c-ca-bundle", key: ca.crt}"#));
    assert!(!text.contains("insecureSkipVerify"));
}

#[test]
fn the_deletion_policy_is_installed_only_if_kubernetes_supports_its_kind() {
    let kind = "kind: ValidatingAdmissionPolicy";
    let served = "--api-versions=admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy";
    assert!(
        helm(&["template", "x", CHART, served])
            .expect("a chart")
            .contains(kind)
    );
    assert!(!template("").contains(kind));

    let read = |folder: &str| {
        std::fs::read(source_path(&format!("{folder}/deletion-protection.yaml"))).expect("a policy")
    };
    assert!(
        read("deploy") == read(&format!("{CHART}/files")),
        "copy the chart's policy to deploy/"
    );
}
