//! Runs the commands of docs/start/tutorial.md. The test bed takes the place of its first step, which needs kind.

use tests::{TestEnv, kubectl};

use crate::bad_days::{block, run};

const STEPS: [&str; 6] = [
    "2. Create a cluster",
    "3. Create a token for the service",
    "4. Run the service",
    "5. Look it up in the catalog",
    "6. Find it from another application",
    "7. Remove an instance",
];

/// Separates the output of two steps.
const MARK: &str = "[end of step]";

#[test]
#[ignore = "make test-all"]
fn an_application_finds_another_as_the_tutorial_says() {
    let env = TestEnv::new("tutorial");
    // As in the namespace `default` of kind.
    let level = "pod-security.kubernetes.io/enforce-";
    kubectl(&["label", "namespace", &env.namespace, level]).expect("the label is removed");

    // One shell, because later steps use variables of earlier ones. Only a hang lasts as long as this `sleep` allows.
    let bounded = "sleep() { ((SECONDS < 900)) || exit 1; command sleep \"$@\"; }\n";
    let steps = STEPS.map(|step| block("docs/start/tutorial.md", step));
    let script = bounded.to_owned() + &steps.join(&format!("echo '{MARK}'\n"));
    let printed = run(&env, &script);

    let outputs: Vec<&str> = printed.split(MARK).collect();
    let [peers, _, _, catalog, web, scaled] = outputs[..] else {
        panic!("{printed}");
    };
    let pods = |output: &str| -> Vec<String> {
        let names = output.lines().filter_map(|line| line.split(' ').next());
        let pods = names.filter(|name| name.starts_with("api-"));
        pods.map(str::to_owned).collect()
    };
    let count = |role: &str| peers.matches(role).count();
    assert_eq!((count(" leader "), count(" follower ")), (1, 2), "{peers}");
    let registered = pods(catalog);
    assert_eq!(registered.len(), 2, "{catalog}");
    assert!(
        matches!(&pods(web)[..], [found] if registered.contains(found)),
        "{web}"
    );
    assert_eq!(pods(scaled).len(), 1, "{scaled}");
}
