use std::collections::BTreeMap;
use std::fmt::Write as _;

const NO_PROFILES: &str = "there are no Go profiles";
const NO_PEERING: &str = "there is no cluster peering";
const NO_RESOURCES: &str = "there is no version 2 of the resource API";

/// The test suite of one version of Consul's Go module.
pub(crate) struct GoSuite {
    /// Path of the module.
    pub(crate) module: &'static str,
    pub(crate) version: &'static str,
    /// Tests that fail only with this version, with the reason.
    failing: &'static [(&'static str, &'static str)],
}

/// The two major versions of the module that are in use.
pub(crate) const GO_SUITES: &[GoSuite] = &[
    GoSuite {
        module: "github.com/hashicorp/consul/api",
        version: "1.35.0",
        failing: &[(
            "TestAPI_OperatorUsage",
            "1.35.0 expects a count of inference gateways, and 2.0.0 expects none",
        )],
    },
    GoSuite {
        module: "github.com/hashicorp/consul/api/v2",
        version: "2.0.0",
        failing: &[],
    },
];

/// Tests that fail with every version, with the reason.
const FAILING: &[(&str, &str)] = &[
    (
        "TestAPI_AgentService",
        "`ContentHash` is that of Consul 1.19, where services have no `Ports`",
    ),
    ("TestAPI_DebugGoroutine", NO_PROFILES),
    ("TestAPI_DebugHeap", NO_PROFILES),
    ("TestAPI_DebugProfile", NO_PROFILES),
    ("TestAPI_DebugTrace", NO_PROFILES),
    ("TestAPI_Peering_ACLDeny", NO_PEERING),
    (
        "TestAPI_Peering_GenerateToken_ExternalAddresses",
        NO_PEERING,
    ),
    (
        "TestAPI_Peering_GenerateToken_Read_Establish_Delete",
        NO_PEERING,
    ),
    ("TestAPI_Peering_List", NO_PEERING),
    ("TestAPI_RawV2ExportedServices", NO_RESOURCES),
];

/// The failing tests of `py-consul`, one per line: name, tab, reason. The suite's `conftest.py` reads the same file.
const FAILING_PYTHON: &str = include_str!("../python-suite/failing.tsv");

impl GoSuite {
    /// Whether the page names a test as failing.
    pub(crate) fn expects_failure(&self, test: &str) -> bool {
        self.expected_failures().any(|name| name == test)
    }

    fn expected_failures(&self) -> impl Iterator<Item = &'static str> {
        FAILING.iter().chain(self.failing).map(|(name, _)| *name)
    }

    /// Compares the tests that failed with those on the page.
    ///
    /// # Panics
    /// When they differ, with the output of the tests that should have passed.
    #[track_caller]
    pub(crate) fn check(&self, failed: &BTreeMap<String, String>) {
        let version = self.version;
        let unexpected = failed
            .iter()
            .filter(|(test, _)| !self.expects_failure(test));
        let unexpected: String = unexpected
            .map(|(test, output)| format!("{test}:\n{output}\n"))
            .collect();
        assert!(
            unexpected.is_empty(),
            "these tests of Consul's Go client {version} fail:\n{unexpected}"
        );
        let names = self.expected_failures();
        let passed: Vec<_> = names.filter(|name| !failed.contains_key(*name)).collect();
        assert!(
            passed.is_empty(),
            "tests/clients/compatibility/suite.rs: remove {passed:?} of {version}, which do not fail"
        );
    }
}

/// The page `docs/internals/client-suites.md`.
pub(super) fn page() -> String {
    let mut page = String::from(
        "# Test suites of Consul's clients\n\n\
         This page is generated from `tests/clients/compatibility/suite.rs`. Two clients are published with tests that \
         start an agent.\nAll of them pass with consulcluster, except those in the tables.\n",
    );
    let versions: Vec<_> = GO_SUITES.iter().map(|suite| suite.version).collect();
    let _ = writeln!(page, "\nConsul's Go modules {}:\n", versions.join(" and "));
    let of_one_version = GO_SUITES.iter().flat_map(|suite| suite.failing);
    let failing: Vec<_> = FAILING.iter().chain(of_one_version).copied().collect();
    failing_table(&mut page, &failing);
    page.push_str(
        "\n`py-consul` 1.9.0, without two tests that need a container (`test_agent_checks` and \
         `test_service_multi_check`):\n\n",
    );
    let lines = FAILING_PYTHON.lines();
    let failing: Vec<_> = lines
        .map(|line| line.split_once('\t').expect("a name and a reason"))
        .collect();
    failing_table(&mut page, &failing);
    page
}

/// Appends a table of failing tests and their reasons. Consecutive tests with the same reason share a row.
fn failing_table(page: &mut String, failing: &[(&str, &str)]) {
    page.push_str("| reason | tests that fail |\n| --- | --- |\n");
    for group in failing.chunk_by(|(_, reason), (_, next)| reason == next) {
        let names: Vec<_> = group.iter().map(|(name, _)| format!("`{name}`")).collect();
        let _ = writeln!(page, "| {} | {} |", group[0].1, names.join(", "));
    }
}
