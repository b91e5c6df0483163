//! Runs the commands of the tutorial's second part. The test bed takes the place of `make kind`.

use tests::{TestEnv, kubectl, wait_for};

use crate::bad_days::{nth_block, run};

const PAGE: &str = "docs/start/tutorial-kubernetes.md";
const NAME: &str = "tutorial";

#[test]
#[ignore = "make test-all"]
fn the_tutorial_works_as_printed() {
    let env = unrestricted("tutorial");
    let follow = |step: &str, number: usize| run(&env, &nth_block(PAGE, step, number));

    let formed = follow("2. Create a cluster", 0);
    assert_three_peers(&formed);

    let step = "3. Review the bootstrap";
    // The last Events may be published after the status.
    wait_for("the Events of the page", || {
        let events = follow(step, 0);
        let is_complete = contains_excerpt(&events, &nth_block(PAGE, step, 1));
        is_complete.then_some(()).ok_or(events)
    });

    let step = "4. Damage a server's data";
    let healed = follow(step, 0);
    assert!(
        contains_excerpt(&healed, &nth_block(PAGE, step, 1)),
        "{healed}"
    );

    let repaired = follow("5. Lose a server and its volume", 0);
    assert!(repaired.lines().any(|line| line == "hello"), "{repaired}");
    assert_three_peers(&repaired);
    assert_ne!(id_of_server_2(&formed), id_of_server_2(&repaired));

    let step = "6. Make a bad edit";
    let before = env.server_uids(NAME);
    let status = follow(step, 0);
    let excerpt = nth_block(PAGE, step, 1);
    assert!(contains_excerpt(&status, &excerpt), "{status}");
    follow(step, 2);
    assert_eq!(env.server_uids(NAME).intersection(&before).count(), 2);

    follow("7. Create a token for a service", 0);
    follow("8. Run the service", 0);
    let catalog = follow("8. Run the service", 1);
    let registered = api_pods(&catalog);
    assert_eq!(registered.len(), 2, "{catalog}");

    let web = follow("9. Find the service through DNS", 0);
    assert!(
        matches!(&api_pods(&web)[..], [found] if registered.contains(found)),
        "{web}"
    );
}

/// A namespace without Pod Security, like `default` on kind.
fn unrestricted(name: &str) -> TestEnv {
    let env = TestEnv::new(name);
    let level = "pod-security.kubernetes.io/enforce-";
    kubectl(&["label", "namespace", &env.namespace, level]).expect("the label is removed");
    env
}

/// Whether the output has the lines of the excerpt in order. Spacing is ignored, and `...` matches any text.
fn contains_excerpt(output: &str, excerpt: &str) -> bool {
    let normalize = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let output = normalize(output);
    let mut rest = output.as_str();
    for part in excerpt.lines().flat_map(|line| line.split("...")) {
        let part = normalize(part);
        let Some(start) = rest.find(part.as_str()) else {
            return false;
        };
        rest = &rest[start + part.len()..];
    }
    true
}

#[track_caller]
fn assert_three_peers(peers: &str) {
    let count = |role: &str| peers.matches(role).count();
    assert_eq!((count(" leader "), count(" follower ")), (1, 2), "{peers}");
}

fn id_of_server_2(peers: &str) -> &str {
    let columns = peers
        .lines()
        .find_map(|line| line.strip_prefix("tutorial-server-2 "));
    columns
        .and_then(|columns| columns.split_whitespace().next())
        .expect(peers)
}

fn api_pods(output: &str) -> Vec<&str> {
    let names = output.lines().filter_map(|line| line.split(' ').next());
    names.filter(|name| name.starts_with("api-")).collect()
}
