//! Real agents in a large pool, whose other members are the hollow clients of the benchmark.

use std::process::Command;

#[test]
#[ignore = "make test-all"]
fn a_large_pool_forms_and_is_served_again_after_a_restart_of_all_servers() {
    // The benchmark does not build the agent.
    tests::binary("agent");
    let output = Command::new(env!("CARGO_BIN_EXE_bench"))
        .env("BENCH", "hollow")
        .env("BENCH_HOLLOW", "300")
        .env("BENCH_HOLLOW_STEPS", "restart")
        // `/tmp` may be in memory, which the benchmark refuses.
        .env("TMPDIR", env!("CARGO_TARGET_TMPDIR"))
        .output()
        .expect("the benchmark runs");
    // The table is printed only if the catalog and the member lists became complete.
    let table = String::from_utf8_lossy(&output.stdout);
    let progress = String::from_utf8_lossy(&output.stderr);
    assert!(table.contains("each client was served"), "{progress}");
}
