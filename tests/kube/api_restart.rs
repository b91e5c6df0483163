//! A restart of the API server. The operator uses a second API server, so that the other tests are not disturbed.

use std::io::{Read as _, Seek as _};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::{Options, Process, TestEnv, binary, image, kubectl, source_path, wait_for};

const PORT: &str = "6444";
/// Time limit that leaves room for a busy machine. The tests with a paused clock demand 5 s.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(90);

/// The second API server. It is killed when this value is dropped.
struct ApiServer {
    script: Child,
    log: std::fs::File,
}

impl ApiServer {
    fn start(kubeconfig: &str) -> Self {
        let log = tempfile::tempfile().expect("a file");
        let script = Command::new(source_path("tests/kube/second-api-server"))
            .arg(PORT)
            .stdin(Stdio::piped())
            .stderr(log.try_clone().expect("a second handle"))
            .spawn()
            .expect("the script starts");
        let server = ApiServer { script, log };

        wait_for("the second API server is ready", || {
            kubectl(&["--kubeconfig", kubeconfig, "get", "--raw", "/readyz"])
        });
        server
    }
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        // Waiting closes the script's stdin.
        let _ = self.script.wait();
        if std::thread::panicking() {
            let mut text = String::new();
            let _ = self.log.rewind();
            let _ = self.log.read_to_string(&mut text);
            eprintln!("log of the second API server:\n{text}");
        }
    }
}

/// The testbed's kubeconfig, with the address of the second API server.
fn second_kubeconfig(env: &TestEnv) -> String {
    let slice = env
        .kube
        .get("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes");
    let slice = slice.expect("the endpoints of the API server");
    let host = slice["endpoints"][0]["addresses"][0]
        .as_str()
        .expect("an address");

    let config = kubectl(&["config", "view", "--minify", "--flatten", "-o", "json"]);
    let mut config: Value = serde_json::from_str(&config.expect("a kubeconfig")).expect("JSON");
    config["clusters"][0]["cluster"]["server"] = json!(format!("https://{host}:{PORT}"));
    config.to_string()
}

#[test]
fn the_operator_sees_changes_after_a_restart_of_the_api_server() {
    let options = Options {
        no_operator: true,
        ..Default::default()
    };
    let env = TestEnv::with("api-restart", &options).without_security();
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, second_kubeconfig(&env)).expect("written");
    let kubeconfig = file.path().to_str().expect("the path is text");
    // A new cluster can only be noticed through a watch. It is paused, so that it starts no pod.
    let create = |name| env.apply(name, json!({"paused": true}));
    let wait_seen = |name| env.wait_condition(name, "Ready", "False");

    let server = ApiServer::start(kubeconfig);
    let mut command = Command::new(binary("operator"));
    command.env("KUBECONFIG", kubeconfig);
    command.args([
        "run",
        "--namespace",
        &env.namespace,
        "--listen",
        "127.0.0.1:0",
    ]);
    command.args(["--agent-image", &image("agent")]);
    let operator = Process::start("operator run", command);
    create("before");
    wait_seen("before");

    drop(server);
    operator.wait_for_line("a watch is broken");
    create("during");
    let unseen = env.get("during").expect("it exists");
    assert_eq!(
        unseen["status"]["observedGeneration"], -1,
        "Helm and Flux would treat an unreconciled cluster as ready"
    );

    let _server = ApiServer::start(kubeconfig);
    let returned = Instant::now();
    wait_seen("during");
    create("after");
    wait_seen("after");
    let took = returned.elapsed();
    println!("both clusters were reconciled {took:?} after the API server was ready");
    assert!(took < RECOVERY_TIME_MAX);
    operator.kill();
}
