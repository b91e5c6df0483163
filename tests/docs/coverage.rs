//! Checks the tables of `docs/internals/test-coverage.md`, which name the tests for each attacker of `docs/operate/security.md` and
//! each limit of `docs/reference/limits.md`: the tests exist, and no attacker or limit is missing.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

const COVERAGE: &str = "docs/internals/test-coverage.md";

/// First header cells of the tables whose rows need tests, or `none`.
const COVERED: [&str; 4] = ["attacker", "input", "setting", "what, for each agent"];

/// The cells of a table row, or `None` for another line.
fn cells(line: &str) -> Option<Vec<&str>> {
    let row = line.strip_prefix('|')?.strip_suffix('|')?;
    Some(row.split('|').map(str::trim).collect())
}

/// The first cells of all rows of the tables in [`COVERED`].
fn subjects(text: &str) -> Vec<&str> {
    let mut subjects = Vec::new();
    let mut is_covered = None;
    for line in text.lines() {
        match (cells(line), is_covered) {
            (None, _) => is_covered = None,
            (Some(head), None) => is_covered = Some(COVERED.contains(&head[0])),
            (Some(row), Some(true)) if row[0] != "---" => subjects.push(row[0]),
            _ => {}
        }
    }
    subjects
}

/// The problems of a page and its table of tests, one sentence each.
fn problems(text: &str, table: &str, tests: &BTreeSet<String>) -> Vec<String> {
    let rows = table.lines().filter_map(cells).skip(2);
    let rows: Vec<_> = rows.collect();
    let mut problems = Vec::new();
    for subject in subjects(text) {
        if !rows.iter().any(|row| row[0] == subject) {
            problems.push(format!("no row in the table of tests for: {subject}"));
        }
    }
    for row in &rows {
        let cell = row.get(1).copied().unwrap_or_default();
        let named: Vec<_> = cell.split('`').skip(1).step_by(2).collect();
        if named.is_empty() && cell != "none" {
            problems.push(format!("neither a test nor \"none\": {}", row[0]));
        }
        let missing = named.iter().filter(|test| !tests.contains(**test));
        problems.extend(missing.map(|test| format!("there is no test {test}: {}", row[0])));
    }
    problems
}

/// Names of the test functions in a source file: those with a test attribute above them.
fn tests_in(source: &str) -> Vec<&str> {
    let mut is_test = false;
    let mut names = Vec::new();
    for line in source.lines().map(str::trim_start) {
        if line.starts_with("#[test]") || line.starts_with("#[tokio::test") {
            is_test = true;
        } else if !line.starts_with("#[") && !line.starts_with("//") {
            let name = line.trim_start_matches("async ").strip_prefix("fn ");
            if is_test {
                names.extend(name.and_then(|name| name.split('(').next()));
            }
            is_test = false;
        }
    }
    names
}

/// Collects the names of all tests in a directory.
fn all_tests(folder: &Path, names: &mut BTreeSet<String>) {
    for entry in fs::read_dir(folder).expect("the workspace can be read") {
        let path = entry.expect("the workspace can be read").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if path.is_dir() {
            if name != "target" && !name.starts_with('.') {
                all_tests(&path, names);
            }
        } else if name.ends_with(".rs") {
            let source = fs::read_to_string(&path).expect("sources are text");
            names.extend(tests_in(&source).into_iter().map(str::to_owned));
        }
    }
}

#[test]
fn security_and_limits_pages_name_existing_tests() {
    let mut tests = BTreeSet::new();
    all_tests(Path::new(ROOT), &mut tests);
    let read = |page: &str| fs::read_to_string(Path::new(ROOT).join(page)).expect("the page");
    let coverage = read(COVERAGE);
    for (page, heading) in [
        ("docs/operate/security.md", "Attackers\n"),
        ("docs/reference/limits.md", "Limits\n"),
    ] {
        let text = read(page);
        let table = coverage
            .split("\n## ")
            .find(|section| section.starts_with(heading))
            .expect(heading);
        assert!(subjects(&text).len() > 5, "{page} has lost its tables");
        assert_eq!(
            problems(&text, table, &tests),
            Vec::<String>::new(),
            "{page} and {COVERAGE}"
        );
    }
}

#[test]
fn documentation_check_fails_if_a_limit_is_not_mapped_to_an_existing_test() {
    let source = "#[test]\n// why\n#[ignore]\nfn here() {}\nfn helper() {}\n#[tokio::test]\nasync fn there() {}\n";
    assert_eq!(tests_in(source), ["here", "there"]);
    let tests = BTreeSet::from(["here".to_owned()]);
    let page = "| input | limit |\n| --- | --- |\n| body | 1 |\n";
    let count = |row: &str| {
        let table = format!("| limit | tests |\n| --- | --- |\n{row}\n");
        problems(page, &table, &tests).len()
    };
    for row in ["| body | `here` |", "| body | none |"] {
        assert_eq!(count(row), 0, "{row}");
    }
    for row in ["| body | `helper` |", "| body | |", "| head | `here` |", ""] {
        assert_eq!(count(row), 1, "{row}");
    }
}
