//! The tree of commands: help, examples and suggestions.

use super::*;

/// Every command and group at or below a node of the command tree.
fn all_places(place: Place<'_>) -> Vec<Place<'_>> {
    let mut places: Vec<_> = place.children().flat_map(all_places).collect();
    places.push(place);
    places
}

/// The words of an example as a shell passes them, up to a redirection.
fn shell_words(example: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut is_quoted = false;
    for character in example.chars() {
        match character {
            '\'' | '"' => is_quoted = !is_quoted,
            '>' if !is_quoted => break,
            ' ' if !is_quoted => words.push(String::new()),
            _ => words.last_mut().unwrap().push(character),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

/// Runs a command line that reaches no agent, and returns its exit code, output and error output.
fn run_as(program: &str, line: &str) -> (u8, String, String) {
    let mut out = Vec::new();
    let mut err = Vec::new();
    let mut io = Io {
        out: &mut out,
        err: &mut err,
        input: &mut io::empty(),
        env: &|name| (name == "CONSUL_HTTP_ADDR").then(|| "invalid://".to_owned()),
    };
    let code = run(program, &shell_words(line), &mut io, &WITHOUT_DAEMON);
    (
        code,
        String::from_utf8(out).unwrap(),
        String::from_utf8(err).unwrap(),
    )
}

#[test]
fn every_command_has_an_example_that_parses() {
    let tree = command::tree("agent");
    for place in all_places(Place::root(&tree)) {
        let examples = help::examples(place.definition());
        assert!(
            place.is_hidden() || !examples.is_empty(),
            "{}",
            place.invocation()
        );

        for example in examples {
            let words = shell_words(&example);
            let Request::Run(selected, args) = place::request(&tree, &words) else {
                panic!("{example} selects no command");
            };
            assert!(selected.words().starts_with(&place.words()), "{example}");

            let line = Line::read(&selected, args).expect(&example);
            line.parse().expect(&example);
            assert!(line.check_flag_positions().is_ok(), "{example}");
            let mut flags = selected.definition().get_arguments();
            assert!(
                !flags.any(|flag| flag.is_hide_set() && line.normal.sets(flag)),
                "{example}"
            );
        }
    }
}

#[test]
fn help_begins_with_description_and_examples_and_ends_with_connection_flags() {
    let tree = command::tree("agent");
    let order = [
        "Examples:",
        "Usage:",
        "Commands:",
        "Arguments:",
        "Flags:",
        "Connection",
    ];
    let mut descriptions = std::collections::BTreeMap::new();

    for place in all_places(Place::root(&tree))
        .iter()
        .filter(|place| !place.is_hidden())
    {
        let page = help::page(place);
        let parts: Vec<_> = page.split("\n\n").collect();
        assert!(parts[1].starts_with("Examples:\n  agent "), "{page}");
        let ranks = parts
            .iter()
            .filter_map(|part| order.iter().position(|title| part.starts_with(title)));
        assert!(ranks.is_sorted(), "{page}");
        if page.contains("\n  -http-addr ") {
            let last = parts.last().unwrap();
            assert!(
                last.starts_with("Connection flags:\n") && last.contains("\n  -http-addr "),
                "{page}"
            );
        }

        // If a command has no doc comment, clap uses that of a flattened struct, so check that descriptions are unique. `kv` and
        // `config` share two commands.
        let namesake = descriptions.insert(parts[0].to_owned(), place.name());
        assert!(namesake.is_none_or(|name| name == place.name()), "{page}");
    }
}

#[test]
fn help_shows_flags_with_one_dash_and_switches_without_a_value() {
    let (_, page, _) = run_as("agent", "top -help");
    for wanted in [
        "\n  -once\n",
        "\n  -n <N>\n        Number of rows of each table [default: 5]\n",
        "[possible values:",
    ] {
        assert!(page.contains(wanted), "{wanted}: {page}");
    }
}

#[test]
fn every_form_of_help_request_works_under_both_program_names() {
    for (line, command) in [
        ("-h", "COMMAND"),
        ("help", "COMMAND"),
        ("--help sh", "COMMAND"),
        ("--help kv", "kv COMMAND"),
        ("kv help", "kv COMMAND"),
        ("kv zz -h", "kv COMMAND"),
        ("-h kv get", "kv get"),
        ("help kv get", "kv get"),
        ("kv -help get", "kv get"),
        ("kv get -recurse --help", "kv get"),
        ("kv get app -h", "kv get"),
        ("kv get -zz -h", "kv get"),
        ("kv put app 1 -h", "kv put"),
        ("config read -kind -h", "config read"),
        ("intention create web -h", "intention create"),
        ("lock job -h", "lock"),
        ("-dev -h", "agent"),
        ("connect proxy -service web -h", "connect proxy"),
    ] {
        for program in ["agent", "consul"] {
            let (code, out, err) = run_as(program, line);
            assert_eq!((code, err.as_str()), (0, ""), "{line}");
            assert!(
                out.contains(&format!("\nUsage: {program} {command}")),
                "{line}: {out}"
            );
        }
    }
    assert!(
        run_as("consul", "kv get -h")
            .1
            .contains("\n  consul kv get app/port\n")
    );
    assert!(
        run_as("consul", "kv get")
            .2
            .contains("Run 'consul kv get -help'")
    );
}

#[test]
fn dash_h_does_not_print_help_if_it_is_a_value_or_an_argument_of_a_child_command() {
    for line in [
        "kv put -- key -h",
        "kv get -- -h",
        "maint -enable -reason -h",
        "exec df -h",
        "lock job df -h",
        "watch -type=nodes df -h",
        "connect envoy -sidecar-for=web -- -h",
    ] {
        let (code, _, err) = run_as("agent", line);
        assert!(code == 1 && err.contains("unknown scheme"), "{line}: {err}");
    }
}

#[test]
fn usage_errors_include_a_specific_hint() {
    for (line, code, wanted) in [
        (
            "kv get app -recurse",
            1,
            "Flags come before arguments: move -recurse forward",
        ),
        (
            "kv get app --token=secret",
            1,
            "Flags come before arguments: move -token forward",
        ),
        (
            "intention check a b -stale",
            2,
            "Flags come before arguments: move -stale",
        ),
        ("intention check -zz", 2, "flag provided but not defined"),
        ("lock -zz job df -h", 1, "flag provided but not defined"),
        (
            "kv -token=secret get",
            1,
            "Flags come after the command: 'agent kv COMMAND -token'.",
        ),
        (
            "-token=secret members",
            1,
            "Flags come after the command: put -token after 'agent members'.",
        ),
        ("kv set a b", 1, "Did you mean 'agent kv put'?"),
        ("kv gte a", 1, "Did you mean 'agent kv get'?"),
        ("config get", 1, "Did you mean 'agent config read'?"),
        (
            "operator list-peers",
            1,
            "Did you mean 'agent operator raft list-peers'?",
        ),
        ("peerin", 127, "\"peerin\". Run"),
        ("help zz", 127, "There is no command"),
        ("zz -h", 127, "There is no command"),
    ] {
        let (found, out, err) = run_as("agent", line);
        assert_eq!((found, out.as_str()), (code, ""), "{line}");
        assert!(
            err.contains(wanted) && !err.contains("secret"),
            "{line}: {err}"
        );
    }
}

#[test]
fn valid_command_lines_get_no_hint_about_flag_position() {
    for line in [
        "kv put a -5",
        "kv put -- a -cas",
        "lock job head -n 1",
        "-node operator",
        "-node operator -zz",
    ] {
        let (_, _, err) = run_as("agent", line);
        assert!(!err.contains("Flags come"), "{line}: {err}");
    }
}

#[test]
fn peering_is_not_listed_in_the_help() {
    assert!(!run_as("agent", "-help").1.contains("peering"));
    assert!(
        run_as("agent", "peering -help")
            .1
            .starts_with("Not supported: ")
    );
}
