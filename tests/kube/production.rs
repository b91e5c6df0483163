//! A cluster under typical corporate policies: the production sample, deletion protection and init containers.

use serde_json::{Value, json};
use tests::{Options, Resource, TestEnv, image, kubectl, source_path, wait_for};

use crate::backup::{PLACEHOLDER, key_pair, own_address};
use crate::bad_days::{apply, block, run, wait_reason};
use crate::s3;
use crate::secure::secret_value;

const NAME: &str = "production";
const POLICIES: &str = "validatingadmissionpolicies,validatingadmissionpolicybindings";
const DELETION_POLICY: &str =
    "--selector=app.kubernetes.io/component=consulcluster-deletion-protection";

/// Shell commands that run on drop, to remove what a test has created outside of its namespace.
pub(crate) struct CleanUp(pub(crate) String);

impl Drop for CleanUp {
    fn drop(&mut self) {
        let _ = std::process::Command::new("bash")
            .args(["-c", &self.0])
            .output();
    }
}

fn change(env: &TestEnv, name: &str, spec: &Value) {
    let path = Resource::CLUSTERS.one(&env.namespace, name);
    env.kube
        .patch(&path, &json!({"spec": spec}))
        .expect("a valid spec");
}

/// Installs an admission policy that refuses every object of the operator that lacks `label`.
fn demand_label(env: &TestEnv, label: &str) {
    let namespace = &env.namespace;
    let policy = format!(
        r#"apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {{name: {namespace}}}
spec:
  matchConstraints:
    objectSelector: {{matchLabels: {{app.kubernetes.io/managed-by: consul-operator}}}}
    resourceRules: [{{apiGroups: ["*"], apiVersions: ["*"], resources: ["*"], operations: [CREATE, UPDATE]}}]
  validations: [{{expression: "'{label}' in object.metadata.labels"}}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {{name: {namespace}}}
spec:
  policyName: {namespace}
  validationActions: [Deny]
  matchResources:
    namespaceSelector:
      matchExpressions: [{{key: kubernetes.io/metadata.name, operator: In, values: [{namespace}, {namespace}-shop]}}]
"#
    );
    apply(env, &policy);

    let path = format!("{}?dryRun=All", Resource::CONFIG_MAPS.list(namespace));
    let map = json!({"metadata": {"name": "a", "labels": {"app.kubernetes.io/managed-by": "consul-operator"}}});
    wait_for("the policy is in force", || {
        match env.kube.create(&path, &map) {
            Err(refusal) if refusal.to_string().contains(label) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

/// The chart values with which the checklist limits the operator, apart from the namespace, which the test chooses.
fn checklist_values() -> String {
    let page = std::fs::read_to_string(source_path("docs/operate/production.md")).expect("a page");
    let (_, rest) = page
        .split_once("`--set watchNamespace=consul,")
        .expect("values");
    rest.split_once('`').expect("their end").0.to_owned()
}

fn chart_arguments(values: &str) -> Vec<String> {
    let values = format!("{values},deletionProtection.create=true,crds.keep=false");
    vec!["--set".to_owned(), values]
}

/// Waits until the status names exactly these chart values as remedies.
fn wait_remedies(env: &TestEnv, expected: &[&str]) {
    wait_for(&format!("the status names {expected:?}"), || {
        let cluster = env.get(NAME).map_err(|e| e.to_string())?;
        let conditions = cluster["status"]["conditions"].to_string();
        let mut named = vec!["watchNamespace", "readNodes"];
        named.retain(|value| conditions.contains(value));
        (named == expected).then_some(()).ok_or(conditions)
    });
}

/// OpenShift refuses a pod that chooses its user, and the Secret `NAME-security` holds the management token.
#[test]
fn samples_choose_no_user_and_give_no_application_the_management_token() {
    let samples = std::fs::read_dir(source_path("deploy/samples")).expect("samples");
    let mut texts: Vec<_> = samples
        .map(|sample| std::fs::read_to_string(sample.expect("readable").path()).expect("text"))
        .collect();
    texts.push(block(
        "docs/kubernetes/client-agents.md",
        "Use the agent of the node",
    ));
    for text in texts {
        assert!(
            !text.contains("runAsUser") && !text.contains("-security"),
            "{text}"
        );
    }
}

/// Installs the operator in both ways of the production checklist. Needs three nodes.
#[test]
#[ignore = "make test-all"]
fn the_production_sample_serves_another_namespace_under_admission_policies() {
    let options = Options {
        helm: chart_arguments(&checklist_values()),
        exclusive: true,
        ..Default::default()
    };
    let env = TestEnv::with(NAME, &options);
    let namespace = &env.namespace;
    let shop = format!("{namespace}-shop");
    let _clean_up = CleanUp(format!(
        "kubectl delete {POLICIES} {namespace}; kubectl label nodes --all pool-
         kubectl delete namespace {shop} --wait=false
         kubectl annotate ccauth,ccpolicy --all --namespace {namespace} consulcluster.dev/confirm-deletion=true
         kubectl delete ccauth,ccpolicy --all --namespace {namespace} --timeout=1m
         helm uninstall consulcluster-operator --namespace {namespace}"
    ));
    run(&env, "kubectl label nodes --all --overwrite pool=consul");
    demand_label(&env, "example.com/cost-center");

    let buckets = tempfile::tempdir().expect("a directory");
    std::fs::create_dir(buckets.path().join("backups")).expect("a bucket");
    std::fs::write(
        buckets.path().join("encryption"),
        "aws:kms arn:aws:kms:us-east-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab",
    )
    .expect("written");
    let endpoint = s3::serve(buckets.path(), &format!("{}:0", own_address(&env)));
    run(
        &env,
        &format!(
            "kubectl create secret generic backup-keys --from-literal=AWS_ACCESS_KEY_ID={} --from-literal=AWS_SECRET_ACCESS_KEY={}",
            s3::KEY,
            s3::SECRET
        ),
    );

    let recipient = key_pair(&env, "backup-private-key");
    let adapt = |text: &str| {
        text.replace("three-servers", NAME)
            .replace(PLACEHOLDER, &recipient)
            .replace(".default.svc", &format!(".{namespace}.svc"))
            .replace("=default", &format!("={namespace}"))
            .replace("namespace shop", &format!("namespace {shop}"))
            .replace("namespace: shop", &format!("namespace: {shop}"))
            .replace(
                "bucket: backups",
                &format!("bucket: backups\n      endpoint: http://{endpoint}"),
            )
            .replace(
                "  dnsConfig:",
                "  podSecurityContext: {runAsUser: 10001, runAsGroup: 10001}\n  dnsConfig:",
            )
            .replace("0 3 * * *", "* * * * *")
            .replace("propagationSeconds: 300", "propagationSeconds: 10")
    };
    let sample = std::fs::read_to_string(source_path("deploy/samples/production.yaml"));
    apply(&env, &adapt(&sample.expect("the sample")));
    env.wait_ready(NAME);
    env.wait_condition(NAME, "ObjectsApplied", "True");
    env.wait_condition(NAME, "DeletionProtected", "True");
    let agents = |selector: &str| {
        run(
            &env,
            &format!(
                "kubectl get pods -l consulcluster.dev/cluster,consulcluster.dev/role!=image-check{selector} -o jsonpath='{{.items[*].metadata.uid}}'"
            ),
        )
    };
    let before = agents("");

    // As the checklist says, only the copies of the CA need an operator for all namespaces.
    wait_remedies(&env, &["watchNamespace"]);
    env.helm("upgrade", &chart_arguments("watchNamespace="));
    wait_remedies(&env, &[]);

    let follow = |heading| {
        run(
            &env,
            &adapt(&block("docs/kubernetes/applications.md", heading)),
        )
    };
    let read_key = || {
        assert!(follow("Run the pod").lines().any(|line| line == "blue"));
        run(&env, &format!("kubectl delete pod web --namespace {shop}"));
    };
    follow("Publish the CA certificate");
    follow("Allow the login");
    read_key();
    check_logins(&env, &shop);

    let old = secret_value(&env, "production-security", "ca.crt").expect("a CA");
    run(
        &env,
        "kubectl annotate consulcluster production consulcluster.dev/rotate-authority=1",
    );
    wait_for("the copy has only the new CA", || {
        let map = env
            .kube
            .get(&Resource::CONFIG_MAPS.one(&shop, "production-ca-bundle"))
            .expect("the copy");
        let text = map["data"]["ca.crt"].as_str().expect("certificates");
        (!text.contains(old.trim()))
            .then_some(())
            .ok_or("it has the old one")
    });
    read_key();

    let snapshot = wait_for("a scheduled snapshot", || {
        env.kube
            .list(Resource::SNAPSHOTS, namespace, "")
            .pop()
            .ok_or("none")
    });
    env.wait_phase_of(
        Resource::SNAPSHOTS,
        snapshot["metadata"]["name"].as_str().expect("a name"),
        "Completed",
    );
    run(&env, "kubectl delete consulsnapshotschedule production");

    // The policy now requires another label. Adding it restarts no pod, and a replaced volume also gets it.
    change(
        &env,
        NAME,
        &json!({"commonMetadata": {"labels": {"owner": "a", "example.com/cost-center": null}}}),
    );
    demand_label(&env, "owner");
    wait_for("no object has the former label", || {
        let left = run(
            &env,
            "kubectl get pods,pvc,sts,ds,svc,cm,secrets,sa,pdb,netpol -o name -l consulcluster.dev/cluster,example.com/cost-center",
        );
        left.trim().is_empty().then_some(()).ok_or(left)
    });
    env.wait_ready(NAME);
    assert_eq!(agents(",owner"), before);

    let node_agents = agents(",consulcluster.dev/role=client-agent");
    let servers = env.server_uids(NAME);
    run(
        &env,
        "kubectl delete pvc/data-production-server-2 pod/production-server-2 --wait=false",
    );
    env.wait_one_replaced(NAME, &servers);
    assert_eq!(agents(",consulcluster.dev/role=client-agent"), node_agents);
}

/// Checks that only the service account of the binding rule can log in, and only with the cluster's audience.
fn check_logins(env: &TestEnv, shop: &str) {
    let own = format!("{NAME}.{}.svc", env.namespace);
    run(env, "kubectl create serviceaccount web");
    for (namespace, account, audience, status) in [
        (shop, "web", &*own, 200),
        (shop, "default", &own, 403),
        (&env.namespace, "web", &own, 403),
        (shop, "web", "other", 403),
    ] {
        let token = kubectl(&[
            "create",
            "token",
            account,
            "-n",
            namespace,
            "--audience",
            audience,
        ])
        .expect("a token");
        let body = json!({"AuthMethod": "pods", "BearerToken": token.trim()}).to_string();
        let path = Resource::PODS.one(
            &env.namespace,
            "https:production-server-0:8501/proxy/v1/acl/login",
        );
        let reply = env
            .kube
            .raw("POST", &path, body.as_bytes())
            .expect("an answer");
        assert_eq!(reply.status, status, "{namespace}/{account} for {audience}");
    }
}

#[test]
fn deletion_protection_blocks_deleting_the_cluster_but_not_its_namespace() {
    let env = TestEnv::new("protected");
    // Remove the policy that the chart of another test may have left behind.
    let remove_policy = format!("kubectl delete {POLICIES} {DELETION_POLICY}");
    run(&env, &remove_policy);
    let _clean_up = CleanUp(remove_policy);
    for name in ["c", "d"] {
        env.apply(name, json!({"paused": true, "deletionProtection": true}));
    }
    wait_reason(&env, Resource::CLUSTERS, "c", "NotEnforced");
    // The namespace also holds the operator and its RoleBinding, which Kubernetes deletes without waiting for this finalizer.
    apply(
        &env,
        "apiVersion: consulcluster.dev/v1alpha1
kind: ConsulACLPolicy
metadata: {name: p, finalizers: [consulcluster.dev/consul-object]}
spec: {cluster: d, rules: 'operator = \"read\"'}
",
    );

    run(
        &env,
        &format!(
            "kubectl apply -f '{}'",
            source_path("deploy/deletion-protection.yaml").display()
        ),
    );
    wait_reason(&env, Resource::CLUSTERS, "c", "Enforced");
    let path = Resource::CLUSTERS.one(&env.namespace, "c");
    for path in [&path, &Resource::CLUSTERS.list(&env.namespace)] {
        let refusal = env.kube.delete(path).expect_err(path).to_string();
        assert!(
            refusal.contains("set spec.deletionProtection to false"),
            "{refusal}"
        );
    }
    change(&env, "c", &json!({"deletionProtection": false}));
    env.kube.delete(&path).expect("no longer protected");

    run(
        &env,
        &format!("kubectl delete namespace {} --wait=false", env.namespace),
    );
    run(
        &env,
        "kubectl wait consulcluster/d --for=delete --timeout=10m
         kubectl wait consulaclpolicy/p --for=delete --timeout=10m",
    );
}

#[test]
#[ignore = "make test-all"]
fn a_failing_init_container_is_refused_by_the_check_or_rolled_back() {
    let env = TestEnv::new("init").without_security();
    let init = |command: &str| {
        let context = json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}});
        json!({"initContainers": [{"name": "prepare", "image": image("agent"), "args": [command], "securityContext": context}]})
    };
    env.apply("c", json!({"servers": 1}));
    env.wait_ready("c");
    let before = env.server_uids("c");
    change(&env, "c", &init("version"));
    env.wait_replaced("c", &before);

    let before = env.server_uids("c");
    change(&env, "c", &init("unknown"));
    let status = wait_reason(&env, Resource::CLUSTERS, "c", "Refused")["status"].to_string();
    assert!(status.contains("init container prepare exited"), "{status}");
    assert_eq!(env.server_uids("c"), before);

    change(
        &env,
        "c",
        &json!({"updatePolicy": {"checkImage": false, "progressDeadlineSeconds": 60}}),
    );
    let status = wait_reason(&env, Resource::CLUSTERS, "c", "RolledBack")["status"].to_string();
    assert!(status.contains("container prepare"), "{status}");
    env.wait_condition("c", "Available", "True");
}
