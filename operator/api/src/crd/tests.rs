use kube::CustomResourceExt;
use serde_json::{Value, json};

use super::*;

const HEAD: &str =
    "apiVersion: consulcluster.dev/v1alpha1\nkind: ConsulCluster\nmetadata:\n  name: demo\n";

fn error(text: &str) -> String {
    read(text).unwrap_err().to_string()
}

#[test]
fn an_empty_spec_gets_the_documented_defaults() {
    let cluster = read(&format!("{HEAD}spec: {{}}\n")).unwrap();
    let spec = cluster.spec;
    assert_eq!((spec.servers, spec.clients), (3, 0));
    assert_eq!(spec.datacenter.as_str(), "dc1");
    assert_eq!(spec.domain.as_str(), "consul");
    assert_eq!(spec.update_policy.min_ready_seconds, 2);
    assert_eq!(spec.update_policy.max_lag, 1000);
    assert!(spec.recovery.move_aside_second_bootstrap);
    assert_eq!(Storage::default().size.0, "10Gi");
}

#[test]
fn errors_name_the_field_its_position_and_the_allowed_values() {
    let cases = [
        (
            "  servers: 4\n",
            "spec.servers: servers must be 1, 3, 5 or 7, got 4; 4 servers tolerate no more failures than 3 at line 6 column 12",
        ),
        (
            "  server: 3\n",
            "spec: unknown field `server`, expected one of `servers`, `clients`",
        ),
        (
            "  servers: three\n",
            "spec.servers: invalid type: string, expected 1, 3, 5 or 7 at line 6 column 12",
        ),
        (
            "  clients: -1\n",
            "spec.clients: clients must be between 0 and 200, got -1 at line 6 column 12",
        ),
        (
            "  clients: 1\n  extraArgs: [-bootstrap-expect=3]\n",
            "spec.extraArgs[0]: \"-bootstrap-expect=3\" is not allowed in extraArgs: the operator sets flags that begin with -bootstrap at line 7 column 15",
        ),
        (
            "  extraArgs: [--node, x]\n",
            "\"--node\" is not allowed in extraArgs",
        ),
        (
            "  config:\n    log_level: debug\n    bootstrap: true\n",
            "key \"bootstrap\" is not allowed in config: the operator sets it at line 8 column 5",
        ),
        (
            "  updatePolicy: {pauseBefore: Everything}\n",
            "unknown variant `Everything`, expected one of `Rotating`, `Updating`, `Scaling`",
        ),
        (
            "  recovery: {tokens: a}\n",
            "spec.recovery: unknown field `tokens`, expected one of `token`, `survivor`",
        ),
        (
            "  servers: 3\n  ephemeral: true\n",
            "spec.ephemeral: only allowed with servers: 1, not 3",
        ),
        (
            "  servers: 1\n  ephemeral: true\n  hibernate: true\n",
            "spec.hibernate: not allowed with ephemeral: true, because the data would be lost",
        ),
        (
            "  bootstrap: {from: {address: 'consul:8500'}}\n",
            "spec.bootstrap.from: address must be the http or https URL of an agent",
        ),
        (
            "  bootstrap: {from: {address: 'http://consul:8500', caSecret: a}}\n",
            "spec.bootstrap.from: caSecret and tlsServerName need an address that begins with https://",
        ),
        (
            "  bootstrap: {from: {address: 'http://consul:8500'}}\n  restoreFrom: {snapshot: a}\n",
            "spec.bootstrap.from: not allowed with restoreFrom: set only one of them",
        ),
        (
            "  bootstrap: {from: {address: 'http://consul:8500', catalog: all}}\n",
            "unknown variant `all`, expected `External` or `All`",
        ),
        (
            "  restoreFrom: {snapshot: a, destination: {s3: {bucket: keep}}}\n",
            "spec.restoreFrom: needs either a snapshot, or a destination with an optional file",
        ),
        (
            "  updatePolicy: {maxLag: -1}\n",
            "spec.updatePolicy.maxLag: must be between 0 and 1000000, got -1",
        ),
        (
            "  datacenter: 'a b'\n",
            "spec.datacenter: \"a b\" is not 1 to 63 letters",
        ),
        (
            "  service: {loadBalancerClass: a}\n",
            "spec.service: loadBalancerClass and loadBalancerSourceRanges need type: LoadBalancer",
        ),
        (
            "  mesh: {}\n  extraArgs: ['-hcl=ports { GRPC = 9502 }']\n",
            "spec.mesh: mesh sets the gRPC ports, so extraArgs must not mention grpc",
        ),
        (
            "  mesh: {}\n  externalAccess: {type: HostPort, clientGossipPort: 8502}\n",
            "spec.mesh: mesh uses port 8502: choose another externalAccess.clientGossipPort",
        ),
        (
            "  dns: {externalTrafficPolicy: Local}\n",
            "spec.dns: externalTrafficPolicy needs type: NodePort or LoadBalancer",
        ),
        (
            "  env: [{name: A}, {name: POD_IP}]\n",
            "spec.env: \"POD_IP\" is not allowed: the operator sets this variable itself",
        ),
        (
            "  volumes: [{name: data}]\n",
            "spec.volumes: \"data\" is not allowed: this name is reserved for a volume of the operator",
        ),
        (
            "  volumeMounts: [{name: a, mountPath: /consul/data}]\n",
            "spec.volumeMounts: \"/consul/data\" is not allowed: the operator mounts its own volumes in /consul, use another directory",
        ),
        (
            "  sidecars: [{name: agent}]\n",
            "spec.sidecars: \"agent\" is not allowed: this name is reserved for the server container",
        ),
        (
            "  sidecars: [{image: a}]\n",
            "spec.sidecars: element 0 needs a name",
        ),
    ];
    for (spec, expected) in cases {
        let message = error(&format!("{HEAD}spec:\n{spec}"));
        assert!(message.contains(expected), "{spec:?}: {message}");
        assert!(!message.contains('\n'), "one sentence: {message}");
    }
}

#[test]
fn max_unavailable_is_a_positive_number_or_percentage() {
    let manifest = |value| format!("{HEAD}spec: {{clientPods: {{maxUnavailable: {value}}}}}\n");
    for value in ["1", "5000", "1%", "100%"] {
        assert!(read(&manifest(value)).is_ok(), "{value}");
    }
    for value in ["0", "-1", "5001", "0%", "101%", "05%", "'2'"] {
        let error = error(&manifest(value));
        assert!(error.contains("clientPods.maxUnavailable"), "{error}");
    }
}

#[test]
fn a_file_must_contain_one_consul_cluster() {
    let document = format!("{HEAD}spec: {{}}\n");
    assert_eq!(error(""), "the file is empty");
    assert_eq!(error("---\n"), "the file is empty");
    assert_eq!(
        error(&format!("{document}---\n{document}")),
        "the file holds 2 YAML documents; one ConsulCluster is expected"
    );
    assert!(
        read(&format!("---\n{document}---\n")).is_ok(),
        "an empty second document is ignored"
    );
    let namespace = "apiVersion: v1\nkind: Namespace\nmetadata: {name: demo}\n";
    assert!(
        read(&format!("# Two\r\n{namespace}---\r\n{document}")).is_ok(),
        "resources of other kinds are ignored"
    );
    let list = |items: &[&str]| {
        let items: Vec<_> = items
            .iter()
            .map(|item| format!("- {}\n", item.trim_end().replace('\n', "\n  ")))
            .collect();
        format!(
            "apiVersion: v1\nitems:\n{}kind: List\nmetadata: {{resourceVersion: \"\"}}\n",
            items.concat()
        )
    };
    let listed = read(&list(&[namespace, &document])).unwrap();
    assert_eq!(listed.metadata.name.as_deref(), Some("demo"));
    assert_eq!(
        error(&list(&[&document, &document])),
        "the file holds 2 YAML documents; one ConsulCluster is expected"
    );
    let other = document.replace("v1alpha1", "v2");
    assert_eq!(
        error(&other),
        "apiVersion is \"consulcluster.dev/v2\", expected \"consulcluster.dev/v1alpha1\""
    );
    let other = document.replace("kind: ConsulCluster", "kind: Pod");
    assert_eq!(error(&other), "kind is \"Pod\", expected \"ConsulCluster\"");
    assert!(error("a: [1\n").contains("line"), "{}", error("a: [1\n"));
    let long = document.replace("demo", &"a".repeat(41));
    assert_eq!(
        error(&long),
        "metadata.name: has 41 characters, the maximum is 40"
    );
    assert!(error(&document.replace("demo", "Demo")).contains("is not a DNS label"));
}

/// Small files must not expand to huge documents.
#[test]
fn manifest_with_too_deep_nesting_or_exponential_aliases_is_rejected() {
    for depth in [200, 5_000] {
        let nested = format!("a: {}{}", "[".repeat(depth), "]".repeat(depth));
        let said = error(&nested);
        assert!(said.contains("recursion limit exceeded"), "{said}");
    }
    let mut growing = String::from("a0: &a0 [x, x, x, x, x, x, x, x, x]\n");
    for level in 1..12 {
        let below = format!("*a{}, ", level - 1).repeat(9);
        growing += &format!("a{level}: &a{level} [{below}]\n");
    }
    let said = error(&growing);
    assert!(said.contains("repetition limit exceeded"), "{said}");
}

#[test]
fn operator_local_refuses_spec_fields_that_protect_or_store_data() {
    for (name, value) in [
        ("acl", "{enabled: true}"),
        ("tls", "{mode: Generated}"),
        ("gossip", "{enabled: true}"),
        ("restoreFrom", "{snapshot: x}"),
        ("networkPolicy", "true"),
        ("deletionProtection", "true"),
    ] {
        let cluster = read(&format!("{HEAD}spec: {{{name}: {value}}}\n")).unwrap();
        let refusal = validate_local(&cluster.spec).unwrap_err();
        assert_eq!(refusal.field, format!("spec.{name}"));
    }
}

#[test]
fn operator_local_warns_about_spec_fields_that_it_ignores() {
    let spec = "spec: {image: x, tls: {mode: Disabled}, acl: {enabled: false}}\n";
    let cluster = read(&format!("{HEAD}{spec}")).unwrap();
    let fields: Vec<_> = warnings_local(&cluster.spec)
        .into_iter()
        .map(|w| w.field)
        .collect();
    assert_eq!(fields, ["spec.image"]);
    assert_eq!(validate_local(&cluster.spec), Ok(()));
    assert!(warnings(&cluster.spec).is_empty());
    let single = read(&format!("{HEAD}spec: {{servers: 1}}\n")).unwrap();
    assert_eq!(warnings(&single.spec)[0].field, "spec.servers");
}

#[test]
fn committed_crds_are_up_to_date() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../crds");
    let list = std::fs::read_to_string(format!("{folder}/kustomization.yaml")).unwrap();
    for (name, text) in manifests().unwrap() {
        let committed = std::fs::read_to_string(format!("{folder}/{name}.yaml"));
        assert!(
            committed.unwrap_or_default() == text,
            "crds/ is stale: run `make fix`, or `operator crd {name} > crds/{name}.yaml`"
        );
        let name = format!("{name}.yaml");
        assert!(list.contains(&name), "crds/kustomization.yaml lacks {name}");
    }
}

/// `kubectl apply` stores the whole manifest in an annotation, and the API server limits all
/// annotations of an object to 256 KiB.
#[test]
fn kubectl_can_apply_every_manifest() {
    for (name, text) in manifests().unwrap() {
        let manifest: serde_json::Value = serde_yaml::from_str(&text).unwrap();
        let size = manifest.to_string().len();
        assert!(size < 250 << 10, "{name} has {size} bytes");
    }
}

/// The API server adds these defaults to every resource. An operator of an earlier release may still run after the CRDs were
/// updated, and it rejects resources with unknown fields.
#[test]
fn schema_defaults_add_no_field_that_an_earlier_operator_would_reject() {
    fn add_defaults(schema: &Value, object: &mut Value) {
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            if object[name].is_null() && !field["default"].is_null() {
                object[name] = field["default"].clone();
            }
            if object[name].is_object() {
                add_defaults(field, &mut object[name]);
            }
        }
    }
    let crd = serde_json::to_value(ConsulCluster::crd()).unwrap();
    let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let mut spec = json!({"storage": {}, "gossip": {}, "tls": {}, "acl": {}});
    add_defaults(&schema["properties"]["spec"], &mut spec);
    let known = json!({
        "servers": 3,
        "clients": 0,
        "datacenter": "dc1",
        "domain": "consul",
        "storage": {"size": "10Gi", "retain": {"whenDeleted": "Retain", "whenScaled": "Retain"}},
        "gossip": {"enabled": true},
        "tls": {"mode": "Generated", "certificateDays": 365, "httpsOnly": true},
        "acl": {"enabled": true},
        "updatePolicy": {"minReadySeconds": 2, "maxLag": 1000},
        "recovery": {"moveAsideSecondBootstrap": true},
    });
    assert_eq!(spec, known);
}

#[test]
fn env_volumes_mounts_and_sidecars_have_cel_rules_against_reserved_names() {
    let crd = serde_json::to_value(ConsulCluster::crd()).unwrap();
    let spec = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    for (field, part) in [
        ("env", "'AGENT_BOOTSTRAP_PERMIT'"),
        ("volumes", "'secure'"),
        ("volumeMounts", "'/consul/'"),
        ("sidecars", "'agent'"),
    ] {
        let list = &spec["properties"][field];
        assert!(list["maxItems"].is_u64(), "{list}");
        assert_eq!(list["items"]["x-kubernetes-preserve-unknown-fields"], true);
        let required = list["items"]["required"].as_array().unwrap();
        assert!(required.contains(&"name".into()), "{list}");
        let rule = list["x-kubernetes-validations"][0]["rule"].to_string();
        assert!(rule.contains(part), "{rule}");
    }
    for field in ["service", "dns"] {
        let rules = &spec["properties"][field]["x-kubernetes-validations"];
        assert_eq!(rules.as_array().map_or(0, Vec::len), 2, "{rules}");
    }
}

/// An API server refuses a whole CRD if one expression does not compile.
#[test]
fn no_expression_calls_a_function_that_kubernetes_1_29_lacks() {
    let too_new = [
        ".format(",
        "strings.quote(",
        ".transformList(",
        ".transformMap(",
        "isIP(",
        "isCIDR(",
        "isSemver(",
    ];
    for (name, manifest) in manifests().unwrap() {
        for function in too_new {
            assert!(!manifest.contains(function), "{name} calls {function})");
        }
    }
}

#[test]
fn parse_errors_point_out_misleading_characters() {
    let good = format!("{HEAD}spec:\n  servers: 3\n");
    for (text, expected) in [
        (
            good.replace("  servers", "\tservers"),
            "; line 6 is indented with a tab: use spaces",
        ),
        (
            good.replace("  name", "\u{a0} name"),
            "; line 4 has a space that is not ASCII, as in text from a web page: type it again",
        ),
        (
            format!("```yaml\n{good}```\n"),
            "; line 1 is a Markdown code fence: remove it",
        ),
    ] {
        let message = error(&text);
        assert!(message.ends_with(expected), "{message}");
    }
}

#[test]
fn type_errors_do_not_print_the_offending_value() {
    for (spec, place) in [
        (
            "gossip: s3cret",
            "spec.gossip: invalid type: string, expected ",
        ),
        ("gossip: {enabled: s3cret}", "line 6 column 21"),
        (
            "acl: {tokenSecretRef: 's3\", expected cret'}",
            "spec.acl.tokenSecretRef: ",
        ),
        ("config: s3cret", "spec.config: "),
    ] {
        let message = error(&format!("{HEAD}spec:\n  {spec}\n"));
        assert!(message.contains(place), "{message}");
        assert!(!message.contains("s3"), "{message}");
    }
}

#[test]
fn crd_manifest_has_the_expected_names_subresources_columns_and_rules() {
    let crd = serde_json::to_value(ConsulCluster::crd()).unwrap();
    assert_eq!(crd["metadata"]["name"], "consulclusters.consulcluster.dev");
    assert_eq!(crd["spec"]["names"]["shortNames"][0], "cc");
    let version = &crd["spec"]["versions"][0];
    assert_eq!(version["name"], "v1alpha1");
    assert_eq!(
        version["subresources"]["scale"]["specReplicasPath"],
        ".spec.servers"
    );
    assert!(version["subresources"]["status"].is_object());
    let schema = &version["schema"]["openAPIV3Schema"];
    let spec = &schema["properties"]["spec"]["properties"];
    let rules = |value: &Value| value["x-kubernetes-validations"].as_array().unwrap().len();
    assert_eq!(rules(schema), 3);
    assert_eq!(rules(&schema["properties"]["spec"]), 29);
    assert_eq!(rules(&spec["servers"]), 2);
    let size = &spec["storage"]["properties"]["size"];
    assert_eq!((rules(&spec["extraArgs"]), rules(size)), (1, 1));
    assert_eq!(spec["servers"]["default"], 3);
    assert_eq!(spec["config"]["x-kubernetes-preserve-unknown-fields"], true);
    for key in OPERATOR_KEYS {
        assert!(spec["config"]["properties"][key]["type"].is_string());
        let rule = spec["config"]["x-kubernetes-validations"][0].to_string();
        assert!(rule.contains(&format!("!has(self.{key})")), "{rule}");
    }
    let status = &schema["properties"]["status"]["properties"];
    assert_eq!(status["members"]["x-kubernetes-list-map-keys"][0], "name");
    assert_eq!(status["voters"]["type"], "integer");
    assert!(status.get("clusterID").is_some());
}

#[test]
fn every_field_has_a_description() {
    fn walk(path: &str, schema: &serde_json::Value, bare: &mut Vec<String>) {
        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            let path = format!("{path}.{name}");
            if property["description"].as_str().is_none_or(str::is_empty) {
                bare.push(path.clone());
            }
            walk(&path, property, bare);
            walk(&path, &property["items"], bare);
        }
    }
    let mut bare = Vec::new();
    for (_, text) in manifests().unwrap() {
        let crd: Value = serde_yaml::from_str(&text).unwrap();
        let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"];
        for part in ["spec", "status"] {
            let path = format!("{}.{part}", crd["metadata"]["name"]);
            walk(&path, &schema[part], &mut bare);
        }
    }
    assert!(bare.is_empty(), "{bare:?}");
}
