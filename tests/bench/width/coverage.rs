//! Checks that the rows cover every endpoint and command.

use std::collections::BTreeSet;

use agent_http::{endpoint_of, endpoints};

use super::datacenter::Route;
use super::operation::{self, Kind, Operation, Step};
use super::{FILL, ROWS};

const UNMEASURED: &str = include_str!("rows/unmeasured.txt");

fn measured_operations() -> impl Iterator<Item = Operation> {
    let operations = ROWS.into_iter().chain([FILL]).flat_map(operation::parse);
    operations.filter(|operation| operation.kind != Kind::Setup)
}

/// Returns the endpoint or command of a step.
fn subject(step: Step, commands: &[String]) -> Option<String> {
    match step {
        Step::Http { method, path, .. } => {
            let path = path.split_once('?').map_or(path, |(path, _)| path);
            let endpoint = endpoint_of(method, path);
            let endpoint = endpoint.unwrap_or_else(|| panic!("{method} {path} is no endpoint"));
            Some(format!("{method} {}", endpoint.path))
        }
        Step::Run(arguments) => {
            let words = format!("{arguments} ");
            let mut commands = commands.iter();
            let command = commands.find(|command| words.starts_with(&format!("{command} ")));
            let command = command.unwrap_or_else(|| panic!("{arguments} is no command"));
            Some(command.clone())
        }
        Step::Dns { .. } | Step::File { .. } => None,
    }
}

#[test]
fn every_endpoint_and_command_has_either_a_row_or_a_reason() {
    let commands = agent_cli::commands();
    let measured: BTreeSet<String> = measured_operations()
        .filter_map(|operation| subject(operation.step, &commands))
        .collect();
    let endpoints = endpoints().map(|endpoint| format!("{} {}", endpoint.method, endpoint.path));
    let mut without_row: BTreeSet<String> = endpoints.chain(commands).collect();
    without_row.retain(|subject| !measured.contains(subject));

    for line in operation::lines(UNMEASURED) {
        let (subjects, _) = line.split_once(": ").expect("a reason");
        for subject in subjects.split(", ") {
            let needs_reason = without_row.remove(subject);
            assert!(needs_reason, "{subject} has a row, or does not exist");
        }
    }
    assert!(
        without_row.is_empty(),
        "add a row to tests/bench/width/rows for each of {without_row:#?}"
    );
}

#[test]
fn labels_are_unique() {
    let mut labels = BTreeSet::new();
    for operation in measured_operations() {
        let label = operation.label(Route::Server);
        assert!(labels.insert(label.clone()), "{label} needs a note");
    }
}
