/// Fails under `make test`, whose tests may only need Rust and a C compiler, even if this machine provides `need`.
#[track_caller]
pub(crate) fn require_e2e_tier(need: &str) {
    assert!(
        std::env::var_os("BASIC_TESTS_ONLY").is_none(),
        "this test needs {need}: mark it with #[ignore = \"make test-e2e\"]"
    );
}
