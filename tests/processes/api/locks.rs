//! `agent lock` with a short timeout, and beside a semaphore.

use tests::{Cluster, binary, eventually};

#[test]
fn a_free_lock_is_taken_with_any_timeout_but_not_the_key_of_a_semaphore() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    let a = &cluster["A"];
    eventually("the node can have sessions", || {
        let output = a.cli(&["lock", "job", "true"]);
        (output.code == Some(0)).then_some(()).ok_or(output.stderr)
    });
    for limit in ["-n=1", "-n=2"] {
        a.cli(&["lock", limit, "-timeout=1ns", "job", "true"])
            .success();
    }
    let (agent, address) = (binary("agent"), a.http().address);
    let inner = format!("{} lock -http-addr={address} job true", agent.display());
    let output = a.cli(&["lock", "-n=2", "-child-exit-code", "job", &inner]);
    assert_eq!(output.code, Some(2), "{output:?}");
    assert!(
        output.stderr.contains("belongs to a semaphore"),
        "{output:?}"
    );
}
