//! Checks the tables at the end of `docs/security.md` and `docs/limits.md`, which name the tests for each attacker and each
//! limit: the tests exist, and no attacker or limit is missing.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Heading of the section with the table of tests.
const TESTS: &str = "\n## Tests\n";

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

/// The problems of a page, one sentence each.
fn problems(page: &str, tests: &BTreeSet<String>) -> Vec<String> {
    let Some((text, table)) = page.split_once(TESTS) else {
        return vec!["there is no section \"Tests\"".into()];
    };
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
            names.extend(
                name.filter(|_| is_test)
                    .and_then(|name| name.split('(').next()),
            );
            is_test = false;
        }
    }
    names
}

/// Collects the names of all tests in a folder.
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
    for page in ["docs/security.md", "docs/limits.md"] {
        let text = fs::read_to_string(Path::new(ROOT).join(page)).expect("the page");
        assert!(subjects(&text).len() > 5, "{page} has lost its tables");
        assert_eq!(problems(&text, &tests), Vec::<String>::new(), "{page}");
    }
}

#[test]
fn missing_tests_and_rows_are_reported() {
    let source = "#[test]\n// why\n#[ignore]\nfn here() {}\nfn helper() {}\n#[tokio::test]\nasync fn there() {}\n";
    assert_eq!(tests_in(source), ["here", "there"]);
    let tests = BTreeSet::from(["here".to_owned()]);
    let page = |row: &str| {
        format!(
            "| input | limit |\n| --- | --- |\n| body | 1 |\n{TESTS}\n| limit | tests |\n| --- | --- |\n{row}\n"
        )
    };
    assert_eq!(
        problems(&page("| body | `here` |"), &tests),
        Vec::<String>::new()
    );
    assert_eq!(
        problems(&page("| body | none |"), &tests),
        Vec::<String>::new()
    );
    for row in ["| body | `helper` |", "| body | |", "| head | `here` |"] {
        assert_eq!(problems(&page(row), &tests).len(), 1, "{row}");
    }
    assert_eq!(problems("| input | limit |\n", &tests).len(), 1);
}
