/// Fails a test of `make test` that needs more than Rust and a C compiler, also on a machine that has it.
#[track_caller]
pub(crate) fn require_e2e_tier(need: &str) {
    assert!(
        std::env::var_os("BASIC_TESTS_ONLY").is_none(),
        "this test needs {need}: mark it with #[ignore = \"make test-e2e\"]"
    );
}
