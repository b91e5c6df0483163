//! The documented migration from a running release of HashiCorp's chart, and its rollback, with real Consul servers.

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{Connection, TestEnv, binary, run_command, source_path, wait_for};

use crate::bad_days::block;

const PAGE: &str = "docs/kubernetes/from-chart.md";
const MOVE: &str = "Move a running release";
const BACK: &str = "Go back";
const FINISH: &str = "Remove Consul's servers";
const TOKEN: &str = "5f0c7a52-3b1e-4c86-9d47-a1e2b3c4d5e6";

/// A release of the chart, and the working directory of its administrator.
struct Release {
    env: TestEnv,
    directory: TempDir,
    scheme: &'static str,
    port: u16,
    token: &'static str,
}

impl Release {
    /// Installs the chart. A token turns on ACLs and TLS.
    fn install(name: &str, token: Option<&'static str>) -> Self {
        static IMAGE: Once = Once::new();

        let (scheme, port) = token.map_or(("http", 8500), |_| ("https", 8501));
        let release = Self {
            env: TestEnv::new(name),
            directory: tempfile::tempdir().expect("a directory"),
            scheme,
            port,
            token: token.unwrap_or_default(),
        };
        let kubeconfig = tests::kubectl(&["config", "view", "--flatten"]).expect("a kubeconfig");
        std::fs::write(release.directory.path().join("kubeconfig"), kubeconfig).expect("room");
        IMAGE.call_once(|| drop(release.run(r#""$FILES/load-image""#)));

        release.run(
            r#"kubectl config set-context --current --namespace "$NAMESPACE"
mkdir bin hashicorp
ln -s "$AGENT" bin/agent
cp -r "$FILES/../../../deploy" .
cp -r "$FILES/chart" hashicorp/consul
if [ -n "$TOKEN" ]; then
    agent tls ca create
    agent tls cert create -server -additional-dnsname consul-server
    kubectl create secret generic consul-ca-cert --from-file=tls.crt=consul-agent-ca.pem
    kubectl create secret tls consul-server-cert --cert dc1-server-consul-0.pem --key dc1-server-consul-0-key.pem
    kubectl create secret generic consul-bootstrap-acl-token --from-literal="token=$TOKEN"
else
    sed -i 's/^  tls:.*/  tls: {mode: Disabled}/; s/^  acl:.*/  acl: {enabled: false}/' deploy/from-chart/cluster.yaml
fi
helm install consul hashicorp/consul --set "token=$TOKEN" --wait --timeout 10m
kubectl apply -f "$FILES/application.yaml""#,
        );
        release
    }

    fn try_run(&self, commands: &str) -> Result<String, String> {
        run_command(
            Command::new("bash")
                .args(["-ec", &format!("PATH=$PWD/bin:$PATH\n{commands}")])
                .current_dir(&self.directory)
                .env("KUBECONFIG", self.directory.path().join("kubeconfig"))
                .env("FILES", source_path("tests/kube/chart_move"))
                .env("AGENT", binary("agent"))
                .env("NAMESPACE", &self.env.namespace)
                .env("TOKEN", self.token)
                .env("CHART_VERSION", "0.0.0"),
        )
    }

    fn run(&self, commands: &str) -> String {
        self.try_run(commands)
            .unwrap_or_else(|output| panic!("{commands}: {output}"))
    }

    fn follow(&self, heading: &str) {
        println!("{}", self.run(&block(PAGE, heading)));
    }

    fn assert_refused(&self, step: &str, reason: &str) {
        let result = self.try_run(&format!("deploy/from-chart/move {step}"));
        let output = result.expect_err("a refusal");
        assert!(output.contains(reason), "{output}");
    }

    /// Repeats a request from the application's pod to the Service `consul-server` until it succeeds.
    fn request(&self, token: &str, path: &str, flags: &str) -> Value {
        let scheme = self.scheme;
        let port = self.port;
        let ca = if scheme == "https" {
            "--cacert /ca/tls.crt"
        } else {
            ""
        };
        let command = format!(
            "kubectl exec application -- curl -sS --fail-with-body --connect-timeout 5 {ca} -H 'X-Consul-Token: {token}' \
             {flags} '{scheme}://consul-server:{port}/v1/{path}'"
        );
        serde_json::from_str(&wait_for(path, || self.try_run(&command))).expect("JSON")
    }

    fn get(&self, path: &str) -> Value {
        self.request(self.token, path, "")
    }

    fn put(&self, path: &str, body: &Value) -> Value {
        self.request(self.token, path, &format!("-X PUT -d '{body}'"))
    }

    fn create_auth_method(&self) {
        let config = json!({
            "Host": "https://kubernetes.default.svc",
            "CACert": self.run(r"kubectl get configmap kube-root-ca.crt -o 'jsonpath={.data.ca\.crt}'"),
            "ServiceAccountJWT": self.run("kubectl create token consul-auth-method --duration 24h").trim(),
        });
        self.put(
            "acl/auth-method",
            &json!({"Name": "pods", "Type": "kubernetes", "Config": config}),
        );
        self.put(
            "acl/binding-rule",
            &json!({"AuthMethod": "pods", "BindType": "service", "BindName": "web"}),
        );
    }

    fn log_in(&self) -> Value {
        let account = self.run("kubectl create token default");
        let body = json!({"AuthMethod": "pods", "BearerToken": account.trim()});
        self.request("", "acl/login", &format!("-d '{body}'"))
    }

    fn create_token(&self) -> Value {
        self.put(
            "acl/token",
            &json!({"ServiceIdentities": [{"ServiceName": "web"}]}),
        )
    }

    /// Checks that a token gets a certificate for the service `web`, and that a holder of `root.pem` trusts it.
    fn assert_gets_certificate(&self, token: &Value) {
        let secret = token["SecretID"].as_str().expect("a secret");
        let leaf = self.request(secret, "agent/connect/ca/leaf/web", "");
        let chain = leaf["CertPEM"].as_str().expect("a certificate");
        self.run(&format!(
            "echo '{chain}' >leaf.pem; openssl verify -CAfile root.pem -untrusted leaf.pem leaf.pem"
        ));
    }

    /// Counts the chart's Services that Argo CD would not prune.
    fn count_protected_services(&self) -> usize {
        self.run("kubectl get service consul-server consul-ui consul-dns -o json")
            .matches("Prune=false")
            .count()
    }

    /// Waits until every port of the chart's Services leads to the three servers of this cluster.
    fn wait_services_lead_to(&self, cluster: &str) {
        for (service, ports) in [("server", 3), ("ui", 1), ("dns", 2)] {
            wait_for(&format!("consul-{service} leads to {cluster}"), || {
                let found = self.run(&format!(
                    "kubectl get endpointslices -l kubernetes.io/service-name=consul-{service} \
                     -o 'jsonpath={{..targetRef.name}} {{..ports[*].port}}'"
                ));
                let is_complete = found.matches(&format!("{cluster}-server-")).count() == 3
                    && found.split_whitespace().count() == 3 + ports;
                is_complete.then_some(()).ok_or(found)
            });
        }
    }
}

/// Writes new keys until it is dropped, both through the Service `consul-ui` and directly to a Consul pod, as a client with an
/// open connection would.
struct Writer {
    acknowledged: Arc<Mutex<Vec<(String, Instant)>>>,
}

impl Writer {
    fn start(release: &Release) -> Self {
        let scheme = release.scheme;
        let port = release.port;
        let token = release.token;
        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        for (kind, target) in [
            ("services", format!("{scheme}:consul-ui:{scheme}")),
            ("pods", format!("{scheme}:consul-server-0:{port}")),
        ] {
            let base = format!(
                "/api/v1/namespaces/{}/{kind}/{target}/proxy",
                release.env.namespace
            );
            let shared = Arc::downgrade(&acknowledged);
            let api = release.env.kube.address();
            std::thread::spawn(move || {
                for (number, acknowledged) in std::iter::from_fn(|| shared.upgrade()).enumerate() {
                    let key = format!("load/{kind}/{number}");
                    let path = format!("{base}/v1/kv/{key}?token={token}");
                    let reply = Connection::open(api, Duration::from_secs(5))
                        .and_then(|mut connection| connection.request("PUT", &path, b"value"));
                    if reply.is_ok_and(|reply| reply.status == 200 && reply.text().trim() == "true")
                    {
                        acknowledged.lock().push((key, Instant::now()));
                    }
                    drop(acknowledged);
                    std::thread::sleep(Duration::from_millis(100));
                }
            });
        }
        Self { acknowledged }
    }

    /// Waits for more writes, and checks that the cluster behind the Services has every write since the start.
    fn assert_nothing_lost(&self, release: &Release, cluster: &str) {
        release.wait_services_lead_to(cluster);
        let acknowledged = || self.acknowledged.lock().clone();
        let before = acknowledged().len();
        let writes = wait_for("writes are accepted", || {
            let writes = acknowledged();
            (writes.len() >= before + 20)
                .then_some(writes)
                .ok_or("too few")
        });

        let keys: BTreeSet<String> =
            serde_json::from_value(release.get("kv/load/?keys&consistent")).expect("keys");
        let lost: Vec<_> = writes
            .iter()
            .map(|(key, _)| key)
            .filter(|key| !keys.contains(*key))
            .collect();
        assert!(lost.is_empty(), "{cluster} lacks {lost:?}");

        let gaps = writes
            .windows(2)
            .map(|pair| (pair[1].1 - pair[0].1).as_secs());
        let pauses: Vec<_> = gaps.filter(|seconds| *seconds > 5).collect();
        println!(
            "{cluster} has all {} writes; pauses in seconds: {pauses:?}",
            writes.len()
        );
    }
}

#[test]
#[ignore = "make test-all"]
fn migrating_from_the_consul_chart_and_back_keeps_writes_tokens_logins_and_mesh_ca() {
    let release = Release::install("chart-move", Some(TOKEN));
    release.create_auth_method();
    let mut tokens = vec![release.create_token(), release.log_in()];
    let roots = release.get("connect/ca/roots");
    let root = roots["Roots"][0]["RootCert"].as_str().expect("a root");
    release.run(&format!("echo '{root}' >root.pem"));
    let writer = Writer::start(&release);
    let check = |cluster: &str, tokens: &[Value]| {
        writer.assert_nothing_lost(&release, cluster);
        assert_eq!(
            release.get("connect/ca/roots")["TrustDomain"],
            roots["TrustDomain"]
        );
        for token in tokens.iter().chain([&release.log_in()]) {
            release.assert_gets_certificate(token);
        }
    };

    // A service's token can list the members, but cannot save a snapshot. The refused step must leave the API available.
    let set_token = |token: &str| {
        let patch = json!({"stringData": {"token": token}});
        release.run(&format!(
            "kubectl patch secret consul-bootstrap-acl-token -p '{patch}'"
        ));
    };
    set_token(tokens[0]["SecretID"].as_str().expect("a secret"));
    release.assert_refused("save", "a trial snapshot failed");
    set_token(TOKEN);
    check("consul", &tokens);

    release.run("kubectl annotate service consul-ui argocd.argoproj.io/sync-options=Replace=true");
    let sync_options = || {
        release.run(r"kubectl get service consul-ui -o 'jsonpath={.metadata.annotations.argocd\.argoproj\.io/sync-options}'")
    };
    release.follow(MOVE);
    assert_eq!(release.count_protected_services(), 3);
    assert_eq!(
        sync_options().trim(),
        "Prune=false,Delete=false,Replace=true"
    );

    // Without a ready server to copy from, the Services must not change.
    let result = release.try_run("CLUSTER=absent deploy/from-chart/move back");
    let output = result.expect_err("a refusal");
    assert!(output.contains("has no ready server"), "{output}");
    assert!(output.contains("consulcluster.dev/move-"), "{output}");
    check("main", &tokens);
    release.assert_refused("save", "has newer data");
    tokens.push(release.create_token());

    release.follow(BACK);
    assert_eq!(release.count_protected_services(), 0);
    assert_eq!(sync_options().trim(), "Replace=true");
    check("consul", &tokens);
    release.assert_refused("switch", "no current snapshot");
    release.assert_refused("save", "has volumes already");

    release.run("kubectl delete consulcluster main --cascade=foreground; kubectl delete pvc,secret -l consulcluster.dev/cluster=main");
    release.follow(MOVE);
    release.follow(FINISH);
    release.run("kubectl wait pods -l app=consul --for=delete --timeout=10m");
    check("main", &tokens);
    release.run("helm uninstall consul");
}

#[test]
#[ignore = "make test-all"]
fn migration_of_a_helm_release_without_tls_and_acls_can_be_undone_without_data_loss() {
    let release = Release::install("chart-move-plain", None);
    let writer = Writer::start(&release);
    writer.assert_nothing_lost(&release, "consul");

    release.run(
        "kubectl exec application -- sh -c 'consul agent -data-dir /tmp/data -retry-join consul-server \
         -hcl disable_update_check=true >/tmp/log 2>&1 &'",
    );
    wait_for("the client has joined", || {
        release.try_run("kubectl exec consul-server-0 -- consul members | grep application")
    });
    release.assert_refused("save", "client agents could write");
    release.run("kubectl exec application -- consul leave");

    release.run("deploy/from-chart/move save");
    for (step, cluster) in [(BACK, "consul"), (MOVE, "main"), (BACK, "consul")] {
        release.follow(step);
        writer.assert_nothing_lost(&release, cluster);
    }
}
